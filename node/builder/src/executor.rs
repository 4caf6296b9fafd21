//! The interface through which the builder runs containers.

use std::fmt::Debug;
use std::path::PathBuf;

use async_trait::async_trait;
use registry_client::Digest;
use runtime_contract::{Mount, Tmpfs};
use tokio_util::sync::CancellationToken;

use crate::contract::RunSettings;
use crate::task::Task;

/// The container of a `RUN` instruction.
#[derive(Clone, Default)]
pub struct Process {
    /// Program and arguments.
    pub argv: Vec<String>,
    /// Environment variables, which may hold secrets.
    pub environment: Vec<(String, String)>,
    /// `user[:group]`, or empty for root.
    pub user: String,
    /// Host name.
    pub hostname: String,
    /// Working directory.
    pub working_directory: String,
    /// Unpacked layers of the image store, the lowest first.
    pub layers: Vec<Digest>,
    /// Directory of the writable layer.
    pub writable: PathBuf,
    /// Files and directories of the node.
    pub mounts: Vec<Mount>,
    /// File systems in memory.
    pub tmpfs: Vec<Tmpfs>,
    /// Whether it has all capabilities and devices.
    pub is_privileged: bool,
    /// Network and resources.
    pub settings: RunSettings,
}

impl Debug for Process {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Process").field("argv", &self.argv).finish_non_exhaustive()
    }
}

/// A runner of containers.
#[async_trait]
pub trait Executor: Send + Sync + Debug {
    /// Runs a process, reports its output to `task`, and returns its exit code. `cancelled` kills it. The builder never
    /// drops this future, and nothing of the container runs any more when it ends.
    async fn run(
        &self,
        process: Process,
        task: &Task,
        cancelled: CancellationToken,
    ) -> Result<i32, Box<dyn std::error::Error + Send + Sync>>;
}
