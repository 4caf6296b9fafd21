//! `exec`, `attach` and port forwarding. The runtime returns a URL where it serves the streams.

use std::io;

use crate::v1::{AttachRequest, ExecRequest, ExecSyncRequest, PortForwardRequest};
use http::header::HOST;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use http_util::connection::{Body, handshake};
use hyper_util::rt::TokioIo;
use runtime_contract::{ContainerId, Duplex, ExecOutcome, Result, RuntimeError, SandboxId, Session, StreamOptions};
use std::time::Duration;
use streams::client::{self, UpgradeRequest};
use tokio::net::TcpStream;

use super::Inner;
use super::client::{REQUEST_TIMEOUT, call_with_timeout, to_runtime_error};
use super::state::cri_id;

/// Longest output of an exec probe, as CRI demands.
const OUTPUT_LIMIT: usize = 16 * 1024;
/// Longest command without a timeout: hooks end with their pod's grace period, which callers pass.
const EXEC_TIMEOUT_MAX: Duration = Duration::from_hours(1);
/// Longest error response that is read.
const REFUSAL_MAX: usize = 4096;

/// Returns a container's name for messages.
fn container_name(inner: &Inner, id: &ContainerId) -> Result<String> {
    Ok(inner.state().container(id)?.container.name.clone())
}

fn describe_exec(inner: &Inner, id: &ContainerId, command: &[String]) -> Result<String> {
    Ok(format!("run {:?} in container {:?}", command.join(" "), container_name(inner, id)?))
}

/// Runs a command and waits for it. CRI's timeouts are in seconds.
pub(super) async fn exec_sync(
    inner: &Inner,
    id: &ContainerId,
    command: &[String],
    timeout_ms: u64,
) -> Result<ExecOutcome> {
    let attempt = describe_exec(inner, id, command)?;
    let seconds = timeout_ms.div_ceil(1000);
    let request = ExecSyncRequest {
        container_id: cri_id(id),
        cmd: command.to_vec(),
        timeout: i64::try_from(seconds).unwrap_or(i64::MAX),
    };
    let limit =
        if seconds == 0 { EXEC_TIMEOUT_MAX } else { Duration::from_secs(seconds).saturating_add(REQUEST_TIMEOUT) };
    let response = call_with_timeout(limit, inner.client.runtime().exec_sync(request)).await;
    let response = response.map_err(|status| to_runtime_error(attempt, &status))?;
    let mut output = response.stdout;
    output.extend(response.stderr);
    output.truncate(OUTPUT_LIMIT);
    Ok(ExecOutcome { code: response.exit_code, output })
}

/// Runs a command with attached streams.
pub(super) async fn exec(
    inner: &Inner,
    id: &ContainerId,
    command: &[String],
    options: StreamOptions,
) -> Result<Session> {
    let attempt = describe_exec(inner, id, command)?;
    let options = StreamOptions { stderr: options.stderr && !options.tty, ..options };
    let StreamOptions { stdin, stdout, stderr, tty } = options;
    let request = ExecRequest { container_id: cri_id(id), cmd: command.to_vec(), tty, stdin, stdout, stderr };
    let url = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().exec(request)).await;
    let url = url.map_err(|status| to_runtime_error(attempt.clone(), &status))?.url;
    open_session(&url, options).await.map_err(|cause| RuntimeError::System { attempt, cause })
}

/// Attaches to a running container.
pub(super) async fn attach(inner: &Inner, id: &ContainerId, options: StreamOptions) -> Result<Session> {
    let attempt = format!("attach to container {:?}", container_name(inner, id)?);
    let options = StreamOptions { stderr: options.stderr && !options.tty, ..options };
    let StreamOptions { stdin, stdout, stderr, tty } = options;
    let request = AttachRequest { container_id: cri_id(id), tty, stdin, stdout, stderr };
    let url = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().attach(request)).await;
    let url = url.map_err(|status| to_runtime_error(attempt.clone(), &status))?.url;
    open_session(&url, options).await.map_err(|cause| RuntimeError::System { attempt, cause })
}

async fn open_session(url: &str, options: StreamOptions) -> io::Result<Session> {
    client::open_session(upgrade_connection(url, UpgradeRequest::Session).await?, options).await
}

/// Connects to a port of a pod.
pub(super) async fn port_forward(inner: &Inner, id: &SandboxId, port: u16) -> Result<Box<dyn Duplex>> {
    let attempt = format!("connect to port {port} of pod {}", id.0);
    let pod_sandbox_id = inner.state().ready(id)?.sandbox_id.clone();
    let request = PortForwardRequest { pod_sandbox_id, port: vec![port.into()] };
    let url = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().port_forward(request)).await;
    let url = url.map_err(|status| to_runtime_error(attempt.clone(), &status))?.url;
    let connection =
        async { client::connect_to_port(upgrade_connection(&url, UpgradeRequest::PortForward).await?, port).await };
    connection.await.map_err(|cause| RuntimeError::System { attempt, cause })
}

/// Opens a connection to the runtime's streaming server and upgrades it.
async fn upgrade_connection(url: &str, upgrade: UpgradeRequest) -> io::Result<impl Duplex + 'static> {
    let address: Uri = url.parse().map_err(io::Error::other)?;
    let authority = address.authority().filter(|_| address.scheme_str() == Some("http"));
    let authority = authority.ok_or_else(|| {
        io::Error::other(format!(
            "the runtime serves streams at {url:?}: expected http (enable_tls_streaming = false of containerd)"
        ))
    })?;
    let stream = TcpStream::connect(authority.as_str()).await?;
    // Interactive input and output is sent in small packets already.
    stream.set_nodelay(true)?;
    let (mut sender, connection) = handshake(Box::new(stream)).await.map_err(io::Error::other)?;
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "connection to the runtime's streaming server failed");
        }
    });
    let path = address.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::post(path).header(HOST, authority.as_str()).body(Body::default());
    if let Ok(request) = &mut request {
        request.headers_mut().extend(upgrade.headers());
    }
    let response = sender.send_request(request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = response.status();
        let body = Limited::new(response.into_body(), REFUSAL_MAX).collect().await.map_err(io::Error::other)?;
        let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        return Err(io::Error::other(format!("the runtime refuses streams: {status}: {}", body.trim())));
    }
    hyper::upgrade::on(response).await.map(TokioIo::new).map_err(io::Error::other)
}
