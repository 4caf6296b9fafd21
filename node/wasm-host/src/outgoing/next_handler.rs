//! The import `wasi:http/handler` of middleware: the next handler, which for an HTTP filter is its route's backend.

use futures::future::ready;
use http::{Request, Response};
use tokio::sync::{mpsc, oneshot};
use wasmtime::component::{Accessor, Linker, Resource};
use wasmtime_wasi_http::p3::bindings::http::client::HostWithStore;
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{Error, WasiBody, WasiHttp, WasiHttpView, p3};

use super::SendResult;
use crate::ComponentState;

const HANDLER: &str = "wasi:http/handler@0.3.0";

/// A call of the next handler.
pub struct NextCall {
    /// The request for it.
    pub request: Request<WasiBody>,
    /// Receives its response.
    pub response: oneshot::Sender<Response<WasiBody>>,
}

/// The next handler of one request.
#[derive(Clone, Debug)]
pub struct NextHandler(mpsc::Sender<NextCall>);

impl NextHandler {
    /// Returns a handler, and the receiver of its calls.
    #[must_use]
    pub fn new() -> (Self, mpsc::Receiver<NextCall>) {
        let (sender, calls) = mpsc::channel(1);
        (Self(sender), calls)
    }

    pub(super) async fn call(self, request: Request<WasiBody>) -> SendResult {
        let (sender, response) = oneshot::channel();
        self.0.send(NextCall { request, response: sender }).await.map_err(|_| Error::ConnectionTerminated)?;
        let response = response.await.map_err(|_| Error::ConnectionTerminated)?;
        Ok((response, Box::new(ready(Ok(())))))
    }
}

pub(crate) fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    linker.instance(HANDLER)?.func_wrap_concurrent("handle", |store: &Accessor<ComponentState>, (request,)| {
        Box::pin(async move { Ok((handle(store, request).await?,)) })
    })
}

/// Only wasmtime's client can convert a guest's request and response, so this calls it, and diverts its hook.
async fn handle(
    store: &Accessor<ComponentState>,
    request: Resource<p3::Request>,
) -> wasmtime::Result<Result<Resource<p3::Response>, ErrorCode>> {
    let divert = |is_diverted| store.with(|mut store| store.data_mut().outgoing.is_for_next = is_diverted);
    let http = store.with_getter::<WasiHttp>(ComponentState::http);

    // The client reaches its hook before it yields, so no other task of the guest sees the flag.
    divert(true);
    let result = <WasiHttp as HostWithStore<ComponentState>>::send(&http, request).await;
    divert(false);

    match result {
        Ok(response) => Ok(Ok(response)),
        Err(error) => error.downcast().map(Err),
    }
}
