//! The two directories of a container. Log collectors mount that of the logs, so it holds nothing else.
//!
//! ```text
//! containers/ID/        its log, where Docker has it
//! container-data/ID/    its record, its writable layer and its seccomp profile
//! ```

use std::path::PathBuf;

use file_io::file_tree::remove_tree;

use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::storage::private_directory;

/// Name of the directory with the logs of all containers, in that of the engine.
pub const CONTAINER_LOGS: &str = "containers";
/// Name of the directory with all their other files.
pub(crate) const CONTAINER_DATA: &str = "container-data";

impl Engine {
    /// Returns the directory of a container's log.
    pub(super) fn log_directory(&self, id: &str) -> PathBuf {
        self.config.data.join(CONTAINER_LOGS).join(id)
    }

    /// Creates that directory, unless it exists. Blocks.
    pub(super) fn create_log_directory(&self, id: &str) -> Result<()> {
        let directory = self.log_directory(id);
        private_directory(&directory).map_err(Error::system(format!("create {}", directory.display())))
    }

    /// Deletes that directory, if it exists. Blocks.
    pub(super) fn remove_log_directory(&self, id: &str) -> Result<()> {
        let directory = self.log_directory(id);
        remove_tree(&directory).map_err(Error::system(format!("remove {}", directory.display())))
    }
}
