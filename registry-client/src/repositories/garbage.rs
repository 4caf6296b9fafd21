//! Garbage collection: which content of the store the repositories still need.
//!
//! A client pushes blobs before the manifest that names them, and does not push a blob that the registry says it has. A
//! blob must therefore be kept for a while without a manifest: the time of its link says since when it waits. When its
//! manifest arrives, this time is set to zero, and from then on the blob is removed when no manifest names it.

use std::collections::BTreeSet;
use std::fs::FileTimes;
use std::time::{Duration, SystemTime};

use parking_lot::RwLockWriteGuard;

use super::manifest_links::ManifestLinks;
use super::{Repository, RepositoryError, RepositoryStore, Result, disk, links};
use crate::digest::Digest;

/// Time that a blob waits for its manifest: longer than a push of many gigabytes over a slow connection.
const MANIFEST_WAIT: Duration = Duration::from_secs(6 * 3600);

/// Pauses writes to the registry while its store is cleaned. They continue when this is dropped.
#[derive(Debug)]
pub struct WritesPaused<'a> {
    /// Content that must be kept.
    pub referenced: BTreeSet<Digest>,
    _guard: RwLockWriteGuard<'a, ()>,
}

impl RepositoryStore {
    /// Removes links to unreferenced blobs, and returns the content that the registry needs. Nothing can be pushed
    /// until the result is dropped.
    ///
    /// # Errors
    /// When the disk cannot be read or written.
    pub fn pause_writes(&self) -> Result<WritesPaused<'_>> {
        let guard = self.garbage_lock.write();
        let mut referenced = BTreeSet::new();
        for repository in self.repositories()? {
            referenced.extend(self.collect_garbage(&repository)?);
        }
        Ok(WritesPaused { referenced, _guard: guard })
    }

    /// Returns the number of bytes that the registry holds. Content that several repositories share counts once.
    ///
    /// # Errors
    /// When the disk cannot be read or written.
    pub fn used_bytes(&self) -> Result<u64> {
        let mut content = BTreeSet::new();
        for repository in self.repositories()? {
            for dir in [self.manifests_dir(&repository), self.blob_links_dir(&repository)] {
                content.extend(links::list(&dir).map_err(disk(&dir))?);
            }
        }
        let length = |name: &String| std::fs::metadata(self.blobs.dir().join(name)).map_or(0, |meta| meta.len());
        Ok(content.iter().map(length).sum())
    }

    /// Removes links to blobs that no manifest of the repository names and that have waited too long for one. Returns
    /// the remaining content. The caller holds the garbage lock.
    pub(super) fn collect_garbage(&self, repository: &Repository) -> Result<BTreeSet<Digest>> {
        let mut referenced = BTreeSet::new();
        let dir = self.manifests_dir(repository);
        for digest in digests(&links::list(&dir).map_err(disk(&dir))?) {
            let document = match self.manifest(repository, &digest) {
                // The content was lost, so the link is useless.
                Err(RepositoryError::ManifestUnknown { .. }) => {
                    links::remove(&dir.join(digest.hex())).map_err(disk(&dir))?;
                    continue;
                }
                result => result?,
            };
            if let Ok(manifest_links) = ManifestLinks::parse(&document.bytes, Some(&document.media_type)) {
                referenced.extend(manifest_links.blobs().map(|part| part.digest.clone()));
            }
            referenced.insert(digest);
        }
        let dir = self.blob_links_dir(repository);
        for digest in digests(&links::list(&dir).map_err(disk(&dir))?) {
            let path = dir.join(digest.hex());
            if referenced.contains(&digest) {
                continue;
            }
            let linked_at = std::fs::metadata(&path).and_then(|meta| meta.modified()).map_err(disk(&path))?;
            // A time in the future comes from a wrong clock.
            if linked_at.elapsed().is_ok_and(|age| age > MANIFEST_WAIT) {
                links::remove(&path).map_err(disk(&path))?;
            } else {
                referenced.insert(digest);
            }
        }
        Ok(referenced)
    }

    /// Links a blob of the store to the repository, for a manifest that is to come.
    pub(super) fn add_pending_blob(&self, repository: &Repository, digest: &Digest) -> Result<()> {
        self.touch_blob_link(repository, digest, SystemTime::now())
    }

    /// Records that a manifest for the blob has arrived.
    pub(super) fn mark_referenced(&self, repository: &Repository, digest: &Digest) -> Result<()> {
        self.touch_blob_link(repository, digest, SystemTime::UNIX_EPOCH)
    }

    fn touch_blob_link(&self, repository: &Repository, digest: &Digest, time: SystemTime) -> Result<()> {
        let path = self.blob_links_dir(repository).join(digest.hex());
        let result = links::touch(&path).and_then(|file| file.set_times(FileTimes::new().set_modified(time)));
        result.map_err(disk(&path))
    }
}

fn digests(names: &[String]) -> impl Iterator<Item = Digest> {
    names.iter().filter_map(|name| format!("sha256:{name}").parse().ok())
}
