//! Sessions with the processes of containers: `exec` and `attach`, with the paths and parameters of a kubelet.

use std::io;
use std::sync::Arc;

use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use node_client::pod;
use runtime_contract::{ContainerId, ContainerState, StreamOptions};
use streams::{Negotiated, SessionKind};

use super::EndpointContext;
use crate::pod_handle::PodHandle;

/// Parameters of a request, in order.
pub(super) type Parameters = Vec<(String, String)>;

/// Status code and message of a refused request.
pub(super) type ErrorReply = (StatusCode, String);

/// Runs a command in a container.
pub(super) async fn exec(
    State(context): State<EndpointContext>,
    Path(path): Path<String>,
    Query(parameters): Query<Parameters>,
    request: Request,
) -> Response {
    start_session(context, &path, SessionKind::Exec, parameters, request)
        .await
        .unwrap_or_else(IntoResponse::into_response)
}

/// Attaches to the streams of a container.
pub(super) async fn attach(
    State(context): State<EndpointContext>,
    Path(path): Path<String>,
    Query(parameters): Query<Parameters>,
    request: Request,
) -> Response {
    start_session(context, &path, SessionKind::Attach, parameters, request)
        .await
        .unwrap_or_else(IntoResponse::into_response)
}

async fn start_session(
    context: EndpointContext,
    path: &str,
    act: SessionKind,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ErrorReply> {
    let options = stream_options(&parameters)?;
    let (pod, name) = path.rsplit_once('/').unwrap_or((path, ""));
    let handle = context.find_pod(pod)?;
    let id = running_container(&context, &handle, name).await?;
    let negotiated =
        Negotiated::for_session(request.headers()).map_err(|why| (StatusCode::BAD_REQUEST, why.to_string()))?;
    let command = parameters.into_iter().filter(|(name, _)| name == "command").map(|(_, word)| word);
    let (command, pods): (Vec<String>, _) = (command.collect(), Arc::clone(&context.pods));
    let (reply, upgraded) = upgrade(request, &negotiated);
    let session_task = async move {
        let pods = &pods;
        let id = &id;
        let command = &command;
        let begin = |options| async move {
            let session = match act {
                SessionKind::Exec => pods.runtime().exec(id, command, options).await,
                SessionKind::Attach => pods.runtime().attach(id, options).await,
            };
            session.map_err(|error| error.to_string())
        };
        streams::serve_session(upgraded_stream(upgraded).await?, &negotiated, options, act, begin).await
    };
    context.seam.spawn("session", log_failure(session_task));
    Ok(reply)
}

/// The requested streams, from the API server's parameters.
fn stream_options(parameters: &Parameters) -> Result<StreamOptions, ErrorReply> {
    let flag = |name: &str| parameters.iter().any(|(key, value)| key == name && matches!(value.as_str(), "1" | "true"));
    let options =
        StreamOptions { stdin: flag("input"), stdout: flag("output"), stderr: flag("error"), tty: flag("tty") };
    if options.stdin || options.stdout || (options.stderr && !options.tty) {
        return Ok(options);
    }
    Err((StatusCode::BAD_REQUEST, "you must specify at least 1 of stdin, stdout, stderr".to_owned()))
}

/// The running container of this name.
pub(super) async fn running_container(
    context: &EndpointContext,
    handle: &PodHandle,
    name: &str,
) -> Result<ContainerId, ErrorReply> {
    let failed = |message| (StatusCode::INTERNAL_SERVER_ERROR, message);
    let all = context.pods.runtime().list_containers().await.map_err(|error| failed(error.to_string()))?;
    let pod = handle.pod();
    let containers =
        all.into_iter().filter(|container| *container.sandbox.0 == *pod::uid(&pod) && container.name == name);
    let running = containers.filter(|container| matches!(container.state, ContainerState::Running { .. }));
    let latest = running.max_by_key(|container| container.attempt);
    latest.map(|container| container.id).ok_or_else(|| failed(format!("container not found (\"{name}\")")))
}

/// The response to an upgrade request, and the connection that it opens.
pub(super) fn upgrade(request: Request, agreed: &Negotiated) -> (Response, OnUpgrade) {
    let mut reply = StatusCode::SWITCHING_PROTOCOLS.into_response();
    *reply.headers_mut() = agreed.headers.clone();
    (reply, hyper::upgrade::on(request))
}

/// The upgraded connection, once the client has read the response.
pub(super) async fn upgraded_stream(upgraded: OnUpgrade) -> io::Result<TokioIo<hyper::upgrade::Upgraded>> {
    upgraded.await.map(TokioIo::new).map_err(io::Error::other)
}

/// Logs a broken connection. The client can no longer be told.
pub(super) async fn log_failure(session: impl Future<Output = io::Result<()>>) {
    if let Err(error) = session.await {
        tracing::debug!(%error, "a client's connection to a pod failed");
    }
}
