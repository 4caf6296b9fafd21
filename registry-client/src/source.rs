//! Reads images from the mirrors of a registry, then from the registry itself.

mod access;
mod blob;
mod download;
mod failures;

use std::sync::{Arc, OnceLock};

use tokio::sync::Semaphore;

use crate::blob_records::{BlobRecords, BlobSource};
use crate::digest::Digest;
use crate::manifest::{Descriptor, Document, Manifest, Platform, PlatformPreference, host_architecture};
use crate::manifest_cache::ManifestCache;
use crate::pull::PullError;
use crate::reference::Reference;
use crate::remote_repository::RemoteRepository;
use crate::request::{Pace, next_chunk, read_body};
use crate::request_error::{RequestError, with_retries};

pub(crate) use access::AccessCheck;
pub(crate) use failures::Failures;

/// Most nested indexes before a manifest. Image builders nest them once.
const INDEXES_MAX: usize = 3;
/// Name of a manifest or index in messages.
const MANIFEST: &str = "the manifest";

/// Mirrors and registry of an image.
#[derive(Debug)]
pub(crate) struct ImageSource {
    pub(crate) reference: Reference,
    /// Mirrors and registry, each with its number of attempts. A mirror that fails is skipped; the registry is tried
    /// again.
    pub(crate) remotes: Vec<(RemoteRepository, u32)>,
    pub(crate) manifests: Option<Arc<ManifestCache>>,
    /// The mirror or registry that has sent or confirmed the manifest, and thereby admitted this pull to the repository.
    pub(crate) manifest_source: OnceLock<BlobSource>,
    pub(crate) records: Option<Arc<BlobRecords>>,
    /// Absent if the pull may use any stored blob.
    pub(crate) access: Option<Box<AccessCheck>>,
    /// Slots for blobs that are fetched at the same time, shared with all other pulls.
    pub(crate) slots: Arc<Semaphore>,
}

/// A manifest that was found.
#[derive(Debug)]
pub(crate) struct ResolvedManifest {
    pub(crate) digest: Digest,
    pub(crate) index: Option<Digest>,
    pub(crate) manifest: Manifest,
    pub(crate) bytes: Vec<u8>,
}

/// Returns the name under which a mirror or the registry of an image is recorded.
fn blob_source(image: &Reference, remote: &RemoteRepository) -> BlobSource {
    BlobSource { mirror: remote.origin.is_some().then(|| remote.base_url.clone()), ..BlobSource::at_registry(image) }
}

impl ImageSource {
    /// Returns the source with one attempt for each request, for callers that can do without the result.
    pub(crate) fn without_retries(mut self) -> Self {
        self.remotes.iter_mut().for_each(|(_, tries)| *tries = 1);
        self
    }

    /// Returns the reference, for messages.
    pub(crate) fn name(&self) -> String {
        self.reference.to_string()
    }

    /// Finds the manifest for a platform, or for this machine.
    pub(crate) async fn resolve(
        &self,
        preferred: PlatformPreference,
        platform: Option<&Platform>,
    ) -> Result<ResolvedManifest, PullError> {
        let invalid = |why: String| PullError::Manifest { reference: self.name(), why };
        let (mut digest, mut bytes) = self.named_manifest().await?;
        let named = digest.clone();
        for _ in 0..=INDEXES_MAX {
            match Document::parse(&bytes).map_err(|cause| invalid(format!("cannot read the manifest: {cause}")))? {
                Document::Manifest(manifest) => {
                    let index = (named != digest).then_some(named);
                    return Ok(ResolvedManifest { digest, index, manifest: *manifest, bytes });
                }
                Document::Index(index) => {
                    let not_available = || {
                        let (os, architecture) =
                            platform.map_or(("linux", host_architecture()), |it| (&it.os, &it.architecture));
                        let available = index.platforms();
                        invalid(format!("has no image for {os}/{architecture}, only for {available}"))
                    };
                    let chosen = platform.map_or_else(|| index.choose(preferred), |platform| index.find(platform));
                    digest = chosen.ok_or_else(not_available)?.digest.clone();
                    bytes = match self.cached(&digest) {
                        Some(bytes) => bytes,
                        None => self.fetch_manifest(digest.as_str(), Some(&digest)).await?.1,
                    };
                }
            }
        }
        Err(invalid(format!("has more than {INDEXES_MAX} nested indexes")))
    }

    /// Returns the manifest or index that the reference names. If it is cached, the registry only confirms that it is
    /// still the one, and that these credentials give access to it.
    pub(crate) async fn named_manifest(&self) -> Result<(Digest, Vec<u8>), PullError> {
        let (name, expected) = (self.reference.name_in_repository(), self.reference.digest());
        if self.manifests.as_ref().is_some_and(|manifests| manifests.knows(&self.reference))
            && let Some(digest) = self.current_digest().await?
            && expected.is_none_or(|expected| *expected == digest)
            && let Some(bytes) = self.cached(&digest)
        {
            return Ok((digest, bytes));
        }
        self.fetch_manifest(name, expected).await
    }

