//! The server of the default stores of several workloads. Each has a subdirectory.

mod operations;
mod records;
mod migrations;
mod stores;

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::admin;
use super::credential::{self, Credential, Side};
use super::embedded::EmbeddedStore;
use super::protocol::{
    self, Frame, Greeting, Hello, Operation, Request, Response, StoreResult, Welcome, WorkloadProof,
};
use crate::{Error, OPERATION_TIMEOUT, Result};
use operations::Handles;
use stores::Stores;

/// Maximum number of connections. Further ones wait.
const MAX_CONNECTIONS: usize = 8192;

/// Maximum size of all requests that are being received or executed, in bytes.
const REQUEST_MEMORY: usize = 64 << 20;

/// Maximum size of all large responses that are being sent, in bytes.
const RESPONSE_MEMORY: usize = 128 << 20;

/// Length up to which a response is always sent. The number of requests bounds such responses.
const SMALL_RESPONSE: u32 = 1024;

/// Time without a heartbeat after which a client counts as gone, and its transactions are rolled back.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Minimum length of the server's key in bytes.
const MIN_KEY: usize = 16;

/// Maximum length of the reason for a refusal, which must fit into a frame of the handshake.
const MAX_REASON: usize = 1000;

/// Beginning of a command line that runs one of the server's commands.
const EXEC: &str = "kubectl exec bireme-store-0 --";

/// Writes a line for the administrator.
type Log = Arc<dyn Fn(String) + Send + Sync>;

/// The store of a connection.
struct ClientStore {
    name: Arc<str>,
    store: Arc<EmbeddedStore>,
}

/// The server of the default stores of several workloads.
pub struct Server {
    volume: PathBuf,
    key_file: PathBuf,
    log: Log,
    stores: Mutex<Stores>,
    connections: Arc<Semaphore>,
    request_memory: Arc<Semaphore>,
    response_memory: Arc<Semaphore>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}

impl Server {
    /// Creates a server. It reads `key_file` for each connection, so the key can be replaced. `log` gets lines for the
    /// administrator. If a server `has_run` in this directory before, an empty directory is an error for all stores.
    pub async fn start(
        directory: PathBuf,
        key_file: PathBuf,
        has_run: bool,
        log: impl Fn(String) + Send + Sync + 'static,
    ) -> Arc<Self> {
        admin::remove_leftovers(&directory);

        let log: Log = Arc::new(log);
        let stores = Stores::new(directory.clone(), Arc::clone(&log));
        stores.start(has_run).await;
        Arc::new(Self {
            volume: directory,
            key_file,
            stores: Mutex::new(stores),
            log,
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            request_memory: Arc::new(Semaphore::new(REQUEST_MEMORY)),
            response_memory: Arc::new(Semaphore::new(RESPONSE_MEMORY)),
        })
    }

