//! The inspector: a confined child process that parses Wasm binaries and Spin applications, and composes components.
//!
//! It has no network and none of the node's files. It asks the agent for each blob and download, and sends its results as
//! bytes. The agent trusts none of this: it opens only blobs of the job, computes the digests itself, and limits all sizes.

mod child;
pub mod protocol;
mod session;
mod spin_image;

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use registry_client::Digest;
use registry_client::download::{DownloadError, download};
use serde::de::DeserializeOwned;
use tokio::process::{Child, Command};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};

use super::ImageStore;
use super::source_ranges::SourceRanges;
pub(crate) use child::child_main;
use protocol::{Job, Request, shortened};
pub(super) use session::Session;
use session::SessionEvent;

/// First argument of our own executable in this role.
pub const ROLE: &str = "wasm-inspect";

/// Maximum number of inspectors that work at the same time.
pub(super) const MAX_INSPECTORS: usize = 8;

/// Maximum size of all components of an application, in multiples of the maximum size of one.
const MAX_APPLICATION_FACTOR: u64 = 8;

/// Default memory limit, in multiples of the maximum size of an artifact, and its minimum. Composing copies each part
/// several times.
const MEMORY_FACTOR: u64 = 6;
const MIN_MEMORY: u64 = 512 << 20;

/// Maximum duration of all downloads of an image, which hold up garbage collection.
const DOWNLOADS_TIMEOUT: Duration = Duration::from_secs(600);

