//! gRPC client of the runtime's socket.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::v1::image_service_client::ImageServiceClient;
use crate::v1::runtime_service_client::RuntimeServiceClient;
use hyper_util::rt::TokioIo;
use runtime_contract::RuntimeError;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Uri};
use tonic::{Code, Response, Status};

/// Longest wait for a request that depends on the runtime alone; the kubelet's `runtimeRequestTimeout`.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
/// Longest response: a list of thousands of containers with their labels. The kubelet accepts as much.
const RESPONSE_MAX: usize = 16 << 20;
/// Scheme of endpoints. CRI has others only on Windows.
const SCHEME: &str = "unix://";

/// Socket of a runtime that serves CRI, written `unix:///run/containerd/containerd.sock`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Endpoint(PathBuf);

/// Invalid endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("endpoint: {0:?} is not a socket address: use a value such as unix:///run/containerd/containerd.sock")]
pub struct EndpointError(String);

impl TryFrom<String> for Endpoint {
    type Error = EndpointError;

    fn try_from(text: String) -> Result<Self, EndpointError> {
        match text.strip_prefix(SCHEME).map(PathBuf::from).filter(|path| path.is_absolute()) {
            Some(path) => Ok(Self(path)),
            None => Err(EndpointError(text)),
        }
    }
}

impl From<Endpoint> for String {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.to_string()
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{SCHEME}{}", self.0.display())
    }
}

/// Client of a runtime. It connects on the first request, and again after the runtime was down.
#[derive(Clone, Debug)]
pub(super) struct CriClient {
    pub(super) endpoint: Endpoint,
    channel: Channel,
}

impl CriClient {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        let path = endpoint.0.clone();
        let connect = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        });
        // HTTP requires an address, which has no meaning for a socket.
        let channel = Channel::builder(Uri::from_static("http://localhost")).connect_with_connector_lazy(connect);
        Self { endpoint, channel }
    }

    /// Client of the runtime service.
    pub(super) fn runtime(&self) -> RuntimeServiceClient<Channel> {
        RuntimeServiceClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_MAX)
    }

    /// Client of the image service.
    pub(super) fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_MAX)
    }
}

/// Returns the response to a request, or `DEADLINE_EXCEEDED` after `limit`.
pub(super) async fn call_with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {limit:?}"))),
    }
}

/// Returns the runtime's error message and the connection's, if any.
pub(super) fn error_text(status: &Status) -> String {
    let root = std::iter::successors(status.source(), |cause| (*cause).source()).last();
    root.map_or_else(|| status.message().to_owned(), |cause| format!("{}: {cause}", status.message()))
}

/// Converts a gRPC error.
pub(super) fn to_runtime_error(attempt: impl Into<String>, status: &Status) -> RuntimeError {
    let kind = match status.code() {
        Code::DeadlineExceeded => io::ErrorKind::TimedOut,
        Code::NotFound => io::ErrorKind::NotFound,
        Code::Unavailable => io::ErrorKind::ConnectionRefused,
        _ => io::ErrorKind::Other,
    };
    RuntimeError::System { attempt: attempt.into(), cause: io::Error::new(kind, error_text(status)) }
}

/// Treats `NOT_FOUND` as success.
pub(super) fn ignore_not_found(result: Result<(), Status>) -> Result<(), Status> {
    result.or_else(|status| if status.code() == Code::NotFound { Ok(()) } else { Err(status) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sockets_are_endpoints() {
        let check = |text: &str, is_valid: bool| {
            let parsed = Endpoint::try_from(text.to_owned());
            assert_eq!(parsed.is_ok(), is_valid, "{text}");
            if let Ok(endpoint) = parsed {
                assert_eq!(endpoint.to_string(), text);
            }
        };
        check("unix:///run/containerd/containerd.sock", true);
        check("/run/containerd/containerd.sock", false);
        check("unix://run/containerd.sock", false);
        check("tcp://127.0.0.1:1", false);
    }

    #[tokio::test]
    async fn a_missing_socket_is_named_in_the_error() {
        let client = CriClient::new(Endpoint("/nonexistent/runtime.sock".into()));
        let response =
            call_with_timeout(REQUEST_TIMEOUT, client.runtime().version(crate::v1::VersionRequest::default())).await;
        let message = to_runtime_error("ask the runtime", &response.unwrap_err()).to_string();
        assert!(message.contains("No such file or directory"), "{message}");
    }
}
