//! Limits that all instances of a container share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::MAX_RESULT;
use crate::{Error, OPERATION_TIMEOUT, Result};

/// Maximum number of open SQLite connections of a container.
const MAX_SQLITE_CONNECTIONS: usize = 128;

/// Maximum size in bytes of the results that a container has received as streams and not yet read.
const MAX_UNREAD: usize = 2 * MAX_RESULT;

/// Limits on a container's SQLite connections and unread results.
#[derive(Debug)]
pub struct SqlLimits {
    sqlite_connections: Arc<Semaphore>,
    unread: Arc<Semaphore>,
}

impl Default for SqlLimits {
    fn default() -> Self {
        Self {
            sqlite_connections: Arc::new(Semaphore::new(MAX_SQLITE_CONNECTIONS)),
            unread: Arc::new(Semaphore::new(MAX_UNREAD)),
        }
    }
}

impl SqlLimits {
    /// Waits for the permit for one SQLite connection.
    ///
    /// # Errors
    /// All connections stayed open for [`OPERATION_TIMEOUT`].
    pub async fn sqlite_connection(&self) -> Result<OwnedSemaphorePermit> {
        let permit = tokio::time::timeout(OPERATION_TIMEOUT, Arc::clone(&self.sqlite_connections).acquire_owned());
        permit.await.ok().and_then(std::result::Result::ok).ok_or_else(|| {
            let cause = format!("all {MAX_SQLITE_CONNECTIONS} SQLite connections of the container are in use");
            Error::failed("open the database", cause)
        })
    }

    /// Returns the permit to keep a result of `size` bytes until the guest has read it.
    ///
    /// # Errors
    /// The container has too many unread results.
    pub fn unread_result(&self, size: usize) -> Result<OwnedSemaphorePermit> {
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        Arc::clone(&self.unread).try_acquire_many_owned(size).map_err(|_| {
            let cause = format!("unread results exceed {} MiB: read or close their streams", MAX_UNREAD >> 20);
            Error::failed("return the rows", cause)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_results_are_limited_until_they_are_dropped() {
        let limits = SqlLimits::default();
        let first = limits.unread_result(MAX_RESULT).unwrap();
        let _second = limits.unread_result(MAX_RESULT).unwrap();
        assert!(limits.unread_result(1).unwrap_err().to_string().contains("unread results exceed 128 MiB"));

        drop(first);
        assert!(limits.unread_result(MAX_RESULT).is_ok());
    }
}
