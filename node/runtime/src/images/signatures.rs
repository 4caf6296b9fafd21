//! Signatures that images must have. A pull verifies them, and the index remembers the key, so that an image starts
//! again without its registry until that key is no longer trusted.

use registry_client::signature::{SignatureError, SignaturePolicy, Verified};
use registry_client::{Credentials, Digest, Reference};

use super::store::{ImageStore, StoreError, StoredImage};
use crate::contract::STORE_IMAGE;

impl ImageStore {
    /// Returns a store that enforces this policy.
    #[must_use]
    pub fn requiring_signatures(mut self, signatures: SignaturePolicy) -> Self {
        self.signatures = signatures;
        self
    }

    /// Whether the image that was found under a reference has the signature that it needs, if any.
    pub(crate) fn is_trusted(&self, reference: &str, stored: &StoredImage) -> bool {
        // The built-in image is part of this binary, unless a user has given its name to another one.
        if self.signatures.is_empty() || (reference == STORE_IMAGE && !self.is_local(reference)) {
            return true;
        }
        let id = &stored.image.id;
        let signer = self.with_index(|index| index.signers.get(id).cloned());
        id.parse::<Reference>().is_ok_and(|pinned| self.signatures.accepts(&pinned, signer.as_ref()))
    }

    /// Verifies the signature of an image at its registry; `None` if it needs none.
    ///
    /// # Errors
    /// A required signature is missing, or cannot be read.
    pub async fn verify_signature(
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

    /// Records the key that has signed an image, and forgets the signers of images that are gone.
    pub(super) fn record_signer(&self, stored: &StoredImage, key: Digest) -> Result<(), StoreError> {
        self.update_index(|index| {
            index.signers.retain(|id, _| index.images.contains_key(id));
            index.signers.insert(stored.image.id.clone(), key);
        })
    }
}
