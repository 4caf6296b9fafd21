//! `exec`, `attach` and `port-forward`: CRI returns a URL on loopback, where the client continues in the protocols of
//! [`streams`]. Each URL works once, for a minute.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::v1::{AttachRequest, ExecRequest, ExecSyncRequest, ExecSyncResponse, PortForwardRequest};
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use runtime_contract::{ContainerId, Runtime, SandboxId, StreamOptions};
use streams::{Negotiated, NegotiationError, Output, PORTS_MAX, SessionKind};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::Status;

use super::CriService;
use super::error::to_status;
use crate::field_errors::invalid;

/// Lifetime of a URL, and the number of unused ones, as with the kubelet's streaming server.
const URL_LIFETIME: Duration = Duration::from_secs(60);
const PENDING_MAX: usize = 1000;
/// Longest output of each stream in an `ExecSync` response. The rest is read and dropped (CVE-2022-1708).
const OUTPUT_MAX: usize = 16 << 20;

/// Request that a URL stands for.
#[derive(Clone, Debug)]
enum StreamingRequest {
    Exec { container: ContainerId, command: Vec<String>, options: StreamOptions },
    Attach { container: ContainerId, options: StreamOptions },
    PortForward { pod: SandboxId, ports: Vec<u16> },
}

/// Requests whose URLs are unused, by their tokens.
#[derive(Debug, Default)]
struct StreamingRequests(HashMap<String, (Instant, StreamingRequest)>);

impl StreamingRequests {
    fn insert(&mut self, request: StreamingRequest, now: Instant) -> Result<String, Status> {
        self.0.retain(|_, (expires, _)| *expires > now);
        if self.0.len() >= PENDING_MAX {
            let message = format!("{PENDING_MAX} session URLs are unused: try again in a minute");
            return Err(Status::resource_exhausted(message));
        }
        let token = uuid::Uuid::new_v4().simple().to_string();
        self.0.insert(token.clone(), (now + URL_LIFETIME, request));
        Ok(token)
    }

    fn consume(&mut self, token: &str, now: Instant) -> Option<StreamingRequest> {
        self.0.remove(token).filter(|(expires, _)| *expires > now).map(|(_, request)| request)
    }
}

/// Streaming server.
#[derive(Debug)]
pub(super) struct StreamingServer {
    runtime: Arc<dyn Runtime>,
    address: SocketAddr,
    requests: Mutex<StreamingRequests>,
}

impl StreamingServer {
    pub(super) async fn serve(runtime: Arc<dyn Runtime>) -> io::Result<(Arc<Self>, JoinHandle<()>)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let server = Arc::new(Self { runtime, address, requests: Mutex::default() });
        let router =
            Router::new().route("/{token}", get(serve_session).post(serve_session)).with_state(Arc::clone(&server));
        let serving = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::error!(%error, "CRI streaming server failed");
            }
        });
        Ok((server, serving))
    }

    fn request_url(&self, request: StreamingRequest) -> Result<String, Status> {
        let mut requests = self.requests.lock();
        Ok(format!("http://{}/{}", self.address, requests.insert(request, Instant::now())?))
    }
}

