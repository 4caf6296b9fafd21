//! Connections to other API servers, through the node of a ready pod of their Service.

use std::time::Duration;

use api::requester::{MASTERS, Requester};
use api::status::Status;
use axum::body::Body;
use bytes::Bytes;
use http::header::{ACCEPT, HOST};
use http::request::Parts;
use http::{Request, StatusCode};
use seam::socket::Stream;

use super::api_service::RemoteApi;
use crate::connect::{ForwardedRequest, forward as forward_request, refuse_redirect};
use crate::core::Core;
use crate::errors;
use crate::http_client::{self, HttpError};
use crate::node_client::{NodeClient, ProxyTarget};
use crate::request_body::RequestBody;
use crate::request_header;
use crate::response::Reply;
use crate::state::App;

/// User of requests that this server makes itself; as kube-apiserver.
const AGGREGATOR: &str = "system:kube-aggregator";
/// Longest wait for a document.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest document, in bytes.
const DOCUMENT_MAX: usize = 16 << 20;

/// Forwards a request in the name of its user.
pub(super) async fn forward(
    app: &App,
    api: &RemoteApi,
    requester: &Requester,
    parts: &Parts,
    body: RequestBody,
) -> Result<Reply, Status> {
    let stream = connect(&app.core, &app.node_client, api).await?;
    let mut parts = parts.clone();
    request_header::set_identity(&mut parts.headers, requester);
    let path = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
    let request = ForwardedRequest { parts: &parts, path, host: &api.service.host(), prefix: "" };
    forward_request(&app.core.seam, stream, request, body).await.and_then(refuse_redirect)
}

/// Fetches a document.
///
/// # Errors
/// The text for the APIService's condition, if the server does not respond with the document.
pub(super) async fn fetch(core: &Core, nodes: &NodeClient, api: &RemoteApi, path: &str) -> Result<Bytes, String> {
    let fetch = async {
        let stream = connect(core, nodes, api).await.map_err(|status| status.message)?;
        let failed = |error: HttpError| error.to_string();
        let request = Request::get(path).header(ACCEPT, "application/json").header(HOST, api.service.host());
        let mut request = request.body(Body::empty()).map_err(|error| failed(error.into()))?;
        request_header::set_identity(request.headers_mut(), &Requester::new(AGGREGATOR, &[MASTERS]));

        let response = http_client::send(&core.seam, "aggregated API", stream, request).await.map_err(failed)?;
        if response.status() != StatusCode::OK {
            return Err(format!("bad status: {}", response.status().as_u16()));
        }
        http_client::read_body(response.into_body(), DOCUMENT_MAX).await.map_err(failed)
    };

    // Boxed, so that the futures of the callers stay small.
    let fetched = core.seam.timeout(FETCH_TIMEOUT, Box::pin(fetch)).await;
    fetched.unwrap_or_else(|elapsed| Err(elapsed.to_string()))
}

async fn connect(core: &Core, nodes: &NodeClient, api: &RemoteApi) -> Result<Stream, Status> {
    let tls = api.tls.as_ref().map_err(|error| errors::service_unavailable(error.to_string()))?;
    let view = core.store.view();
    let service = &api.service;
    let target = ProxyTarget::of_service_port(&view, &service.namespace, &service.name, service.port, &core.seam)?;
    let stream = nodes.connect(&view, &target).await?;
    http_client::start_tls(stream, tls, &service.host()).await.map_err(|error| errors::unreachable_service(&error))
}
