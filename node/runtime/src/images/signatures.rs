//! Signatures that images must have. A pull verifies them, and the index remembers the key, so that an image starts
//! again without its registry until that key is no longer trusted.

use std::collections::BTreeSet;

use registry_client::signature::{SignatureError, SignaturePolicy, Verified};
use registry_client::{Credentials, Digest, Reference};
use serde::{Deserialize, Serialize};

use super::local::is_unnamed;
use super::store::{ImageStore, Index, StoreError, StoredImage};
use super::{built_in, names};

/// An image on the node that lacks a required signature.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}: a signature is required, but this node has not verified one by a trusted key: pull the image from a registry where it is signed"
)]
pub struct UnverifiedImage(String);

/// The origin of a manifest, as far as signature rules depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Provenance {
    /// Fingerprints of the keys whose signatures were verified.
    signers: BTreeSet<Digest>,
    /// Image ids under which it was kept for containers, which outlive the image's names.
    kept_ids: BTreeSet<String>,
}

impl Index {
    /// Whether a policy allows the image with this id. A signature covers a manifest, so it counts under every name.
    fn is_trusted(&self, policy: &SignaturePolicy, id: &str) -> bool {
        let Some(digest) = names::digest(id) else { return false };
        let unknown = Provenance::default();
        let provenance = self.provenance.get(digest.as_str()).unwrap_or(&unknown);
        let is_accepted = |id: &str| id.parse().is_ok_and(|reference| policy.accepts(&reference, &provenance.signers));
        if !is_unnamed(id) {
            return is_accepted(id);
        }

        // An image that is addressed by its digest follows the rules for its names.
        let current = self.images.keys().filter(|other| other.ends_with(digest.as_str()));
        let named: Vec<&String> = current.chain(&provenance.kept_ids).filter(|other| !is_unnamed(other)).collect();
        if named.is_empty() { is_accepted(id) } else { named.into_iter().any(|other| is_accepted(other)) }
    }
}

impl ImageStore {
    /// Returns a store that enforces this policy.
    #[must_use]
    pub fn requiring_signatures(mut self, signatures: SignaturePolicy) -> Self {
        self.signatures = signatures;
        self
    }

    /// Checks that an image on the node has the signature that it needs, if any.
    ///
    /// # Errors
    /// No pull has verified a signature by a key that is trusted for the image's repository.
    pub fn check_signature(&self, stored: &StoredImage) -> Result<(), UnverifiedImage> {
        let is_trusted = self.signatures.is_empty()
            || built_in::is_built_in(stored)
            || self.with_index(|index| index.is_trusted(&self.signatures, &stored.image.id));
        if is_trusted { Ok(()) } else { Err(UnverifiedImage(stored.image.reference.clone())) }
    }

    /// Returns the reference to download: the signed digest if the image needs a signature, since its tag may move.
    ///
    /// # Errors
    /// A required signature is missing, or cannot be read.
    pub async fn verified_reference(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<Reference, SignatureError> {
        let verified = self.verify_signature(reference, credentials).await?;
        Ok(verified.map_or_else(|| reference.clone(), |verified| reference.pinned(&verified.digest)))
    }

    /// Verifies the signature of an image at its registry; `None` if it needs none.
    pub(super) async fn verify_signature(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<Option<Verified>, SignatureError> {
        let Some(keys) = self.signatures.required_keys(reference) else { return Ok(None) };
        if self.repositories.serves(reference) {
            return self.repositories.verify_signature(reference, keys).await.map(Some);
        }
        self.client.verify_signature(reference, credentials, keys).await.map(Some)
    }

    /// Records a key that has signed an image.
    pub(super) fn record_signer(&self, stored: &StoredImage, key: &Digest) -> Result<(), StoreError> {
        self.update_provenance(stored, |provenance| provenance.signers.insert(key.clone()))
    }

    /// Records the id of an image that is kept by its digest, so that its rule still applies when its name has moved on.
    pub(super) fn record_kept(&self, stored: &StoredImage) -> Result<(), StoreError> {
        if self.signatures.is_empty() {
            return Ok(());
        }
        self.update_provenance(stored, |provenance| provenance.kept_ids.insert(stored.image.id.clone()))
    }

    /// Applies `add`, which returns whether it has changed anything, and forgets images that are gone.
    fn update_provenance(&self, stored: &StoredImage, add: impl Fn(&mut Provenance) -> bool) -> Result<(), StoreError> {
        let Some(digest) = names::digest(&stored.image.id).map(|digest| digest.to_string()) else { return Ok(()) };
        // Most calls add nothing, and each update syncs the disk.
        let mut known = self.with_index(|index| index.provenance.get(&digest).cloned().unwrap_or_default());
        if !add(&mut known) {
            return Ok(());
        }

        self.update_index(|index| {
            index.provenance.retain(|digest, _| index.images.keys().any(|id| id.ends_with(digest)));
            add(index.provenance.entry(digest).or_default());
        })
    }
}
