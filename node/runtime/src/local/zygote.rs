//! The agent's side of the zygote: starts it, and restarts it when it dies.

mod connection;

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use runtime_contract::privileges::Privileges;
use std_ext::error_chain;
use tokio::sync::Mutex;

use crate::layout::PodDir;
use crate::linux;
use crate::protocol::{ZygoteReply, ZygoteRequest};
use crate::{roles, wire};
use connection::Connection;

/// Timeout for preloading the engine or forking: either takes seconds on a machine that swaps.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// Wait before a restart, so that a zygote that always dies at once does not use a whole core.
const RESTART_WAIT: Duration = Duration::from_millis(100);

/// Errors of the zygote.
#[derive(Debug, thiserror::Error)]
pub(super) enum ZygoteError {
    /// A system call failed.
    #[error("{attempt}")]
    Io {
        /// The operation.
        attempt: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The binary cannot be opened read-only.
    #[error("open the zygote's binary read-only")]
    Binary(#[from] linux::LaunchError),
    /// A frame is invalid.
    #[error("talk to the zygote")]
    Frame(#[from] wire::FrameError),
    /// The zygote has ended. Its messages are on our standard error.
    #[error("the zygote ended")]
    Ended,
    /// The request failed.
    #[error("the zygote returned an error: {0}")]
    Refused(String),
}

fn io_error(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> ZygoteError {
    move |source| ZygoteError::Io { attempt: attempt.into(), source }
}

/// Configuration of a zygote.
#[derive(Clone, Debug)]
pub(super) struct ZygoteConfig {
    pub(super) exe: PathBuf,
    pub(super) privileges: Privileges,
    pub(super) cgroup: String,
    pub(super) ephemeral: Option<Arc<OwnedFd>>,
}

/// The zygote of this agent. Dropping it closes the socket, which ends the zygote.
#[derive(Debug)]
pub(super) struct Zygote {
    config: ZygoteConfig,
    connection: Mutex<Option<Arc<Connection>>>,
}

impl Zygote {
    /// Starts the zygote, and a task that restarts it whenever it dies.
    pub(super) async fn start(recipe: ZygoteConfig) -> Result<(Arc<Zygote>, tokio::task::JoinHandle<()>), ZygoteError> {
        let zygote = Arc::new(Zygote { config: recipe, connection: Mutex::new(None) });
        let child = zygote.spawn().await?;
        let restart_task = tokio::spawn(restart_when_dead(Arc::downgrade(&zygote), child));
        Ok((zygote, restart_task))
    }

    /// Forks a shim that listens in the pod's directory. Returns its process id.
    pub(super) async fn fork(&self, pod: &PodDir) -> Result<u32, ZygoteError> {
        match self.ask(ZygoteRequest::Fork { pod: pod.path().to_owned() }).await? {
            (ZygoteReply::Forked { pid }, _) => Ok(pid),
            (other, _) => Err(unexpected_reply(other)),
        }
    }

    /// Creates a network namespace that the user namespace of a pod with these ids owns.
    pub(super) async fn create_network_namespace(
        &self,
        ids: runtime_contract::IdMappings,
    ) -> Result<OwnedFd, ZygoteError> {
        match self.ask(ZygoteRequest::Network { ids }).await? {
            (ZygoteReply::Network, Some(namespace)) => Ok(namespace),
            (other, _) => Err(unexpected_reply(other)),
        }
    }

    async fn ask(&self, request: ZygoteRequest) -> Result<(ZygoteReply, Option<OwnedFd>), ZygoteError> {
        let current = self.connection.lock().await;
        current.as_ref().ok_or(ZygoteError::Ended)?.exchange(request, None).await
    }

    async fn spawn(&self) -> Result<tokio::process::Child, ZygoteError> {
        let mut current = self.connection.lock().await;
        let (connection, zygote_end) =
            Connection::pair(REPLY_TIMEOUT).map_err(io_error("create the zygote's socket"))?;
        let binary = match self.config.privileges {
            Privileges::Root | Privileges::Rootless => linux::open_read_only(&self.config.exe)?,
            // Without root no container runs native code, which could write to the binary.
            Privileges::None => std::fs::File::open(&self.config.exe)
                .map_err(io_error(format!("open the zygote, {}", self.config.exe.display())))?
                .into(),
        };
        let child = tokio::process::Command::new(format!("/proc/self/fd/{}", binary.as_raw_fd()))
            .arg0("bireme")
            .arg(roles::ZYGOTE)
            .env_clear()
            .stdin(Stdio::from(zygote_end))
            .stdout(Stdio::null())
            .spawn()
            .map_err(io_error(format!("execute the zygote, {}", self.config.exe.display())))?;
        drop(binary);
        let ZygoteConfig { privileges, cgroup, .. } = &self.config;
        let request = ZygoteRequest::Prepare { cgroup: cgroup.clone(), privileges: *privileges };
        match connection.exchange(request, self.config.ephemeral.clone()).await? {
            (ZygoteReply::Prepared, _) => {}
            (other, _) => return Err(unexpected_reply(other)),
        }
        *current = Some(connection);
        Ok(child)
    }
}

/// Reaps the zygote and restarts it, as long as the runtime exists.
async fn restart_when_dead(zygote: std::sync::Weak<Zygote>, mut child: tokio::process::Child) {
    loop {
        match child.wait().await {
            // It ended with the parent process of an ephemeral node, as everything else does.
            Ok(status) if status.success() => return,
            Ok(status) => tracing::warn!(%status, "the zygote ended; restarting it"),
            Err(error) => tracing::error!(%error, "cannot wait for the zygote; starting another"),
        }
        child = loop {
            tokio::time::sleep(RESTART_WAIT).await;
            let Some(zygote) = zygote.upgrade() else { return };
            *zygote.connection.lock().await = None;
            match zygote.spawn().await {
                Ok(child) => break child,
                Err(error) => {
                    tracing::error!(error = %error_chain(&error), "cannot start the zygote");
                }
            }
        };
    }
}

/// Converts an unexpected reply to an error.
fn unexpected_reply(reply: ZygoteReply) -> ZygoteError {
    match reply {
        ZygoteReply::Failed { message } => ZygoteError::Refused(message),
        other => ZygoteError::Refused(format!("unexpected reply {other:?}")),
    }
}