/// Serves the request of a token.
async fn serve_session(
    State(server): State<Arc<StreamingServer>>,
    Path(token): Path<String>,
    mut request: Request,
) -> Response {
    let pending = server.requests.lock().consume(&token, Instant::now());
    let Some(streaming_request) = pending else {
        let message = "unknown session: its URL was used already or has expired";
        return (StatusCode::NOT_FOUND, message).into_response();
    };
    let negotiated = match &streaming_request {
        StreamingRequest::PortForward { .. } => Negotiated::for_port_forward(request.headers()),
        StreamingRequest::Exec { .. } | StreamingRequest::Attach { .. } => Negotiated::for_session(request.headers()),
    };
    let negotiated = match negotiated {
        Ok(negotiated) => negotiated,
        Err(
            error @ (NegotiationError::NoUpgrade
            | NegotiationError::InvalidHeader(_)
            | NegotiationError::NoCommonProtocol { .. }),
        ) => {
            return (StatusCode::BAD_REQUEST, error.to_string()).into_response();
        }
    };
    let upgraded = hyper::upgrade::on(&mut request);
    let headers = negotiated.headers.clone();
    tokio::spawn(async move {
        if let Err(error) = run_session(&*server.runtime, streaming_request, &negotiated, upgraded).await {
            tracing::debug!(%error, "CRI streaming session failed");
        }
    });
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

async fn run_session(
    runtime: &dyn Runtime,
    request: StreamingRequest,
    negotiated: &Negotiated,
    upgraded: OnUpgrade,
) -> io::Result<()> {
    let io = TokioIo::new(upgraded.await.map_err(io::Error::other)?);
    match &request {
        StreamingRequest::Exec { container, command, options } => {
            let start = |options| async move {
                runtime.exec(container, command, options).await.map_err(|error| error.to_string())
            };
            streams::serve_session(io, negotiated, *options, SessionKind::Exec, start).await
        }
        StreamingRequest::Attach { container, options } => {
            let start =
                |options| async move { runtime.attach(container, options).await.map_err(|error| error.to_string()) };
            streams::serve_session(io, negotiated, *options, SessionKind::Attach, start).await
        }
        StreamingRequest::PortForward { pod, ports } => {
            let connect =
                |port| async move { runtime.port_forward(pod, port).await.map_err(|error| error.to_string()) };
            streams::serve_port_forward(io, negotiated, ports, connect).await
        }
    }
}

/// Refuses stream options that contradict each other.
fn check_streams(options: StreamOptions) -> Result<StreamOptions, Status> {
    if options.tty && options.stderr {
        return Err(invalid("stderr", "a tty has no separate stderr: leave it out"));
    }
    if !(options.stdin || options.stdout || options.stderr) {
        return Err(invalid("stdin, stdout, stderr", "expected at least one"));
    }
    Ok(options)
}

fn check_command(command: Vec<String>) -> Result<Vec<String>, Status> {
    if command.is_empty() { Err(invalid("cmd", "it is missing")) } else { Ok(command) }
}

impl CriService {
    pub(super) async fn exec(&self, request: ExecRequest) -> Result<String, Status> {
        let ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
        let options = check_streams(StreamOptions { stdin, stdout, stderr, tty })?;
        let container = self.find_container_id(&container_id).await?;
        let command = check_command(cmd)?;
        self.sessions.request_url(StreamingRequest::Exec { container, command, options })
    }

    pub(super) async fn attach(&self, request: AttachRequest) -> Result<String, Status> {
        let AttachRequest { container_id, stdin, tty, stdout, stderr } = request;
        let options = check_streams(StreamOptions { stdin, stdout, stderr, tty })?;
        let container = self.find_container_id(&container_id).await?;
        self.sessions.request_url(StreamingRequest::Attach { container, options })
    }

    pub(super) async fn forward(&self, request: PortForwardRequest) -> Result<String, Status> {
        let ports = request.port.iter().map(|port| u16::try_from(*port).ok().filter(|port| *port != 0));
        let ports = ports.collect::<Option<Vec<_>>>().filter(|ports| ports.len() <= PORTS_MAX);
        let ports =
            ports.ok_or_else(|| invalid("port", format!("expected at most {PORTS_MAX} numbers from 1 to 65535")))?;
        let pod = self.inventory().await?.pod(&request.pod_sandbox_id)?.config.id.clone();
        self.sessions.request_url(StreamingRequest::PortForward { pod, ports })
    }

    /// Runs a command to its end. It is killed at the timeout, or if the client disconnects.
    pub(super) async fn exec_sync(&self, request: ExecSyncRequest) -> Result<ExecSyncResponse, Status> {
        let command = check_command(request.cmd)?;
        let container = self.find_container_id(&request.container_id).await?;
        let run = async {
            let options = StreamOptions { stdout: true, stderr: true, ..StreamOptions::default() };
            let session = self.runtime.exec(&container, &command, options).await.map_err(to_status)?;
            let (stdout, stderr, exit_code) =
                tokio::join!(read_output(session.stdout), read_output(session.stderr), session.exit_code);
            let failed = |error: io::Error| Status::unknown(format!("run {command:?}: {error}"));
            let stdout = stdout.map_err(failed)?;
            let stderr = stderr.map_err(failed)?;
            Ok(ExecSyncResponse { stdout, stderr, exit_code: exit_code.map_err(failed)? })
        };
        match u64::try_from(request.timeout) {
            Ok(seconds @ 1..) => tokio::time::timeout(Duration::from_secs(seconds), run)
                .await
                .unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("{command:?} took longer than {seconds}s")))),
            Ok(0) | Err(_) => run.await,
        }
    }
}

/// Reads an output to its end, and returns its first [`OUTPUT_MAX`] bytes.
async fn read_output(output: Option<Output>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let Some(output) = output else { return Ok(bytes) };
    let mut limited = output.take(OUTPUT_MAX as u64);
    limited.read_to_end(&mut bytes).await?;
    tokio::io::copy(&mut limited.into_inner(), &mut tokio::io::sink()).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_works_once_and_expires() {
        let request =
            || StreamingRequest::Attach { container: ContainerId("c".into()), options: StreamOptions::default() };
        let mut requests = StreamingRequests::default();
        let now = Instant::now();
        let token = requests.insert(request(), now).unwrap();
        assert!(requests.consume("another", now).is_none());
        assert!(requests.consume(&token, now).is_some());
        assert!(requests.consume(&token, now).is_none(), "the URL was used already");
        let token = requests.insert(request(), now).unwrap();
        assert!(requests.consume(&token, now + URL_LIFETIME).is_none(), "the URL has expired");
        (0..PENDING_MAX).for_each(|_| drop(requests.insert(request(), now).unwrap()));
        assert_eq!(requests.insert(request(), now).unwrap_err().code(), tonic::Code::ResourceExhausted);
        requests.insert(request(), now + URL_LIFETIME).unwrap();
        assert_eq!(requests.0.len(), 1, "expired URLs are removed");
    }
}
