//! The client of the store's server. All operations of a container share one connection.

mod blobs;
mod connection;
mod key_value;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::protocol::{HandleOperation, Operation, Resource, StoreResult};
use super::{DefaultStore, ServerLocation};
use crate::blobs::BlobStore;
use crate::key_value::KeyValueStore;
use crate::sql::{SqliteConnection, SqliteResult, SqliteValue};
use crate::{Error, Network, OPERATION_TIMEOUT, Result};
use connection::{Connection, OpenHandle};

/// Name of the server in errors.
const SERVER: &str = "the default store";

/// Maximum time for reaching one of the server's hosts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which a server that refuses connections is tried again. It covers the restart of its container.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

/// Pause between two attempts to connect.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of parameters of a statement, as in SQLite.
const MAX_PARAMETERS: usize = 32_766;

/// The client of the store's server.
#[derive(Clone)]
pub(super) struct Client(Arc<Shared>);

struct Shared {
    location: ServerLocation,
    network: Arc<dyn Network>,
    link: Mutex<Link>,
}

/// Result of the latest attempt to connect.
enum Link {
    None,
    Connected(Arc<Connection>),
    Failed { at: Instant, cause: String },
}

impl Client {
    pub(super) fn new(location: ServerLocation, network: Arc<dyn Network>) -> Self {
        Self(Arc::new(Shared { location, network, link: Mutex::new(Link::None) }))
    }

    /// Sends a request. It is never repeated, because it may have had its effect.
    async fn call(&self, operation: Operation) -> Result<StoreResult> {
        self.connection().await?.call(operation).await
    }

    async fn open(&self, resource: Resource) -> Result<(OpenHandle, StoreResult)> {
        self.connection().await?.open(resource).await
    }

    /// Returns the connection, and connects if there is none. Concurrent callers share one attempt.
    async fn connection(&self) -> Result<Arc<Connection>> {
        let asked = Instant::now();
        let mut link = self.0.link.lock().await;
        match &*link {
            Link::Connected(connection) if connection.is_open() => return Ok(Arc::clone(connection)),
            Link::Failed { at, cause } if *at > asked => return Err(Error::unavailable(SERVER, cause.clone())),
            _ => {}
        }

        let connected = timeout(OPERATION_TIMEOUT, self.connect()).await.unwrap_or_else(|late| Err(late.into()));
        *link = match &connected {
            Ok(connection) => Link::Connected(Arc::clone(connection)),
            Err(error) => Link::Failed { at: Instant::now(), cause: error.to_string() },
        };
        connected.map_err(|error| Error::unavailable(SERVER, error))
    }

    /// Tries the hosts in turn, and returns the error of the first if none works.
    async fn connect(&self) -> io::Result<Arc<Connection>> {
        let ServerLocation { hosts, port, credential, workload } = &self.0.location;
        let started = Instant::now();
        loop {
            let mut first_error = None;
            for host in hosts {
                let attempt = async {
                    let stream = timeout(CONNECT_TIMEOUT, self.0.network.connect(host, *port)).await??;
                    Connection::establish(stream, credential, workload.as_deref()).await
                };
                match attempt.await {
                    Ok(connection) => return Ok(connection),
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }

            let error = first_error.unwrap_or_else(|| io::Error::other("it has no address"));
            if error.kind() == io::ErrorKind::PermissionDenied || started.elapsed() > RECONNECT_TIME {
                return Err(error);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }
}

#[async_trait]
impl DefaultStore for Client {
    async fn key_value(&self, label: &str) -> Result<Arc<dyn KeyValueStore>> {
        Ok(Arc::new(key_value::Bucket { client: self.clone(), label: label.to_owned() }))
    }

    async fn sqlite(&self, label: &str) -> Result<Box<dyn SqliteConnection>> {
        Ok(Box::new(self.open(Resource::Database { label: label.to_owned() }).await?.0))
    }

    async fn blobs(&self) -> Result<Arc<dyn BlobStore>> {
        Ok(Arc::new(self.clone()))
    }
}

/// It does not reconnect, because that would hide that its transaction was rolled back and its settings were lost.
#[async_trait]
impl SqliteConnection for OpenHandle {
    async fn execute(&self, statement: String, parameters: Vec<SqliteValue>) -> Result<SqliteResult> {
        if parameters.len() > MAX_PARAMETERS {
            return Err(Error::InvalidArgument(format!("a statement can have at most {MAX_PARAMETERS} parameters")));
        }
        let answer = self.call(HandleOperation::Execute(statement, parameters)).await?;
        if let StoreResult::Rows(rows) = answer { Ok(rows) } else { Err(unexpected()) }
    }
}

fn unexpected() -> Error {
    Error::failed("use the default store", "the server's response does not match the request")
}
