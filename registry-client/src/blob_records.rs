//! Records of the blobs of a store: the repositories that have them, and what they unpack to.
//!
//! Anybody can name a digest in a manifest, so the users of a shared store must prove that they could have fetched a blob.
//! A record only saves them a download. It is therefore not synced, and one that cannot be read counts as empty.

use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::reference::Reference;

/// Version of the format.
const VERSION: u32 = 1;
/// Maximum number of sources of a blob. The oldest is forgotten first.
const SOURCES_MAX: usize = 64;

/// A repository that has sent all bytes of a blob, or to which the blob was pushed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BlobSource {
    pub(crate) registry: String,
    pub(crate) repository: String,
    /// URL of the repository at a mirror, which may admit other clients than its registry does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mirror: Option<String>,
}

impl BlobSource {
    /// Returns the repository of an image at its registry.
    pub(crate) fn at_registry(image: &Reference) -> Self {
        Self { registry: image.registry().to_owned(), repository: image.repository().to_owned(), mirror: None }
    }
}

/// The record of one blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct BlobRecord {
    version: u32,
    /// The newest first.
    sources: Vec<BlobSource>,
    /// Digest of the uncompressed content, if the blob is known to be a valid layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    diff_id: Option<Digest>,
}

/// A directory of records, which are named by the hexadecimal digests of their blobs.
#[derive(Debug)]
pub struct BlobRecords {
    dir: PathBuf,
    /// Held while the directory is changed.
    write_lock: Mutex<()>,
}

impl BlobRecords {
    /// Opens the directory, and creates it if necessary.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&dir)?;
        Ok(Self { dir, write_lock: Mutex::default() })
    }

    /// Returns the diff id of a blob, if it has been computed.
    #[must_use]
    pub fn diff_id(&self, blob: &Digest) -> Option<Digest> {
        self.read(blob).diff_id
    }

    /// Records the diff id that was computed from a valid layer. An image's config is no evidence for it.
    pub fn set_diff_id(&self, blob: &Digest, diff_id: &Digest) {
        self.update(blob, |record| record.diff_id = Some(diff_id.clone()));
    }

    /// Records that a blob was pushed to the repository of an image, whose readers may therefore have it.
    pub fn add_pushed(&self, blob: &Digest, image: &Reference) {
        self.add_source(blob, BlobSource::at_registry(image));
    }

    /// Removes all records but those for whose names `is_kept` returns true.
    ///
    /// # Errors
    /// When the directory cannot be read or changed.
    pub fn retain(&self, is_kept: impl Fn(&str) -> bool) -> io::Result<()> {
        let _lock = self.write_lock.lock();
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            if !is_kept(&entry.file_name().to_string_lossy()) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Lists the sources of a blob, the newest first.
    pub(crate) fn sources(&self, blob: &Digest) -> Vec<BlobSource> {
        self.read(blob).sources
    }

    pub(crate) fn add_source(&self, blob: &Digest, source: BlobSource) {
        self.update(blob, |record| {
            record.sources.retain(|other| *other != source);
            record.sources.insert(0, source);
            record.sources.truncate(SOURCES_MAX);
        });
    }

    fn read(&self, blob: &Digest) -> BlobRecord {
        let text = std::fs::read(self.dir.join(blob.hex())).unwrap_or_default();
        let record = serde_json::from_slice::<BlobRecord>(&text).ok().filter(|record| record.version == VERSION);
        record.unwrap_or_else(|| BlobRecord { version: VERSION, ..BlobRecord::default() })
    }

    fn update(&self, blob: &Digest, change: impl FnOnce(&mut BlobRecord)) {
        let _lock = self.write_lock.lock();
        let old = self.read(blob);
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return;
        }

        let path = self.dir.join(blob.hex());
        let text = serde_json::to_vec(&new).map_err(io::Error::other);
        if let Err(error) = text.and_then(|text| file_io::write_atomically(&path, &text, file_io::OWNER_ONLY)) {
            tracing::warn!(%error, file = %path.display(), "cannot write the record of a blob; the next pull verifies it again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_bounded_and_a_damaged_one_proves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let records = BlobRecords::open(dir.path().to_owned()).unwrap();
        let (blob, diff_id) = (Digest::of(b"blob"), Digest::of(b"tar"));
        records.set_diff_id(&blob, &diff_id);
        for number in (0..=SOURCES_MAX).chain([7]) {
            records.add_pushed(&blob, &format!("r.example/{number}").parse().unwrap());
        }
        let names: Vec<_> = records.sources(&blob).into_iter().map(|source| source.repository).collect();
        assert_eq!((names.len(), &*names[0], &*names[SOURCES_MAX - 1]), (SOURCES_MAX, "7", "1"));
        assert_eq!(records.diff_id(&blob), Some(diff_id));

        let file = dir.path().join(blob.hex());
        let text = std::fs::read_to_string(&file).unwrap();
        for unusable in [&text[..text.len() / 2], &text.replace(r#""version":1"#, r#""version":2"#)] {
            std::fs::write(&file, unusable).unwrap();
            assert_eq!((records.sources(&blob), records.diff_id(&blob)), (Vec::new(), None));
        }
    }
}
