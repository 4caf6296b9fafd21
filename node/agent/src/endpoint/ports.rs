//! Connections to ports of pods: `portForward` as in a kubelet, to their loopback interface, and `dial` for the API
//! server's proxies, to their address, which only the node is sure to reach.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use node_client::pod;
use runtime_contract::SandboxId;
use seam::socket::Stream;
use streams::{Negotiated, PORTS_MAX};

use super::EndpointContext;
use super::sessions::{ErrorReply, Parameters, log_failure, upgrade, upgraded_stream};
use crate::dial;

/// Timeout of a connection to a port.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Forwards a client's connections to ports of a pod.
pub(super) async fn forward(
    State(context): State<EndpointContext>,
    Path(path): Path<String>,
    Query(parameters): Query<Parameters>,
    request: Request,
) -> Response {
    start_forward(&context, &path, &parameters, request).unwrap_or_else(IntoResponse::into_response)
}

fn start_forward(
    context: &EndpointContext,
    path: &str,
    parameters: &Parameters,
    request: Request,
) -> Result<Response, ErrorReply> {
    let pod = context.find_pod(path)?.pod();
    let uid = pod::uid(&pod).to_owned();
    let name = pod::name(&pod).to_owned();
    let negotiated =
        Negotiated::for_port_forward(request.headers()).map_err(|why| (StatusCode::BAD_REQUEST, why.to_string()))?;
    let ports = if negotiated.requires_ports_in_request() { requested_ports(parameters)? } else { Vec::new() };
    let pods = Arc::clone(&context.pods);
    let (reply, upgraded) = upgrade(request, &negotiated);
    let session = async move {
        let sandbox = SandboxId(uid.as_str().into());
        let pods = &pods;
        let sandbox = &sandbox;
        let name = &name;
        let uid = &uid;
        let connect = |port| async move {
            let connected = pods.runtime().port_forward(sandbox, port).await;
            connected.map_err(|error| format!("error forwarding port {port} to pod {name}, uid {uid}: {error}"))
        };
        streams::serve_port_forward(upgraded_stream(upgraded).await?, &negotiated, &ports, connect).await
    };
    context.seam.spawn("port forward", log_failure(session));
    Ok(reply)
}

/// Ports in the query; each parameter holds one or several.
fn requested_ports(parameters: &Parameters) -> Result<Vec<u16>, ErrorReply> {
    let bad_request = |message: String| (StatusCode::BAD_REQUEST, message);
    let values = parameters.iter().filter(|(name, _)| name == "port").flat_map(|(_, value)| value.split(','));
    let port = |text: &str| match text.parse::<u16>() {
        Ok(0) => Err(bad_request(format!("port {text:?} must be > 0"))),
        Ok(port) => Ok(port),
        Err(error) => Err(bad_request(format!("unable to parse {text:?} as a port: {error}"))),
    };
    let ports = values.map(port).collect::<Result<Vec<_>, _>>()?;
    match ports.len() {
        0 => Err(bad_request("query parameter \"port\" is required".to_owned())),
        1..=PORTS_MAX => Ok(ports),
        _ => Err(bad_request(format!("at most {PORTS_MAX} ports can be forwarded over one WebSocket"))),
    }
}

/// Connects the API server to a port of a pod, or of the node if no pod is named, over TLS on request.
pub(super) async fn dial(
    State(context): State<EndpointContext>,
    Path(path): Path<String>,
    Query(parameters): Query<Parameters>,
    request: Request,
) -> Response {
    let tls = parameters.iter().any(|(name, value)| name == "tls" && value == "true");
    let target = match context.seam.timeout(CONNECT_MAX, connect(&context, &path, tls)).await {
        Ok(Ok(target)) => target,
        Ok(Err(error)) => return error.into_response(),
        Err(_) => return (StatusCode::GATEWAY_TIMEOUT, format!("dial {path}: i/o timeout")).into_response(),
    };
    let mut response = StatusCode::SWITCHING_PROTOCOLS.into_response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
    let upgraded = hyper::upgrade::on(request);
    context.seam.spawn(
        "dialled",
        log_failure(async move { seam::relay::copy_bidirectional(upgraded_stream(upgraded).await?, target).await }),
    );
    response
}

async fn connect(context: &EndpointContext, path: &str, tls: bool) -> Result<Stream, ErrorReply> {
    let failed = |why: String| (StatusCode::BAD_GATEWAY, why);
    let (pod, port) = path.rsplit_once('/').unwrap_or(("", path));
    let port = port.parse().map_err(|_| (StatusCode::BAD_REQUEST, format!("{port:?} is not a port")))?;
    let address = if pod.is_empty() { context.address } else { pod_address(context, pod).await? };
    let target = dial::target(None, address, port).map_err(failed)?;
    let stream = dial::tcp(&target).await.map_err(failed)?;
    if tls {
        return Ok(Box::new(dial::tls(&target, stream).await.map_err(failed)?));
    }
    Ok(Box::new(stream))
}

/// The first address of a pod.
async fn pod_address(context: &EndpointContext, path: &str) -> Result<Option<IpAddr>, ErrorReply> {
    let pod = context.find_pod(path)?.pod();
    let sandboxes = context.pods.runtime().list_pod_sandboxes().await;
    let sandboxes = sandboxes.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let sandbox_of_pod = sandboxes.into_iter().find(|sandbox| *sandbox.config.id.0 == *pod::uid(&pod));
    Ok(sandbox_of_pod.and_then(|sandbox| sandbox.config.addresses.first().copied()))
}
