//! Deletes tags, manifests and blobs.

use super::manifest_links::ManifestLinks;
use super::{Repository, RepositoryError, RepositoryStore, Result, Tag, disk, links, unknown};
use crate::digest::Digest;

impl RepositoryStore {
    /// Deletes a tag.
    ///
    /// # Errors
    /// When there is none, or the disk cannot be written.
    pub fn untag(&self, repository: &Repository, tag: &Tag) -> Result<()> {
        let path = self.tag_path(repository, tag);
        let removed = links::remove(&path).map_err(disk(&path))?;
        if removed { Ok(()) } else { Err(unknown(repository, tag)) }
    }

    /// Deletes a manifest with its tags, and the blobs that only it needed.
    ///
    /// # Errors
    /// When there is none, or the disk cannot be written.
    pub fn delete_manifest(&self, repository: &Repository, digest: &Digest) -> Result<()> {
        let _garbage_lock = self.garbage_lock.write();
        let document = self.manifest(repository, digest)?;
        for tag in self.tags(repository)? {
            if self.resolve_tag(repository, &tag)?.as_ref() == Some(digest) {
                self.untag(repository, &tag)?;
            }
        }
        let path = self.manifests_dir(repository).join(digest.hex());
        links::remove(&path).map_err(disk(&path))?;
        if let Some(subject) =
            ManifestLinks::parse(&document.bytes, None).ok().and_then(|manifest_links| manifest_links.subject)
        {
            self.remove_referrer(repository, &subject.digest, digest)?;
        }
        self.collect_garbage(repository).map(drop)
    }

    /// Deletes a blob.
    ///
    /// # Errors
    /// When there is none, or the disk cannot be written.
    pub fn delete_blob(&self, repository: &Repository, digest: &Digest) -> Result<()> {
        let path = self.blob_links_dir(repository).join(digest.hex());
        let removed = links::remove(&path).map_err(disk(&path))?;
        let repository = repository.clone();
        let digest = digest.clone();
        if removed { Ok(()) } else { Err(RepositoryError::BlobUnknown { repository, digest }) }
    }
}
