//! A client's connection to the store's server.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::SERVER;
use crate::default_store::credential::{self, Credential, Side};
use crate::default_store::embedded::{check_length, lock};
use crate::default_store::protocol::{
    self, Failure, Frame, Greeting, Handle, HandleOperation, Hello, Operation, Request, Resource, Response,
    StoreResult, Welcome, WorkloadProof,
};
use crate::{Error, OPERATION_TIMEOUT, Result};

/// Maximum duration of a request to a server that is alive. It exceeds the server's limit for a statement.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);

/// A request that waits for its response. It counts toward the limit even if its caller has given up.
type Pending = (oneshot::Sender<std::result::Result<StoreResult, Failure>>, OwnedSemaphorePermit);

/// The unanswered requests, or the reason why the connection has ended.
type State = Mutex<std::result::Result<HashMap<u64, Pending>, String>>;

/// An authenticated connection. Dropping it closes it.
pub(super) struct Connection {
    frames: mpsc::UnboundedSender<Frame>,
    state: Arc<State>,
    in_flight: Arc<Semaphore>,
    next_id: AtomicU64,
}

impl Connection {
    /// Authenticates both sides.
    pub(super) async fn establish(
        mut stream: TcpStream,
        credential: &Credential,
        workload: Option<&Credential>,
    ) -> io::Result<Arc<Self>> {
        let refused = |reason: String| io::Error::new(io::ErrorKind::PermissionDenied, reason);
        let greeting: Greeting = protocol::read_handshake(&mut stream).await?;
        let nonce = credential::random().map_err(io::Error::other)?;
        let nonces = [&greeting.nonce, &nonce];
        let (name, quota, proof) = (credential.name.clone(), credential.quota, credential.prove(Side::Client, nonces));
        let hello = Hello { version: protocol::VERSION, name, quota, nonce, proof };
        protocol::write_handshake(&mut stream, &hello).await?;
        let proof = workload.map(|it| WorkloadProof { name: it.name.clone(), proof: it.prove(Side::Client, nonces) });
        protocol::write_handshake(&mut stream, &proof).await?;

        let proof = protocol::read_handshake::<Welcome>(&mut stream).await?.map_err(refused)?;
        if !credential.accepts(Side::Server, nonces, &proof) {
            return Err(refused("the server does not have the store's key".to_owned()));
        }

        let (frames, queued) = mpsc::unbounded_channel();
        let state = Arc::new(Mutex::new(Ok(HashMap::new())));
        tokio::spawn(run(stream, queued, Arc::clone(&state)));
        let in_flight = Arc::new(Semaphore::new(protocol::MAX_IN_FLIGHT));
        Ok(Arc::new(Self { frames, state, in_flight, next_id: AtomicU64::new(0) }))
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.state).is_ok()
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call(&self, operation: Operation) -> Result<StoreResult> {
        self.call_as(self.next_id.fetch_add(1, Ordering::Relaxed), operation).await
    }

    /// Opens a database, an upload or a download.
    pub(super) async fn open(self: Arc<Self>, resource: Resource) -> Result<(OpenHandle, StoreResult)> {
        // It exists before the request, so that a caller who gives up closes it.
        let handle = OpenHandle { id: self.next_id.fetch_add(1, Ordering::Relaxed), connection: self };
        let answer = handle.connection.call_as(handle.id, Operation::Open(resource)).await?;
        Ok((handle, answer))
    }

    async fn call_as(&self, id: u64, operation: Operation) -> Result<StoreResult> {
        let content =
            protocol::encode(&Request { id, operation }).map_err(|error| Error::failed("encode a request", error))?;
        check_length("request", content.len(), protocol::MAX_REQUEST as usize)?;

        let exchange = async {
            let slot = Arc::clone(&self.in_flight).acquire_owned().await.ok()?;
            let (sender, response) = oneshot::channel();
            lock(&self.state).as_mut().ok()?.insert(id, (sender, slot));
            self.frames.send((content, None)).ok()?;
            response.await.ok()
        };
        match timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(Some(result)) => Ok(result?),
            Ok(None) => {
                let reason = lock(&self.state).as_ref().err().cloned();
                Err(Error::unavailable(SERVER, reason.unwrap_or_else(|| "the connection was lost".to_owned())))
            }
            Err(_) => Err(Error::Timeout(SERVER.to_owned())),
        }
    }
}

/// An open database, upload or download. It does not outlive its connection, and dropping it closes it.
pub(super) struct OpenHandle {
    connection: Arc<Connection>,
    id: Handle,
}

impl OpenHandle {
    pub(super) async fn call(&self, operation: HandleOperation) -> Result<StoreResult> {
        self.connection.call(Operation::Use(self.id, operation)).await
    }
}

impl Drop for OpenHandle {
    fn drop(&mut self) {
        if let Ok(content) = protocol::encode(&Request { id: self.id, operation: Operation::Close(self.id) }) {
            drop(self.connection.frames.send((content, None)));
        }
    }
}

/// Drives a connection until it fails or is dropped, and then fails its requests.
async fn run(mut stream: TcpStream, frames: mpsc::UnboundedReceiver<Frame>, state: Arc<State>) {
    let (reader, writer) = stream.split();
    let error = tokio::select! {
        Err(error) = read_responses(BufReader::new(reader), &state) => Some(error),
        ended = protocol::write_frames(writer, frames) => ended.err(),
    };
    *lock(&state) = Err(error.map(|error| format!("the connection was lost: {error}")).unwrap_or_default());
}

async fn read_responses(mut stream: impl AsyncRead + Unpin, state: &State) -> io::Result<Infallible> {
    loop {
        let length = protocol::read_length(&mut stream, protocol::MAX_RESPONSE, OPERATION_TIMEOUT).await?;
        let Response { id, result } = protocol::read_content(&mut stream, length).await?;
        if let Some((caller, _slot)) = lock(state).as_mut().ok().and_then(|pending| pending.remove(&id)) {
            drop(caller.send(result));
        }
    }
}