/// Time that an inspector has to exit after it has closed its socket.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why the inspector has no result.
#[derive(Debug, thiserror::Error)]
pub enum InspectorError {
    /// The input is invalid or not supported.
    #[error("{0}")]
    Refused(String),
    /// The components of an application are too large together.
    #[error(
        "its components have more than {0} bytes together: split the application, or raise wasmCompiler.maxArtifactSize"
    )]
    TooLarge(u64),
    /// A URL source has an address that the administrator has not allowed.
    #[error(
        "the source {url} leads to {address}, which is a local address of the node: put the component into the image, or \
         ask the administrator to add the address to allowedSpinSourceRanges"
    )]
    LocalSource {
        /// The source.
        url: String,
        /// The refused address.
        address: std::net::IpAddr,
    },
    /// A URL source cannot be downloaded.
    #[error("cannot download {0}")]
    Download(String, #[source] DownloadError),
    /// The time limit was reached.
    #[error("reading it took too long and was stopped: simplify it, or try again on an idle node")]
    Timeout,
    /// The limit of CPU time was reached.
    #[error("reading it took too much CPU time and was stopped: simplify it, or raise wasmCompiler.maxCPUSeconds")]
    Cpu,
    /// The process has aborted or was killed, as it does without memory.
    #[error("reading it was stopped, probably for lack of memory: make it smaller, or raise wasmCompiler.maxMemory")]
    Memory,
    /// The process has failed in another way.
    #[error("the process that reads it failed ({0})")]
    Failed(ExitStatus),
    /// The process has sent something that a correct inspector does not.
    #[error("the process that reads it sent an invalid answer: {0}")]
    Protocol(&'static str),
    /// A process, socket or file operation failed.
    #[error("cannot read it into the image store")]
    System(#[from] io::Error),
}

/// A running inspector. Dropping it kills the process, which also ends the thread that talks to it.
pub(super) struct Inspector<'a> {
    store: &'a ImageStore,
    child: Child,
    permit: Option<SemaphorePermit<'a>>,
    deadline: Instant,
}

impl ImageStore {
    /// Lets URL sources of Spin images reach these local addresses.
    #[must_use]
    pub fn allowing_sources(mut self, ranges: SourceRanges) -> Self {
        self.source_ranges = ranges;
        self
    }

    /// Returns the imports, exports and entry point of a blob.
    pub(super) async fn inspect(&self, digest: &Digest) -> Result<wasm::Artifact, InspectorError> {
        let (mut inspector, session) = self.start_inspector(Job::Inspect(digest.clone())).await?;
        Ok(inspector.answer(session).await?.0)
    }

    /// Returns the maximum size of all components of an application.
    pub(super) fn max_application_size(&self) -> u64 {
        self.compile_limits.input.saturating_mul(MAX_APPLICATION_FACTOR)
    }

    /// Starts an inspector. The caller prevents garbage collection until it has recorded the result.
    pub(super) async fn start_inspector(&self, job: Job) -> Result<(Inspector<'_>, Session), InspectorError> {
        // The semaphore is never closed.
        let permit = self.inspectors.acquire().await.ok();
        let (ours, theirs) = UnixStream::pair()?;
        let child = Command::new(&self.exe)
            .arg(ROLE)
            .env_clear()
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;

        let mut limits = self.compile_limits;
        limits.memory.get_or_insert(limits.input.saturating_mul(MEMORY_FACTOR).max(MIN_MEMORY));
        let mut inspector = Inspector { store: self, child, permit, deadline: Instant::now() + limits.wall_time(0) };

        let session = Session::new(ours, Arc::clone(&self.blobs), job.blobs(), self.max_application_size());
        let ((), session) = inspector.exchange(session, move |session| session.begin(&Request { limits, job })).await?;
        Ok((inspector, session))
    }
}

impl Inspector<'_> {
    /// Serves the inspector's requests until it answers.
    pub(super) async fn answer<T: DeserializeOwned>(
        &mut self,
        mut session: Session,
    ) -> Result<(T, Session), InspectorError> {
        let downloads_deadline = Instant::now() + DOWNLOADS_TIMEOUT;
        loop {
            let turn;
            (turn, session) = self.exchange(session, Session::serve).await?;
            match turn {
                SessionEvent::Answer(json) => {
                    let answer = serde_json::from_slice(&json);
                    return Ok((answer.map_err(|_| InspectorError::Protocol("it cannot be decoded"))?, session));
                }
                SessionEvent::Download { url, digest } => {
                    let size = self.download(&url, &digest, downloads_deadline).await?;
                    ((), session) = self.exchange(session, move |session| session.send_download(&digest, size)).await?;
                }
            }
        }
    }

    async fn download(&mut self, url: &str, digest: &Digest, deadline: Instant) -> Result<u64, InspectorError> {
        // A slow server must not keep other images from being inspected.
        self.permit = None;
        let started = Instant::now();
        let is_allowed = self.store.source_ranges.filter()?;
        let downloaded = download(url, digest, self.store.compile_limits.input, &is_allowed, &self.store.blobs);
        let downloaded = timeout_at(deadline, Box::pin(downloaded)).await.map_err(|_| InspectorError::Timeout)?;
        let size = downloaded.map_err(|error| match error {
            DownloadError::Address(address) => InspectorError::LocalSource { url: shortened(url), address },
            other => InspectorError::Download(shortened(url), other),
        })?;

        self.permit = self.store.inspectors.acquire().await.ok();
        self.deadline += started.elapsed();
        Ok(size)
    }

    /// Runs a blocking step of the session.
    async fn exchange<T: Send + 'static>(
        &mut self,
        mut session: Session,
        step: impl FnOnce(&mut Session) -> Result<T, InspectorError> + Send + 'static,
    ) -> Result<(T, Session), InspectorError> {
        let task = tokio::task::spawn_blocking(move || Ok((step(&mut session)?, session)));
        self.supervise(async { task.await.map_err(io::Error::other)? }).await
    }

    /// Waits for work that talks to the inspector. If the inspector dies meanwhile, the error says why.
    pub(super) async fn supervise<T>(
        &mut self,
        work: impl Future<Output = Result<T, InspectorError>>,
    ) -> Result<T, InspectorError> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

        match timeout_at(self.deadline, work).await.map_err(|_| InspectorError::Timeout)? {
            Err(InspectorError::System(error))
                if matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) =>
            {
                let status = timeout(EXIT_TIMEOUT, self.child.wait()).await.map_err(|_| error)??;
                Err(match status.signal() {
                    Some(libc::SIGXCPU) => InspectorError::Cpu,
                    Some(libc::SIGABRT | libc::SIGKILL) => InspectorError::Memory,
                    _ => InspectorError::Failed(status),
                })
            }
            result => result,
        }
    }
}
