//! A client of MySQL and MariaDB.
//!
//! `mysql_common` encodes and decodes all packets. The clients that are built on it open their own sockets, so they could use
//! neither the network of a dense pod nor the container's CAs.

mod address;
mod login;
mod session;
mod wire;

use std::io;
use std::sync::Arc;

use tokio::sync::Mutex;

pub use address::Address;
pub use mysql_common::constants::{ColumnFlags, ColumnType};
pub use mysql_common::packets::Column;
pub use mysql_common::value::Value;

use crate::Network;
use crate::pool::{Lease, SessionPool, State};
use crate::sql::{MAX_RESULT, STATEMENT_TIMEOUT};
use session::Session;
pub use session::replay;

/// Reason why a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection broke. The statement may or may not have run.
    #[error("the connection failed: {0}")]
    Connection(#[from] io::Error),
    /// The server rejected the statement or the login.
    #[error("{message} (error {code})")]
    Server {
        /// MySQL's error number.
        code: u16,
        /// The server's message.
        message: String,
    },
    /// The parameters do not fit the statement, or are too large.
    #[error("{0}")]
    Parameter(String),
    /// The statement took too long.
    #[error("the statement did not finish within {} seconds, so its connection was closed; it may still take effect", STATEMENT_TIMEOUT.as_secs())]
    Timeout,
    /// The result exceeds [`MAX_RESULT`].
    #[error("the result exceeds {} MiB, so its connection was closed: select fewer rows", MAX_RESULT >> 20)]
    ResultTooLarge,
}

impl Error {
    /// Whether the server's response was read completely, so that the session can run another statement.
    fn keeps_session(&self) -> bool {
        matches!(self, Self::Server { .. } | Self::Parameter(_))
    }
}

/// Result of a statement.
#[derive(Debug, Default)]
pub struct Rows {
    /// The columns; none for a statement such as `INSERT`.
    pub columns: Arc<[Column]>,
    /// The values of each row.
    pub rows: Vec<Vec<Value>>,
    /// Approximate size in memory, in bytes.
    pub size: usize,
}

/// The MySQL sessions of a container.
#[derive(Debug)]
pub struct Pool(Arc<SessionPool<Session>>);

impl Pool {
    /// Creates an empty pool.
    #[must_use]
    pub fn new(network: Arc<dyn Network>) -> Self {
        Self(SessionPool::new(network))
    }

    /// Returns a connection with a session in its initial state. If all are in use, it waits for one.
    ///
    /// # Errors
    /// No session became free in time, or no server accepted a new one.
    pub async fn connect(&self, address: &Address) -> crate::Result<Connection> {
        Ok(Connection(Mutex::new(Some(self.0.lease(address).await?))))
    }
}

/// Exclusive use of a session, for one statement at a time. Dropping it rolls back its open transaction.
#[derive(Debug)]
pub struct Connection(Mutex<Option<Lease<Session>>>);

impl Connection {
    /// Runs a statement, and returns its first result. Dropping the future closes the connection.
    ///
    /// # Errors
    /// The statement failed or exceeded a limit.
    pub async fn query(&self, sql: &str, parameters: &[Value]) -> Result<Rows, Error> {
        let closed = || io::Error::new(io::ErrorKind::NotConnected, "it was closed: open a new one");
        let mut slot = self.0.lock().await;
        let mut lease = slot.take().ok_or_else(closed)?;
        lease.state = State::Running;

        let query = Box::pin(lease.session().ok_or_else(closed)?.query(sql, parameters));
        let result = tokio::time::timeout(STATEMENT_TIMEOUT, query).await.unwrap_or(Err(Error::Timeout));

        if result.as_ref().err().is_none_or(Error::keeps_session) {
            lease.state = State::Ready;
            *slot = Some(lease);
        }
        result
    }
}
