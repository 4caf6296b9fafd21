//! HTTP of Spin 1, in which requests and responses are records: `fermyon:spin/inbound-http` and `fermyon:spin/http`.

mod outbound;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use wasmtime::Store;

use crate::ComponentState;
use crate::body_buffer::BodyBuffer;
use bindings::fermyon::spin::http_types as wit;
pub use bindings::{HttpTrigger, HttpTriggerIndices};
pub(super) use outbound::OUTBOUND;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/spin-1",
        world: "http-trigger",
        imports: { default: async },
        exports: { default: async },
    });
}

/// The export that receives requests.
pub const INBOUND_HTTP: &str = "fermyon:spin/inbound-http";

/// The only methods that the interface has.
const METHODS: [(wit::Method, Method); 7] = [
    (wit::Method::Get, Method::GET),
    (wit::Method::Post, Method::POST),
    (wit::Method::Put, Method::PUT),
    (wit::Method::Delete, Method::DELETE),
    (wit::Method::Patch, Method::PATCH),
    (wit::Method::Head, Method::HEAD),
    (wit::Method::Options, Method::OPTIONS),
];

/// Passes a request to an instance.
pub fn handle<'a>(
    instance: &'a HttpTrigger,
    store: &'a mut Store<ComponentState>,
    request: Request<BodyBuffer>,
) -> BoxFuture<'a, wasmtime::Result<Response<Bytes>>> {
    Box::pin(async move {
        let (head, body) = request.into_parts();
        let Some((method, _)) = METHODS.into_iter().find(|(_, method)| *method == head.method) else {
            return Ok(Response::builder().status(StatusCode::METHOD_NOT_ALLOWED).body(Bytes::new())?);
        };
        let uri = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let request = wit::Request {
            method,
            uri,
            headers: pairs(&head.headers),
            params: Vec::new(),
            body: Some(body.into_vec()),
        };

        let answer = instance.fermyon_spin_inbound_http().call_handle_request(&mut *store, &request).await?;

        let mut body = BodyBuffer::new(store.data());
        body.push(&answer.body.unwrap_or_default())?;
        Ok(response(answer.status, answer.headers.unwrap_or_default(), body.freeze())?)
    })
}

/// Builds a guest's response. As in Spin, the last value of a header counts; only cookies are all kept.
pub(crate) fn response(status: u16, headers: Vec<(String, String)>, body: Bytes) -> http::Result<Response<Bytes>> {
    let mut response = Response::builder().status(status).body(body)?;
    for (name, value) in headers {
        let name = HeaderName::try_from(name)?;
        if name != SET_COOKIE {
            response.headers_mut().remove(&name);
        }
        response.headers_mut().try_append(name, value.try_into()?)?;
    }
    Ok(response)
}

/// Returns the names and values of headers.
pub(crate) fn pairs(headers: &HeaderMap) -> Vec<(String, String)> {
    headers
        .iter()
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        .collect()
}