    /// Runs a command of the administrator, and returns its output.
    pub fn command(self: Arc<Self>, command: Vec<String>) -> BoxFuture<'static, Result<String>> {
        Box::pin(async move {
            let words: Vec<&str> = command.iter().map(String::as_str).collect();
            let is_valid = words.iter().all(|word| credential::is_valid_name(word));
            let mut stores = self.stores.lock().await;
            match words[..] {
                ["accept-loss"] => stores.accept_volume_loss().await,
                ["accept-loss", name] if is_valid => stores.accept_loss(name).await,
                ["choose", name, directory] if is_valid => stores.choose(name, directory).await,
                _ => Err(Error::InvalidArgument("expected `accept-loss STORE` or `choose STORE DIRECTORY`".to_owned())),
            }
        })
    }

    /// Runs [`admin::COMMAND`] with its arguments.
    pub fn administer(
        self: Arc<Self>,
        arguments: Vec<String>,
        input: std::fs::File,
        output: std::fs::File,
    ) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let [name, request] = &arguments[..] else {
                return Err(Error::InvalidArgument("use this command through `bireme wasm store`".to_owned()));
            };
            let attempt = "understand the request, so the store's pod may be older than the client";
            let request = serde_json::from_str(request).map_err(|error| Error::failed(attempt, error))?;

            let result = admin::Target::Served(self, name.clone()).run(request, input, output).await;
            result.map_err(|error| with_remedy(error, name))
        })
    }

    pub(super) fn volume(&self) -> &Path {
        &self.volume
    }

    pub(super) async fn store_names(&self) -> Result<Vec<String>> {
        self.stores.lock().await.names().await
    }

    /// Opens a store for the administrator; `None` if it was never used and is not to be created.
    pub(super) async fn open_store(&self, name: &str, create: bool) -> Result<Option<Arc<EmbeddedStore>>> {
        if !credential::is_valid_name(name) {
            return Err(Error::InvalidArgument(format!(
                "{name:?} is not the name of a store, such as deployment.shop"
            )));
        }

        let mut stores = self.stores.lock().await;
        if !create && !stores.names().await?.iter().any(|known| known == name) {
            return stores.check_records().await.map(|()| None);
        }
        stores.open(name).await.map(Some)
    }

    /// Replaces the damaged parts of a store with empty ones. Returns whether it did.
    pub(super) async fn set_damage_aside(&self, name: &str) -> bool {
        credential::is_valid_name(name) && self.stores.lock().await.accept_loss(name).await.is_ok()
    }

    /// Serves clients. Dropping the future closes their connections.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let mut connections = JoinSet::new();
        loop {
            let slot = Arc::clone(&self.connections).acquire_owned().await;
            let accepted = listener.accept().await;
            while connections.try_join_next().is_some() {}

            let Ok((stream, _)) = accepted else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let server = Arc::clone(&self);
            connections.spawn(async move {
                server.serve_connection(stream).await;
                drop(slot);
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream) {
        let Ok(Ok(Some(store))) = tokio::time::timeout(OPERATION_TIMEOUT, self.handshake(&mut stream)).await else {
            return;
        };

        let (reader, writer) = stream.split();
        let (responses, frames) = mpsc::unbounded_channel();
        let ended = tokio::select! {
            ended = self.read_requests(BufReader::new(reader), &store, responses) => ended,
            ended = protocol::write_frames(writer, frames) => ended,
        };
        if let Err(error) = ended
            && matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::TimedOut)
        {
            (self.log)(format!("closed the connection of a client: {error}"));
        }

        // Closing a store writes to the disk.
        tokio::task::spawn_blocking(move || drop(store));
    }

    /// Authenticates a client and opens its store; `None` if the client was refused.
    async fn handshake(&self, stream: &mut TcpStream) -> io::Result<Option<ClientStore>> {
        stream.set_nodelay(true)?;
        let nonce = credential::random().map_err(io::Error::other)?;
        protocol::write_handshake(stream, &Greeting { version: protocol::VERSION, nonce }).await?;
        let hello: Hello = protocol::read_handshake(stream).await?;
        let workload: Option<WorkloadProof> =
            if hello.version == protocol::VERSION { protocol::read_handshake(stream).await? } else { None };

        let admitted = async {
            let credential = self.authenticate(&hello, workload.as_ref(), &nonce).await?;
            let mut stores = self.stores.lock().await;
            let name = match &workload {
                Some(workload) => stores.name_for_revision(&hello.name, &workload.name).await?,
                None => hello.name.clone(),
            };

            let store = stores.open(&name).await.map_err(|error| with_remedy(error, &name))?;
            // The quota of the latest client applies.
            store.set_quota(credential.quota);
            Ok::<_, Error>((
                ClientStore { name: name.into(), store },
                credential.prove(Side::Server, [&nonce, &hello.nonce]),
            ))
        };
        let (store, welcome): (_, Welcome) = match Box::pin(admitted).await {
            Ok((store, proof)) => (Some(store), Ok(proof)),
            Err(error) => {
                (self.log)(format!("refused a client of the store {:?}: {error}", hello.name));
                let mut reason = error.to_string();
                reason.truncate(reason.floor_char_boundary(MAX_REASON));
                (None, Err(reason))
            }
        };
        protocol::write_handshake(stream, &welcome).await?;
        Ok(store)
    }

    async fn authenticate(
        &self,
        hello: &Hello,
        workload: Option<&WorkloadProof>,
        nonce: &credential::Nonce,
    ) -> Result<Credential> {
        if hello.version != protocol::VERSION {
            let versions = format!("the client uses version {}, and the server {}", hello.version, protocol::VERSION);
            return Err(Error::failed("agree on a protocol", versions));
        }
        let attempt = "read the server's key";
        let key = tokio::fs::read(&self.key_file).await.map_err(|error| Error::failed(attempt, error))?;
        if key.len() < MIN_KEY {
            return Err(Error::failed(attempt, format!("it has fewer than {MIN_KEY} bytes")));
        }

        let verify = |name: &str, proof: &[u8]| {
            let credential = Credential::derive(&key, name, hello.quota);
            if !credential.accepts(Side::Client, [nonce, &hello.nonce], proof) || !credential::is_valid_name(name) {
                let advice = "its credential is not valid: if the store's key was replaced, restart the container";
                return Err(Error::failed("authenticate the client", advice));
            }
            Ok(credential)
        };
        if let Some(workload) = workload {
            verify(&workload.name, &workload.proof)?;
        }
        verify(&hello.name, &hello.proof)
    }

    /// Executes requests until the connection fails. Then all that the client has open is dropped.
    async fn read_requests(
        &self,
        mut stream: BufReader<impl AsyncRead + Unpin>,
        ClientStore { name, store }: &ClientStore,
        responses: mpsc::UnboundedSender<Frame>,
    ) -> io::Result<()> {
        let (mut handles, mut running) = (Handles::default(), JoinSet::new());
        let in_flight = Arc::new(Semaphore::new(protocol::MAX_IN_FLIGHT));
        let mut checked_bytes = 0_usize;
        loop {
            let length = protocol::read_length(&mut stream, protocol::MAX_REQUEST, CLIENT_TIMEOUT).await?;
            let memory = Arc::clone(&self.request_memory).acquire_many_owned(length).await;
            let Request { id, operation } = protocol::read_content(&mut stream, length).await?;
            while running.try_join_next().is_some() {}

            // One check covers all requests that had arrived before it.
            checked_bytes = match checked_bytes.checked_sub(size_of_val(&length) + length as usize) {
                Some(rest) => rest,
                None => {
                    // The next handshake explains the damage, or opens the restored store.
                    let damaged = |error| io::Error::new(io::ErrorKind::InvalidData, with_remedy(error, name));
                    store.check().map_err(damaged).map(|()| stream.buffer().len())?
                }
            };

            if let Operation::Close(handle) = operation {
                handles.close(handle);
                continue;
            }
            let mut slot = Arc::clone(&in_flight).acquire_owned().await.map_err(io::Error::other)?;
            let answer = handles.start(store, id, operation);
            let (responses, response_memory) = (responses.clone(), Arc::clone(&self.response_memory));
            let name = Arc::clone(name);
            let mut answering = Box::pin(async move {
                let result = answer.await.map_err(|error| with_remedy(error, &name));
                drop(memory);

                let (content, share) = encode_response(id, result, &response_memory);
                // A small response holds the slot of its request, so that a client that does not read is not read.
                drop(responses.send((content, share.or_else(|| slot.split(1)))));
            });
            // Most reads are answered at once, and need no task.
            if (&mut answering).now_or_never().is_none() {
                running.spawn(answering);
            }
        }
    }
}

/// Makes an error about lost data name the command that accepts the loss.
fn with_remedy(mut error: Error, store: &str) -> Error {
    if !records::is_volume_lost(&error)
        && let Error::Damaged { remedy, .. } = &mut error
    {
        *remedy = format!("run `{EXEC} accept-loss {store}` in this namespace");
    }
    error
}

/// Encodes a response, or an error if too many large responses are waiting.
fn encode_response(id: u64, result: Result<StoreResult>, memory: &Arc<Semaphore>) -> Frame {
    let encode = |result: Result<StoreResult>| protocol::encode(&Response { id, result: result.map_err(Into::into) });
    let refuse = |cause: &'static str| (encode(Err(Error::failed("send the result", cause))).unwrap_or_default(), None);

    let Ok(content) = encode(result) else { return refuse("it cannot be encoded") };
    match u32::try_from(content.len()) {
        Ok(..=SMALL_RESPONSE) => (content, None),
        Ok(length @ ..=protocol::MAX_RESPONSE) => match Arc::clone(memory).try_acquire_many_owned(length) {
            Ok(share) => (content, Some(share)),
            Err(_) => refuse("the store is sending too many large results; try again"),
        },
        _ => refuse("it is too large"),
    }
}
