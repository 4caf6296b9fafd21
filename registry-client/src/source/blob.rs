//! Fetches a blob into the store. A download that breaks off is resumed.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::download::Download;
use super::{Failures, ImageSource, blob_source};
use crate::blobs::{BlobStore, BlobWriter};
use crate::digest::Digest;
use crate::keyed_lock::KeyGuard;
use crate::manifest::Descriptor;
use crate::progress::Meter;
use crate::pull::PullError;
use crate::remote_repository::RemoteRepository;
use crate::request::{Pace, next_chunk};
use crate::request_error::{RequestError, RetryPolicy};

impl ImageSource {
    /// Fetches a blob into the store, unless it is there and this pull may use it. If another pull fetches the same blob,
    /// this waits for it.
    pub(crate) async fn fetch_blob(
        &self,
        part: &Descriptor,
        blobs: &Arc<BlobStore>,
        meter: &Meter,
    ) -> Result<(), PullError> {
        BlobFetch { source: self, part, meter, what: format!("blob {}", part.digest) }.run(blobs).await
    }
}

/// Download of one blob.
struct BlobFetch<'a> {
    source: &'a ImageSource,
    part: &'a Descriptor,
    meter: &'a Meter,
    /// For messages.
    what: String,
}

impl BlobFetch<'_> {
    async fn run(&self, blobs: &Arc<BlobStore>) -> Result<(), PullError> {
        let (digest, name) = (&self.part.digest, self.name());
        let mut remotes = self.source.remotes.as_slice();
        loop {
            // A slow registry that has yet to prove that it has a stored blob delays only the pulls from that repository.
            let is_stored = blobs.has(digest);
            let guard = if is_stored { blobs.lock_verification(&name).await } else { blobs.lock(digest).await };
            if blobs.has(digest) != is_stored {
                continue;
            }
            if is_stored && self.may_reuse(blobs).await {
                self.meter.add(self.part.size);
                return Ok(());
            }

            // The semaphore is never closed.
            let _slot = self.source.slots.acquire().await;
            let mut download =
                if is_stored { Download::hashed(guard) } else { Download::Stored(self.open(blobs, guard).await?) };
            let resumed_length = download.length();
            self.meter.add(resumed_length);
            let remote = match self.fetch_remaining(remotes, &mut download).await {
                Ok(remote) => remote,
                Err(error) => {
                    if matches!(error, PullError::Disk { .. }) {
                        // The disk is full, so the partial file is deleted.
                        download.discard();
                    }
                    return Err(error);
                }
            };
            let actual = self.finish(download, remote).await?;
            if actual == *digest {
                return Ok(());
            }

            self.meter.take_back(self.part.size);
            let error = self.source.digest_mismatch(&self.what, &self.part.digest, actual);
            match remotes {
                // A partial file of an earlier attempt may be damaged. Content that came in one download is final.
                _ if resumed_length > 0 => {
                    tracing::warn!(%error, "partial blob of an earlier pull is damaged; fetching it again");
                }
                [_, .., registry] => {
                    tracing::warn!(%error, "a mirror returned other content; trying the registry itself");
                    remotes = std::slice::from_ref(registry);
                }
                _ => return Err(error),
            }
        }
    }

    /// Returns the name of this download. It includes the repository: otherwise a registry could complete the partial
    /// file of somebody else's blob by guessing its last bytes.
    fn name(&self) -> Digest {
        let image = &self.source.reference;
        Digest::of(format!("{}/{}@{}", image.registry(), image.repository(), self.part.digest).as_bytes())
    }

    async fn may_reuse(&self, blobs: &BlobStore) -> bool {
        let Some(access) = &self.source.access else { return true };
        Box::pin(access.allows(self.source, blobs, &self.part.digest)).await
    }

    /// Returns the digest of a download. If that is the expected one, the blob is stored, with `remote` as a source.
    async fn finish(&self, download: Download, remote: &RemoteRepository) -> Result<Digest, PullError> {
        let (expected, records) = (self.part.digest.clone(), self.source.records.clone());
        let source = blob_source(&self.source.reference, remote);
        self.blocking(move || {
            let actual = download.digest();
            // Pulls that wait for the blob must find its record as soon as it appears.
            if let Some(records) = records.filter(|_| actual == expected) {
                records.add_source(&expected, source);
            }
            match download {
                Download::Stored(writer) => writer.finish(&expected),
                Download::Hashed { .. } => Ok(actual),
            }
        })
        .await
    }

    /// Opens the partial blob of an earlier attempt, or a new one.
    async fn open(&self, blobs: &Arc<BlobStore>, guard: KeyGuard) -> Result<BlobWriter, PullError> {
        let store = Arc::clone(blobs);
        let (descriptor, name) = (self.part.clone(), self.name());
        self.blocking(move || {
            let mut writer = store.resume(&name, guard)?;
            // Even a complete file is not taken without a request, which shows that this pull has access.
            if writer.length() >= descriptor.size {
                writer.restart()?;
            }
            let missing = descriptor.size - writer.length();
            let free = store.free_space()?;
            if missing > free {
                let why = format!("{missing} bytes are needed and {free} are free");
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            Ok(writer)
        })
        .await
    }

    /// Runs a function in a thread that may block for the disk.
    async fn blocking<T: Send + 'static>(
        &self,
        function: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, PullError> {
        tokio::task::spawn_blocking(function)
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(|cause| self.disk(cause))
    }

    fn disk(&self, cause: io::Error) -> PullError {
        PullError::Disk { reference: self.source.name(), what: self.what.clone(), cause }
    }

    /// Fetches the rest of the blob. Returns the mirror or registry that has completed it.
    async fn fetch_remaining<'r>(
        &self,
        remotes: &'r [(RemoteRepository, u32)],
        writer: &mut Download,
    ) -> Result<&'r RemoteRepository, PullError> {
        let mut failures = Failures::new(self.source, &self.what);
        for (remote, tries) in remotes {
            let mut policy = RetryPolicy::new(*tries);
            // Both span the attempts, or a host could send a few bytes with each one forever.
            let (mut pace, mut longest) = (Pace::start(), writer.length());
            loop {
                let Some(error) = self.stream(remote, writer, &mut pace).await? else { return Ok(remote) };
                if writer.length() > longest {
                    longest = writer.length();
                    policy.reset();
                }
                let delay = policy.next_delay(&error).filter(|_| pace.add(0, Instant::now()).is_ok());
                let reference = &self.source.reference;
                tracing::debug!(%reference, what = self.what, remote = remote.host, ?error, ?delay, "blob download interrupted");
                let Some(delay) = delay else {
                    failures.add(remote, error);
                    break;
                };
                tokio::time::sleep(delay).await;
            }
        }
        Err(failures.into_error())
    }

    /// Appends one response to the blob. Returns an error if the blob is still incomplete.
    async fn stream(
        &self,
        remote: &RemoteRepository,
        writer: &mut Download,
        pace: &mut Pace,
    ) -> Result<Option<RequestError>, PullError> {
        let transient = |why: String| Ok(Some(RequestError::Transient { why, after: None }));
        let mut response = match remote.fetch_blob(&self.part.digest, writer.length()).await {
            Ok(response) => response,
            Err(error) => return Ok(Some(error)),
        };
        if response.offset != writer.length() {
            self.meter.take_back(writer.length());
            writer.restart().map_err(|cause| self.disk(cause))?;
            if response.offset != 0 {
                return transient("it sent another range than was requested".to_owned());
            }
        }
        let size = self.part.size;
        loop {
            let chunk = match next_chunk(&mut response.body, pace).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) | Err(_) if writer.length() == size => return Ok(None),
                Ok(None) => return transient(format!("it ended after {} of {size} bytes", writer.length())),
                Err(why) => {
                    return transient(format!("it was interrupted after {} of {size} bytes: {why}", writer.length()));
                }
            };
            if writer.length() + chunk.len() as u64 > size {
                writer.discard();
                let why = format!("{} is longer than the {size} bytes that its manifest says", self.what);
                return Err(PullError::Manifest { reference: self.source.name(), why });
            }
            writer.write(&chunk).map_err(|cause| self.disk(cause))?;
            self.meter.add(chunk.len() as u64);
        }
    }
}
