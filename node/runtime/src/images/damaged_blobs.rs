//! Finds blobs whose content is not what their names say, and files of the built-in registry that were cut short.
//!
//! A blob gets its name only after it was synced, so this is about damage from outside: a repaired file system, or an
//! incomplete copy of the directory. Reading every blob would delay each start, so a large one is trusted if it has the
//! length that a manifest states.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use registry_client::digest::Hasher;
use registry_client::manifest::{Document, media};
use registry_client::{BlobStore, Digest, RepositoryStore};

/// Size up to which a blob is always read. Manifests and configs are smaller.
const SMALL_BLOB_MAX: u64 = 256 << 10;
/// Bytes that are read at a time from a large blob.
const CHUNK_SIZE: usize = 1 << 17;

/// Removes damaged blobs, so that the next pull, import or push stores them again.
pub(super) fn remove_damaged_blobs(blobs: &BlobStore) -> io::Result<()> {
    let mut large = Vec::new();
    let mut stated_lengths = BTreeSet::new();
    for entry in fs::read_dir(blobs.dir())? {
        let entry = entry?;
        let Ok(digest) = format!("sha256:{}", entry.file_name().to_string_lossy()).parse::<Digest>() else { continue };
        let length = entry.metadata()?.len();
        if length > SMALL_BLOB_MAX {
            large.push((digest, length));
            continue;
        }

        let bytes = blobs.read(&digest)?;
        if Digest::of(&bytes) != digest {
            remove_damaged(&entry.path())?;
        } else if let Ok(Document::Manifest(manifest)) = Document::parse(&bytes) {
            stated_lengths.extend(manifest.layers.iter().map(|layer| (layer.digest.clone(), layer.size)));
        }
    }

    for (digest, _) in large.iter().filter(|blob| !stated_lengths.contains(*blob)) {
        let path = blobs.path(digest);
        if digest_of(&path)? != *digest {
            remove_damaged(&path)?;
        }
    }
    Ok(())
}

/// Removes the registry's damaged tags and manifest links, so that clients are told that it lacks them. `dir` is the
/// directory of `repositories`.
pub(super) fn remove_damaged_links(dir: &Path, repositories: &RepositoryStore) -> io::Result<()> {
    for repository in repositories.repositories().map_err(io::Error::other)? {
        let dir = dir.join(repository.as_str());
        remove_files_unless(&dir.join("_tags"), |digest| digest.parse::<Digest>().is_ok())?;
        remove_files_unless(&dir.join("_manifests"), |media_type| !is_cut_short(media_type))?;
    }
    Ok(())
}

/// Whether a text is only the beginning of a manifest's media type. Clients may also send types of their own.
fn is_cut_short(media_type: &str) -> bool {
    media::ACCEPT.iter().any(|known| known.starts_with(media_type) && *known != media_type)
}

fn remove_files_unless(dir: &Path, is_valid: impl Fn(&str) -> bool) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if !is_valid(&String::from_utf8_lossy(&fs::read(&path)?)) {
            remove_damaged(&path)?;
        }
    }
    Ok(())
}

fn digest_of(path: &Path) -> io::Result<Digest> {
    let (mut file, mut hasher, mut chunk) = (File::open(path)?, Hasher::default(), vec![0; CHUNK_SIZE]);
    loop {
        match io::Read::read(&mut file, &mut chunk)? {
            0 => return Ok(hasher.finish()),
            length => hasher.update(&chunk[..length]),
        }
    }
}

fn remove_damaged(path: &Path) -> io::Result<()> {
    tracing::error!(file = %path.display(), "removing a damaged file; pull, import or push its image again");
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_blobs_that_were_cut_short_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path()).unwrap();
        let digests = [10, 11, 1 << 19, 1 << 20].map(|length| blobs.put(&vec![7; length]).unwrap());
        for (digest, length) in [(&digests[1], 0), (&digests[3], 1 << 19)] {
            File::options().write(true).open(blobs.path(digest)).unwrap().set_len(length).unwrap();
        }

        remove_damaged_blobs(&blobs).unwrap();
        assert_eq!(digests.map(|digest| blobs.has(&digest)), [true, false, true, false]);
    }
}