    fn cached(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.manifests.as_ref()?.read(&self.reference, digest)
    }

    /// Returns the digest that the reference names now, if a mirror or the registry tells it without sending the manifest.
    async fn current_digest(&self) -> Result<Option<Digest>, PullError> {
        let name = self.reference.name_in_repository();
        let (mut failures, mut has_answered) = (Failures::new(self, MANIFEST), false);
        for (remote, tries) in &self.remotes {
            match with_retries(*tries, || remote.manifest_digest(name)).await {
                Ok(Some(digest)) => {
                    self.manifest_source.get_or_init(|| blob_source(&self.reference, remote));
                    return Ok(Some(digest));
                }
                Ok(None) => has_answered = true,
                Err(error) => failures.add(remote, error),
            }
        }
        if has_answered { Ok(None) } else { Err(failures.into_error()) }
    }

    /// Fetches a manifest or index of the repository by tag or digest.
    pub(crate) async fn fetch_manifest(
        &self,
        name: &str,
        expected: Option<&Digest>,
    ) -> Result<(Digest, Vec<u8>), PullError> {
        let mut failures = Failures::new(self, MANIFEST);
        for (remote, tries) in &self.remotes {
            match with_retries(*tries, || remote.fetch_manifest(name)).await {
                Ok(bytes) => match (expected, Digest::of(&bytes)) {
                    (Some(expected), actual) if *expected != actual => failures.add_mismatch(remote, expected, actual),
                    (_, actual) => {
                        self.manifest_source.get_or_init(|| blob_source(&self.reference, remote));
                        if let Some(manifests) = &self.manifests {
                            manifests.write(&self.reference, &actual, &bytes);
                        }
                        return Ok((actual, bytes));
                    }
                },
                Err(error) => failures.add(remote, error),
            }
        }
        Err(failures.into_error())
    }

    /// Fetches a small blob into memory.
    pub(crate) async fn fetch_small_blob(&self, descriptor: &Descriptor) -> Result<Vec<u8>, PullError> {
        let what = format!("blob {}", descriptor.digest);
        let length_max = usize::try_from(descriptor.size).unwrap_or(usize::MAX);
        let mut failures = Failures::new(self, &what);
        for (remote, _) in &self.remotes {
            let fetched = match remote.fetch_blob(&descriptor.digest, 0).await {
                Ok(response) => read_body(response.body, length_max).await,
                Err(error) => Err(error),
            };
            match fetched {
                Ok(bytes) if Digest::of(&bytes) == descriptor.digest => return Ok(bytes),
                Ok(bytes) => failures.add_mismatch(remote, &descriptor.digest, Digest::of(&bytes)),
                Err(error) => failures.add(remote, error),
            }
        }
        Err(failures.into_error())
    }

    /// Fetches at most the first `length` bytes of a blob.
    pub(crate) async fn fetch_blob_start(&self, descriptor: &Descriptor, length: usize) -> Result<Vec<u8>, PullError> {
        let what = format!("blob {}", descriptor.digest);
        let mut failures = Failures::new(self, &what);
        for (remote, _) in &self.remotes {
            let fetch = async {
                let mut body = remote.fetch_blob(&descriptor.digest, 0).await?.body;
                let (mut bytes, mut pace) = (Vec::new(), Pace::start());
                while bytes.len() < length
                    && let Some(chunk) = next_chunk(&mut body, &mut pace).await?
                {
                    bytes.extend_from_slice(&chunk);
                }
                bytes.truncate(length);
                Ok::<_, RequestError>(bytes)
            };
            match fetch.await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => failures.add(remote, error),
            }
        }
        Err(failures.into_error())
    }

    pub(super) fn digest_mismatch(&self, what: &str, expected: &Digest, actual: Digest) -> PullError {
        PullError::Mismatch { reference: self.name(), what: what.to_owned(), wanted: expected.clone(), got: actual }
    }

    /// Converts a failed request into an error for the user.
    pub(crate) fn pull_error(&self, what: &str, error: RequestError) -> PullError {
        let reference = self.name();
        let what = what.to_owned();
        match error {
            RequestError::NotFound(_) if what.starts_with("blob") => {
                PullError::Manifest { reference, why: format!("the registry has lost {what}: push the image again") }
            }
            RequestError::NotFound(_) => PullError::NotFound { reference, tried: String::new() },
            RequestError::Denied(why) => PullError::Denied { reference, why },
            RequestError::Permanent(cause) => PullError::Refused { reference, what, cause },
            RequestError::Transient { why, .. } => PullError::Unreachable { reference, what, cause: why },
        }
    }
}
