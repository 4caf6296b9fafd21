//! Servers that take and return whole bodies: components for Spin 1, and commands for the WAGI executor.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use wasm_host::body_buffer::{BodyBuffer, BodyError, sanitize_headers};
use wasm_host::interfaces::spin_http::{self, HttpTrigger, HttpTriggerIndices, INBOUND_HTTP};
use wasm_host::{ComponentState, wagi};
use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Store, ensure};
use wasmtime_wasi::I32Exit;
use wasmtime_wasi::p2::bindings::{Command, CommandIndices};

use super::request::{RequestBody, ResponseBody, error_response, out_of_memory};
use super::spin_app::set_catch_all_route;

/// The handler that a linked component exports.
pub(super) enum BufferedExports {
    Spin1(HttpTriggerIndices),
    Wagi(CommandIndices),
}

/// An instance. It handles only one request: a command runs once, and a module for Spin 1 does not free its response.
pub(super) enum BufferedServer {
    Spin1(HttpTrigger),
    Wagi(Command),
}

impl BufferedExports {
    /// Returns `None` for a component that exports `wasi:http`.
    pub(super) fn find(linked: &InstancePre<ComponentState>) -> wasmtime::Result<Option<Self>> {
        let component = linked.component().component_type();
        let exports = |prefix: &str| component.exports(linked.engine()).any(|(name, _)| name.starts_with(prefix));

        Ok(if exports("wasi:http/") {
            None
        } else if exports(INBOUND_HTTP) {
            Some(Self::Spin1(HttpTriggerIndices::new(linked)?))
        } else {
            CommandIndices::new(linked).ok().map(Self::Wagi)
        })
    }

    pub(super) fn load(
        &self,
        store: &mut Store<ComponentState>,
        instance: &Instance,
    ) -> wasmtime::Result<BufferedServer> {
        Ok(match self {
            Self::Spin1(component) => BufferedServer::Spin1(component.load(store, instance)?),
            Self::Wagi(command) => BufferedServer::Wagi(command.load(store, instance)?),
        })
    }
}

impl BufferedServer {
    pub(super) async fn handle(
        &self,
        store: &mut Store<ComponentState>,
        mut request: Request<RequestBody>,
    ) -> wasmtime::Result<Response<ResponseBody>> {
        if !store.data().is_spin_component() {
            set_catch_all_route(&mut request)?;
        }
        let (head, body) = request.into_parts();
        let has_body = head.method != Method::HEAD;
        let reading = BodyBuffer::new(store.data()).read(body.boxed_unsync());
        let request = match reading.await {
            Ok(body) => Request::from_parts(head, body),
            Err(BodyError::TooLarge) => {
                return Ok(error_response(StatusCode::PAYLOAD_TOO_LARGE, "the request's body is too large"));
            }
            Err(BodyError::OutOfMemory) => return Ok(out_of_memory()),
            Err(BodyError::Read(_)) => {
                return Ok(error_response(StatusCode::BAD_REQUEST, "the request's body is incomplete"));
            }
        };

        let mut response = match self {
            Self::Spin1(instance) => spin_http::handle(instance, store, request).await?,
            Self::Wagi(command) => run_wagi(command, store, request).await?,
        };

        ensure!(!response.status().is_informational(), "the guest responded with the status {}", response.status());
        let length = has_body.then_some(response.body().len());
        sanitize_headers(response.headers_mut(), length);
        Ok(response.map(|body| Full::new(body).map_err(|never| match never {}).boxed_unsync()))
    }
}

async fn run_wagi(
    command: &Command,
    store: &mut Store<ComponentState>,
    request: Request<BodyBuffer>,
) -> wasmtime::Result<Response<Bytes>> {
    let output = wagi::prepare(store.data_mut(), request);
    match command.wasi_cli_run().call_run(store).await {
        Err(error) if !matches!(error.downcast_ref(), Some(I32Exit(0))) => Err(error),
        Ok(_) | Err(_) => output.response(),
    }
}
