//! Verifies the signatures that `cosign sign --key` attaches to images and artifacts.
//!
//! A [`SignaturePolicy`] says which keys a repository requires. Verification returns the digest that was signed. Callers
//! must pull that digest and not the tag, which may have moved since.

mod formats;
mod key;
mod policy;
mod repository;

use crate::client::{Client, Credentials};
use crate::digest::Digest;
use crate::manifest::Document;
use crate::pull::PullError;
use crate::reference::Reference;
use crate::repositories::RepositoryStore;
use futures::future::BoxFuture;
pub use key::PublicKey;
pub use policy::{PolicyError, SignaturePolicy, SignatureRules};
use repository::SignedRepository;

/// Maximum number of an image's referrers, and of signatures in one manifest, that are examined.
const CANDIDATES_MAX: usize = 64;

/// A manifest or index with a valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// Digest of the manifest or index.
    pub digest: Digest,
    /// Fingerprint of the key that signed it.
    pub key: Digest,
}

/// A required signature that could not be verified.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// No trusted key has signed the image.
    #[error(
        "{reference}: a signature is required, but no trusted key has signed {digest}: sign it with `cosign sign --key`"
    )]
    Unsigned {
        /// Reference of the image.
        reference: String,
        /// Digest that needs the signature.
        digest: Digest,
    },
    /// The image or its signatures cannot be read from the registry.
    #[error("a signature is required, but cannot be verified")]
    Unavailable(#[source] PullError),
}

impl Client {
    /// Checks that one of the keys has signed the image that a reference names at its registry.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify_signature<'a>(
        &'a self,
        reference: &'a Reference,
        credentials: Option<&'a Credentials>,
        keys: &'a [PublicKey],
    ) -> BoxFuture<'a, Result<Verified, SignatureError>> {
        Box::pin(async move {
            let source = self.source(reference, credentials).map_err(SignatureError::Unavailable)?;
            verify(&SignedRepository::Remote(Box::new(source)), keys).await
        })
    }
}

impl RepositoryStore {
    /// Checks that one of the keys has signed the image that a reference names in this registry.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify_signature<'a>(
        &'a self,
        reference: &'a Reference,
        keys: &'a [PublicKey],
    ) -> BoxFuture<'a, Result<Verified, SignatureError>> {
        Box::pin(async move { verify(&SignedRepository::Local(self, reference), keys).await })
    }
}

async fn verify(repository: &SignedRepository<'_>, keys: &[PublicKey]) -> Result<Verified, SignatureError> {
    let digest = repository.named_digest().await.map_err(SignatureError::Unavailable)?;

    // cosign 2 stores signatures under a tag, and cosign 3 as referrers.
    let mut candidates = vec![format!("sha256-{}.sig", digest.hex())];
    // One valid signature is enough, so a failure to read another one counts only in the end.
    let (referrers, mut failure) = repository.referrers(&digest).await;
    candidates.extend(referrers.iter().take(CANDIDATES_MAX).map(ToString::to_string));

    for name in &candidates {
        match find_signer(repository, name, &digest, keys).await {
            Ok(Some(key)) => return Ok(Verified { digest, key }),
            Ok(None) => {}
            Err(error) => failure = Some(error),
        }
    }
    let unsigned = || SignatureError::Unsigned { reference: repository.reference().to_string(), digest };
    Err(failure.map_or_else(unsigned, SignatureError::Unavailable))
}

/// Returns the fingerprint of a key that has signed `subject` in the manifest with this tag or digest.
async fn find_signer(
    repository: &SignedRepository<'_>,
    name: &str,
    subject: &Digest,
    keys: &[PublicKey],
) -> Result<Option<Digest>, PullError> {
    let Some(bytes) = repository.manifest(name).await? else { return Ok(None) };
    let Ok(Document::Manifest(manifest)) = Document::parse(&bytes) else { return Ok(None) };

    let layers: Vec<_> = manifest.layers.iter().filter(|layer| formats::is_signature(layer)).collect();
    for layer in layers.into_iter().take(CANDIDATES_MAX) {
        let content = repository.blob(layer).await?;
        if let Some(key) = formats::signer(layer, &content, subject, keys) {
            return Ok(Some(key.fingerprint()));
        }
    }
    Ok(None)
}
