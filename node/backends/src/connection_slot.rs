//! A connection that is opened on first use, and again after it was lost.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::Result;

/// Something that can be used until its connection is lost.
pub(crate) trait Connected {
    fn is_lost(&self) -> bool;
}

/// The current connection to a server.
pub(crate) struct ConnectionSlot<T> {
    current: Mutex<Option<Arc<T>>>,
    /// Held while connecting, so that concurrent callers open one connection.
    connecting: tokio::sync::Mutex<()>,
}

impl<T> Default for ConnectionSlot<T> {
    fn default() -> Self {
        Self { current: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }
}

impl<T: Connected> ConnectionSlot<T> {
    /// Returns the current connection, or else a new one.
    pub(crate) async fn get<'a>(&self, connect: impl FnOnce() -> BoxFuture<'a, Result<T>>) -> Result<Arc<T>> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }

        let _connecting = self.connecting.lock().await;
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        let connection = Arc::new(connect().await?);
        *self.current.lock() = Some(Arc::clone(&connection));
        Ok(connection)
    }

    fn current(&self) -> Option<Arc<T>> {
        self.current.lock().clone().filter(|connection| !connection.is_lost())
    }
}
