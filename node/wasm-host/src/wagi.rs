//! WAGI, which is CGI for Wasm: a command gets a request in its environment and standard input, and prints the response.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response, Uri};
use parking_lot::{Mutex, MutexGuard};
use spin::wagi::{Arguments, ResponseHead};
use tokio::io::AsyncWrite;
use wasmtime_wasi::WasiCtxBuilder;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::pipe::MemoryInputPipe;
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use crate::ComponentState;
use crate::body_buffer::BodyBuffer;
use crate::interfaces::spin_http;

/// Maximum size of one write to standard output, in bytes.
const MAX_WRITE: usize = 64 << 10;

/// The standard output of a command that handles a request.
#[derive(Clone)]
pub struct WagiOutput(Arc<Mutex<BodyBuffer>>);

/// Gives a request to an instance that has not run yet. The request must have the `spin-` headers of its route, and can
/// have [`Arguments`] as an extension.
pub fn prepare(state: &mut ComponentState, request: Request<BodyBuffer>) -> WagiOutput {
    let (mut head, mut body) = request.into_parts();
    let mut variables = variables(&head, body.as_ref().len());
    let environment = Arc::make_mut(&mut state.environment);
    // A client cannot replace a variable of the manifest.
    variables.extend(std::mem::take(&mut environment.variables));
    environment.variables.extend(variables);

    let arguments = head.extensions.remove::<Arguments>().unwrap_or_default();
    let output = WagiOutput(Arc::new(Mutex::new(BodyBuffer::new(state))));
    let mut context = WasiCtxBuilder::new();
    context.args(&arguments.expand(head.uri.path(), head.uri.query().unwrap_or_default()));
    context.stdin(MemoryInputPipe::new(body.freeze())).stdout(output.clone()).stderr(state.host.output.stderr());
    std::mem::swap(state.wasi.cli(), context.build().cli());
    output
}

/// Returns the variables of RFC 3875, and those that Spin adds.
fn variables(head: &Parts, length: usize) -> BTreeMap<String, String> {
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let url: Uri = header("spin-full-url").parse().unwrap_or_default();
    let client =
        header("spin-client-addr").parse::<SocketAddr>().map(|address| address.ip().to_string()).unwrap_or_default();
    let path = header("spin-path-info");
    let default_port = if url.scheme_str() == Some("https") { 443 } else { 80 };

    let mut variables = BTreeMap::new();
    for (name, value) in spin_http::pairs(&head.headers) {
        let variable = match name.strip_prefix("spin-") {
            Some(parameter) if parameter.starts_with("path-match-") => format!("x-{parameter}"),
            // `HTTP_PROXY` would configure the guest's HTTP client, and an underscore would imitate another header.
            _ if ["authorization", "connection", "proxy"].contains(&name.as_str()) || name.contains('_') => continue,
            _ => format!("http-{name}"),
        };
        variables.insert(variable.to_ascii_uppercase().replace('-', "_"), value);
    }
    for (name, value) in [
        ("AUTH_TYPE", ""),
        ("CONTENT_LENGTH", &length.to_string()),
        ("CONTENT_TYPE", header("content-type")),
        ("GATEWAY_INTERFACE", "CGI/1.1"),
        ("PATH_INFO", path),
        ("PATH_TRANSLATED", &percent_encoding::percent_decode_str(path).decode_utf8_lossy()),
        ("QUERY_STRING", head.uri.query().unwrap_or_default()),
        ("REMOTE_ADDR", &client),
        ("REMOTE_HOST", &client),
        ("REMOTE_USER", ""),
        ("REQUEST_METHOD", head.method.as_str()),
        ("SCRIPT_NAME", header("spin-matched-route").trim_end_matches("/...")),
        ("SERVER_NAME", url.host().unwrap_or_default()),
        ("SERVER_PORT", &url.port_u16().unwrap_or(default_port).to_string()),
        ("SERVER_PROTOCOL", &format!("{:?}", head.version)),
        ("SERVER_SOFTWARE", "WAGI/1"),
        ("X_BASE_PATH", header("spin-base-path")),
        ("X_CLIENT_ADDR", header("spin-client-addr")),
        ("X_COMPONENT_ROUTE", header("spin-component-route")),
        ("X_FULL_URL", header("spin-full-url")),
        ("X_MATCHED_ROUTE", header("spin-matched-route")),
        ("X_RAW_COMPONENT_ROUTE", header("spin-raw-component-route")),
        ("X_RAW_PATH_INFO", path),
    ] {
        // In WASI preview 1, a zero byte from a decoded path would begin another variable.
        variables.insert(name.to_owned(), value.replace('\0', "%00"));
    }
    variables
}

impl WagiOutput {
    /// Returns the response that the command has printed.
    pub fn response(&self) -> wasmtime::Result<Response<Bytes>> {
        let output = self.buffer().freeze();
        let head = ResponseHead::parse(&output)?;
        Ok(spin_http::response(head.status, head.headers, output.slice(head.length..))?)
    }

    fn buffer(&self) -> MutexGuard<'_, BodyBuffer> {
        self.0.lock()
    }
}

impl IsTerminal for WagiOutput {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for WagiOutput {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }
}

#[async_trait::async_trait]
impl Pollable for WagiOutput {
    async fn ready(&mut self) {}
}

impl OutputStream for WagiOutput {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        // Most programs ignore errors of standard output, and their response would look complete.
        self.buffer().push(&bytes).map_err(|error| StreamError::Trap(error.into()))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(MAX_WRITE)
    }
}

impl AsyncWrite for WagiOutput {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.buffer().push(bytes).map(|()| bytes.len()).map_err(io::Error::other))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
