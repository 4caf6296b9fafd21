//! Referrers of manifests: signatures, software bills of materials, attestations (distribution specification, "Listing
//! Referrers").

use std::collections::BTreeMap;
use std::path::PathBuf;

use oci_distribution::manifest::ImageIndexEntry;

use super::manifest_links::ManifestLinks;
use super::{Repository, RepositoryError, RepositoryStore, Result, disk, links};
use crate::digest::Digest;
use crate::image_index::index_entry;

impl RepositoryStore {
    /// Lists the descriptors of the manifests whose subject is the given digest, of one artifact type or of all.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn referrers(
        &self,
        repository: &Repository,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<Vec<ImageIndexEntry>> {
        let dir = self.referrers_dir(repository, subject);
        let mut descriptors = Vec::new();
        for name in links::list(&dir).map_err(disk(&dir))? {
            let Ok(digest) = format!("sha256:{name}").parse::<Digest>() else { continue };
            let document = match self.manifest(repository, &digest) {
                Err(RepositoryError::ManifestUnknown { .. }) => continue,
                result => result?,
            };
            let Ok(manifest_links) = ManifestLinks::parse(&document.bytes, Some(&document.media_type)) else {
                continue;
            };
            if artifact_type.is_some() && manifest_links.artifact_type() != artifact_type {
                continue;
            }
            descriptors.push(ImageIndexEntry {
                artifact_type: manifest_links.artifact_type().map(str::to_owned),
                annotations: manifest_links.annotations.map(without_nulls),
                ..index_entry(&document.media_type, &digest, document.bytes.len())
            });
        }
        Ok(descriptors)
    }

    pub(super) fn add_referrer(&self, repository: &Repository, subject: &Digest, referrer: &Digest) -> Result<()> {
        let path = self.referrers_dir(repository, subject).join(referrer.hex());
        links::touch(&path).map(drop).map_err(disk(&path))
    }

    pub(super) fn remove_referrer(&self, repository: &Repository, subject: &Digest, referrer: &Digest) -> Result<()> {
        let path = self.referrers_dir(repository, subject).join(referrer.hex());
        links::remove(&path).map(drop).map_err(disk(&path))
    }

    fn referrers_dir(&self, repository: &Repository, subject: &Digest) -> PathBuf {
        self.dir.join(repository.as_str()).join("_referrers").join(subject.hex())
    }
}

/// Replaces `null` by the empty string, as Go reads it. Other clients would refuse the whole list.
fn without_nulls(annotations: BTreeMap<String, Option<String>>) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    texts.extend(annotations.into_iter().map(|(key, value)| (key, value.unwrap_or_default())));
    texts
}
