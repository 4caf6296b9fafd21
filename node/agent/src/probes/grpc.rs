//! `grpc.health.v1.Health/Check`, the one call of the gRPC health protocol that probes use.
//!
//! Its two messages have one field each, so they are encoded and decoded here by hand (gRPC over HTTP/2: a byte "not
//! compressed", a length of four bytes, a message).

use std::time::Duration;

use ::http::{HeaderMap, Request, StatusCode, Version};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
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

/// Response of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HealthResponse {
    /// `HealthCheckResponse.status`.
    Status(u64),
    /// `grpc-status` other than 0, and `grpc-message`.
    Error { code: i32, message: String },
}

/// Checks the health of a service.
pub(super) async fn check(seam: &Seam, target: &Target, service: &str, limit: Duration) -> ProbeResult {
    let started = seam.moment();
    let Ok(stream) = seam.timeout(limit, connect(seam, target)).await else {
        let limit = api::duration::format(limit);
        return ProbeResult::Failure(format!(
            "timeout: failed to connect service \"{target}\" within {limit}: context deadline exceeded"
        ));
    };
    let remaining = limit.saturating_sub(seam.moment().since(started));
    match seam.timeout(remaining, call(stream, target, service)).await {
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

async fn call(stream: TcpStream, target: &Target, service: &str) -> Result<HealthResponse, String> {
    let text = |error: hyper::Error| error.to_string();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(text)?;
    let request = Request::post(format!("http://{target}{METHOD}"))
        .version(Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", PROBE_USER_AGENT)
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

/// Encodes `HealthCheckRequest { service }`: field 1, a string.
fn encode_request(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        message.put_u8(0x0a);
        put_varint(&mut message, service.len());
        message.put_slice(service.as_bytes());
    }
    let mut frame = BytesMut::with_capacity(PREFIX + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put(message);
    frame.freeze()
}

fn put_varint(out: &mut BytesMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8(u8::try_from(value & 0x7f).unwrap_or(0) | 0x80);
        value >>= 7;
    }
    out.put_u8(u8::try_from(value).unwrap_or(0));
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
    decode_status(message)
        .map(HealthResponse::Status)
        .ok_or_else(|| "the response is not a HealthCheckResponse".to_owned())
}

/// Decodes `HealthCheckResponse { status }`: field 1, a number; 0 if it is absent.
fn decode_status(mut message: &[u8]) -> Option<u64> {
    let mut status = 0;
    while message.has_remaining() {
        let key = varint(&mut message)?;
        let value = varint(&mut message)?;
        match (key >> 3, key & 7) {
            (1, 0) => status = value,
            (_, 0) => {}
            (_, 2) => message.advance(usize::try_from(value).ok().filter(|&length| length <= message.len())?),
            _ => return None,
        }
    }
    Some(status)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = bytes.has_remaining().then(|| bytes.get_u8())?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}
