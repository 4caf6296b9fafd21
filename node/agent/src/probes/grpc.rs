//! `grpc.health.v1.Health/Check`, the one call of the gRPC health protocol that probes use.
//!
//! gRPC over HTTP/2 sends a message as a byte "not compressed", a length of four bytes, and the message.

use std::time::Duration;

use ::http::{HeaderMap, Request, StatusCode, Version};
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use runtime_contract::PROBE_HEADER;
use seam::Seam;
use tokio::net::TcpStream;

use super::{PROBE_USER_AGENT, ProbeResult};
use crate::dial::{self, Target};

/// Path of the call.
const METHOD: &str = "/grpc.health.v1.Health/Check";
/// Wait before a refused connection is tried again, as in Go's client.
const CONNECT_RETRY: Duration = Duration::from_secs(1);
/// Largest response that is read, in bytes; a valid one has seven.
const RESPONSE_MAX: usize = 4 << 10;
/// Length of the prefix before a message, in bytes.
const PREFIX: usize = 5;

/// Status codes that a health check distinguishes (gRPC core concepts, "Status codes").
const OK: i32 = 0;
const DEADLINE_EXCEEDED: i32 = 4;
const UNIMPLEMENTED: i32 = 12;

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Message)]
struct HealthCheckResponse {
    /// A `ServingStatus`, as a number because unknown values are reported too.
    #[prost(uint64, tag = "1")]
    status: u64,
}

/// Response of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HealthResponse {
    /// `HealthCheckResponse.status`.
    Status(u64),
    /// `grpc-status` other than 0, and `grpc-message`.
    Error { code: i32, message: String },
}

/// Checks the health of a service.
pub(super) async fn check(
    seam: &Seam,
    target: &Target,
    service: &str,
    token: Option<&str>,
    limit: Duration,
) -> ProbeResult {
    let started = seam.moment();
    let Ok(stream) = seam.timeout(limit, connect(seam, target)).await else {
        let limit = api::duration::format(limit);
        return ProbeResult::Failure(format!(
            "timeout: failed to connect service \"{target}\" within {limit}: context deadline exceeded"
        ));
    };
    let remaining = limit.saturating_sub(seam.moment().since(started));
    match seam.timeout(remaining, call(stream, target, service, token)).await {
        Ok(Ok(response)) => probe_result(response, limit),
        Ok(Err(error)) => rpc_failure("Unavailable", &error),
        Err(_) => timeout_failure(limit),
    }
}

async fn connect(seam: &Seam, target: &Target) -> TcpStream {
    loop {
        match dial::tcp(target).await {
            Ok(stream) => return stream,
            Err(_) => seam.sleep(CONNECT_RETRY).await,
        }
    }
}

fn timeout_failure(limit: Duration) -> ProbeResult {
    ProbeResult::Failure(format!("timeout: health rpc did not complete within {}", api::duration::format(limit)))
}

fn rpc_failure(code: &str, message: &str) -> ProbeResult {
    ProbeResult::Failure(format!("error: health rpc probe failed: rpc error: code = {code} desc = {message}"))
}

fn probe_result(response: HealthResponse, limit: Duration) -> ProbeResult {
    match response {
        HealthResponse::Status(1) => ProbeResult::Success,
        HealthResponse::Status(status) => {
            let name = match status {
                0 => "UNKNOWN",
                2 => "NOT_SERVING",
                3 => "SERVICE_UNKNOWN",
                _ => return ProbeResult::Failure(format!("service unhealthy (responded with \"{status}\")")),
            };
            ProbeResult::Failure(format!("service unhealthy (responded with \"{name}\")"))
        }
        HealthResponse::Error { code: UNIMPLEMENTED, message } => ProbeResult::Failure(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
        )),
        HealthResponse::Error { code: DEADLINE_EXCEEDED, .. } => timeout_failure(limit),
        HealthResponse::Error { code, message } => rpc_failure(status_code_name(code), &message),
    }
}

/// Name of a status code in Go.
fn status_code_name(code: i32) -> &'static str {
    const NAMES: [&str; 17] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];
    usize::try_from(code).ok().and_then(|code| NAMES.get(code)).copied().unwrap_or("Unknown")
}

async fn call(
    stream: TcpStream,
    target: &Target,
    service: &str,
    token: Option<&str>,
) -> Result<HealthResponse, String> {
    let text = |error: hyper::Error| error.to_string();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(text)?;
    let request = Request::post(format!("http://{target}{METHOD}"))
        .version(Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", PROBE_USER_AGENT);
    let request = token
        .into_iter()
        .fold(request, |request, token| request.header(PROBE_HEADER, token))
        .body(Full::new(encode_request(service)))
        .map_err(|error| error.to_string())?;
    let request_response = async {
        let http_response = sender.send_request(request).await.map_err(text)?;
        let (head, body) = http_response.into_parts();
        let body = Limited::new(body, RESPONSE_MAX).collect().await.map_err(|error| error.to_string())?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        parse_response(head.status, &head.headers, &trailers, &body.to_bytes())
    };
    tokio::select! {
        response = request_response => response,
        ended = connection => Err(ended.err().map_or_else(|| "the connection was closed".to_owned(), text)),
    }
}

/// Encodes the request with its prefix.
fn encode_request(service: &str) -> Bytes {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut frame = BytesMut::with_capacity(PREFIX + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(&message);
    frame.freeze()
}

fn parse_response(
    status: StatusCode,
    head: &HeaderMap,
    trailers: &HeaderMap,
    body: &[u8],
) -> Result<HealthResponse, String> {
    if status != StatusCode::OK {
        return Err(format!("unexpected HTTP status code received from server: {status}"));
    }
    let text = |name: &str| trailers.get(name).or_else(|| head.get(name)).and_then(|value| value.to_str().ok());
    let code: i32 = text("grpc-status").and_then(|code| code.parse().ok()).ok_or("the response has no grpc-status")?;
    if code != OK {
        return Ok(HealthResponse::Error { code, message: text("grpc-message").unwrap_or_default().to_owned() });
    }
    let message = body.get(PREFIX..).ok_or("the response has no message")?;
    let response = HealthCheckResponse::decode(message).map_err(|_| "the response is not a HealthCheckResponse")?;
    Ok(HealthResponse::Status(response.status))
}
