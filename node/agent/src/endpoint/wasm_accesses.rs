//! The record of what a Wasm container used or was denied. It is an option of the log's path, so that exactly those who
//! may read a pod's logs can read it.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use runtime_contract::{AccessReport, ContainerState, Runtime, RuntimeError, SandboxKind};

/// Query parameter of a log request that asks for the record instead.
pub(super) const PARAMETER: &str = "wasmAccesses";

/// Responds with an [`AccessReport`] of the container's latest run.
pub(super) async fn respond(runtime: &dyn Runtime, pod: &Pod, name: &str) -> Response {
    match report(runtime, pod, name).await {
        Ok(report) => Json(report).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn report(runtime: &dyn Runtime, pod: &Pod, name: &str) -> Result<AccessReport, RuntimeError> {
    let containers = runtime.list_containers().await?.into_iter();
    let runs = containers.filter(|container| *container.sandbox.0 == *pod::uid(pod) && container.name == name);
    let latest = runs.filter(|run| !matches!(run.state, ContainerState::Created)).max_by_key(|run| run.attempt);

    Ok(match latest {
        Some(run) if run.kind != SandboxKind::Wasm => AccessReport::NotWasm,
        Some(run) => runtime.wasm_accesses(&run.id).await?.map_or(AccessReport::Missing, AccessReport::Record),
        None => AccessReport::Missing,
    })
}
