//! Shares compiled code between nodes through a registry, so that a cluster compiles an artifact only once.
//!
//! A compile node signs its compiled code and pushes it. Other nodes look there before they compile, and accept only
//! code that is signed by a trusted key, since it is native code. A registry that fails delays pods, but never stops
//! one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use file_io::file_tree::remove_tree;
use registry_client::image_builder::artifact;
use registry_client::{BlobStore, Client, Credentials, Digest, PullError, PushError, Reference};
use serde::{Deserialize, Serialize};

/// Media types of the artifact's config and of its layer, the compiled code.
const CONFIG_MEDIA_TYPE: &str = "application/vnd.bireme.compiled.config.v1+json";
const LAYER_MEDIA_TYPE: &str = "application/vnd.bireme.compiled.layer.v1";

/// Longest wait for the registry before a node compiles itself: most artifacts compile in less.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Configuration of a node for sharing compiled code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CodeSharing {
    /// The repository for compiled code.
    pub repository: Reference,
    /// Whether this node signs and pushes its compiled code.
    #[serde(default)]
    pub publish: bool,
    /// Public keys of the compile nodes whose code is accepted.
    #[serde(default)]
    pub trusted_keys: Vec<wasm::PublicKey>,
    /// Credentials for the registry.
    #[serde(skip)]
    pub credentials: Option<Credentials>,
}

/// The config of an artifact that contains compiled code.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CompiledCodeConfig {
    /// Digest of the Wasm artifact that was compiled.
    artifact: Digest,
    /// Signature of the code, as hexadecimal digits.
    signature: String,
}

/// Errors of fetching or publishing compiled code.
#[derive(Debug, thiserror::Error)]
pub(super) enum CodeSharingError {
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error(transparent)]
    Push(#[from] PushError),
    #[error("the registry took longer than {} s", REGISTRY_TIMEOUT.as_secs())]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("not an artifact of compiled code: {0}")]
    Invalid(String),
    #[error(transparent)]
    Cache(#[from] wasm::CacheError),
    #[error("cannot use {}", path.display())]
    Disk {
        path: PathBuf,
        #[source]
        cause: std::io::Error,
    },
}

/// Client for the registry of compiled code.
#[derive(Debug)]
pub(super) struct SharedCode {
    settings: CodeSharing,
    signer: Option<wasm::Signer>,
    client: Client,
    /// Directory for downloads and uploads, on the file system of the cache.
    scratch: PathBuf,
}

impl SharedCode {
    /// Creates the client; the signing key is in `compiled`.
    pub(super) fn open(settings: CodeSharing, client: Client, compiled: &Path) -> Result<Self, wasm::CacheError> {
        let signer = if settings.publish { Some(wasm::Signer::open(compiled)?) } else { None };
        let scratch = compiled.join("shared");
        // Left by a node that was killed during an exchange. Nobody else uses this directory.
        if let Err(error) = remove_tree(&scratch) {
            tracing::warn!(path = %scratch.display(), %error, "cannot remove files of an interrupted exchange");
        }
        if let Some(signer) = &signer {
            tracing::info!(
                key = %signer.public_key(), repository = %settings.repository,
                "publishing signed compiled code"
            );
        }
        Ok(Self { settings, signer, client, scratch })
    }

    pub(super) fn publishes(&self) -> bool {
        self.signer.is_some()
    }

    /// Returns the reference of an artifact's code for this release and processor.
    fn code_reference(&self, cache: &wasm::Cache, artifact: &Digest) -> Reference {
        self.settings.repository.tagged(&format!("{}-{}", artifact.hex(), cache.fingerprint()))
    }

    /// Fetches an artifact's compiled code into the cache; returns whether there was any.
    pub(super) async fn fetch(&self, cache: &wasm::Cache, artifact: &Digest) -> Result<bool, CodeSharingError> {
        if self.settings.trusted_keys.is_empty() {
            return Ok(false);
        }
        let scratch = ScratchDir::create(&self.scratch)?;
        let blobs = Arc::new(scratch.blobs()?);
        let reference = self.code_reference(cache, artifact);
        let credentials = self.settings.credentials.as_ref();
        let pulled =
            match tokio::time::timeout(REGISTRY_TIMEOUT, self.client.pull(&reference, credentials, &blobs, None))
                .await?
            {
                Err(PullError::NotFound { .. }) => return Ok(false),
                pulled => pulled?,
            };
        let invalid = |what: &str| CodeSharingError::Invalid(format!("{reference} {what}"));
        let [layer] = pulled.manifest.layers.as_slice() else { return Err(invalid("must have exactly one layer")) };
        let config = blobs.read(&pulled.manifest.config.digest).map_err(scratch.failed())?;
        let config: CompiledCodeConfig =
            serde_json::from_slice(&config).map_err(|error| invalid(&error.to_string()))?;
        let signature = hex::decode(config.signature).map_err(|error| invalid(&error.to_string()))?;
        let name = artifact.as_str().parse().map_err(|error: wasm::cache::DigestError| invalid(&error.to_string()))?;
        let code = cache.scratch();
        std::fs::rename(blobs.path(&layer.digest), &code).map_err(scratch.failed())?;
        let accepted = cache.insert_signed(name, &code, &signature, &self.settings.trusted_keys);
        if accepted.is_err() {
            std::fs::remove_file(&code).map_err(scratch.failed())?;
        }
        accepted?;
        Ok(true)
    }

    /// Signs an artifact's compiled code and pushes it.
    pub(super) async fn publish(&self, cache: &wasm::Cache, artifact_digest: &Digest) -> Result<(), CodeSharingError> {
        let Some(signer) = &self.signer else { return Ok(()) };
        let invalid = |error: wasm::cache::DigestError| CodeSharingError::Invalid(error.to_string());
        let name = artifact_digest.as_str().parse().map_err(invalid)?;
        let Some(mut code) = cache.get(name) else { return Ok(()) };
        let scratch = ScratchDir::create(&self.scratch)?;
        let signature = hex::encode(cache.sign(signer, name, &mut code).map_err(scratch.failed())?);
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut code, &mut bytes).map_err(scratch.failed())?;
        let config = CompiledCodeConfig { artifact: artifact_digest.clone(), signature };
        let config = serde_json::to_vec(&config).map_err(|error| CodeSharingError::Invalid(error.to_string()))?;
        let blobs = scratch.blobs()?;
        let manifest =
            artifact(&blobs, (CONFIG_MEDIA_TYPE, &config), (LAYER_MEDIA_TYPE, &bytes)).map_err(scratch.failed())?;
        let reference = self.code_reference(cache, artifact_digest);
        self.client.push(&reference, self.settings.credentials.as_ref(), &blobs, &manifest, None).await?;
        tracing::info!(artifact = %artifact_digest, %reference, "compiled code is shared");
        Ok(())
    }
}

/// A directory for one exchange, which is removed afterwards.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn create(parent: &Path) -> Result<Self, CodeSharingError> {
        static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let dir = Self(parent.join(format!("{}-{number}", std::process::id())));
        std::fs::create_dir_all(&dir.0).map_err(dir.failed())?;
        Ok(dir)
    }

    fn blobs(&self) -> Result<BlobStore, CodeSharingError> {
        BlobStore::open(&self.0).map_err(self.failed())
    }

    fn failed(&self) -> impl Fn(std::io::Error) -> CodeSharingError + use<> {
        let path = self.0.clone();
        move |cause| CodeSharingError::Disk { path: path.clone(), cause }
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove files of an exchange with a registry");
        }
    }
}
