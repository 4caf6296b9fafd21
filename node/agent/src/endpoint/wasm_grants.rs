//! The grants with which a Wasm container runs, for the dashboard. Like the record of its accesses, this is an option of
//! the log's path. It has only values that annotations of the pod have or had.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use runtime_contract::{
    AccessKind, ContainerDetails, ContainerState, Grants, Reuse, Runtime, RuntimeError, SandboxKind, WasmConfig,
};
use serde_json::{Map, Value, json};

use crate::spec::{EXPLICIT_KINDS, annotated_config};

/// Responds with the grants of a container, or with `null` if it is no running Wasm container.
pub(super) async fn respond(runtime: &dyn Runtime, pod: &Pod, name: &str) -> Response {
    match report(runtime, pod, name).await {
        Ok(report) => Json(report).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn report(runtime: &dyn Runtime, pod: &Pod, name: &str) -> Result<Value, RuntimeError> {
    let running = runtime.inspect_containers().await?.into_iter().find(|ContainerDetails { container, .. }| {
        *container.sandbox.0 == *pod::uid(pod)
            && container.name == name
            && container.kind == SandboxKind::Wasm
            && matches!(container.state, ContainerState::Running { .. })
    });
    let Some(ContainerDetails { container, config, .. }) = running else { return Ok(Value::Null) };

    // Restrictions take something away only from a Spin application, whose artifact has grants of its own.
    let restricted = Grants { explicit: EXPLICIT_KINDS.to_vec(), ..config.wasm.grants.clone() };
    let next = annotated_config(pod, name);
    Ok(json!({
        "running": by_annotation(&config.wasm),
        "hasArtifactGrants": runtime.exceeds_grants(&container.id, &restricted),
        "next": next.as_ref().ok().map(by_annotation),
        "invalid": next.as_ref().err().map(ToString::to_string),
    }))
}

/// Lists the grants and the settings that differ from their defaults, by the short names of their annotations.
fn by_annotation(config: &WasmConfig) -> Map<String, Value> {
    let grants = &config.grants;
    let sockets = if grants.sockets { vec!["true".to_owned()] } else { grants.peers.clone() };
    let lists = [
        ("outgoing-hosts", &grants.outgoing_hosts, Some(AccessKind::Host)),
        ("sockets", &sockets, Some(AccessKind::Socket)),
        ("key-value", &grants.key_value_stores, Some(AccessKind::KeyValue)),
        ("databases", &grants.databases, Some(AccessKind::Database)),
        ("ai-models", &grants.ai_models, Some(AccessKind::Model)),
        ("blobs", &grants.blob_containers, None),
        ("publish", &grants.publish, None),
        ("subscriptions", &grants.subscriptions, None),
    ];
    let instances = match config.reuse {
        Reuse::PerRequest => None,
        Reuse::PerConnection => Some("per-connection".to_owned()),
        Reuse::Requests(count) => Some(format!("reuse={count}")),
    };
    let settings = [
        ("instances", instances),
        ("concurrency", config.concurrency.map(|most| most.to_string())),
        ("request-timeout-ms", config.request_timeout_ms.map(|timeout| timeout.to_string())),
        ("finish-requests", config.finish_requests.map(|finishes| finishes.to_string())),
    ];

    let mut all = Map::new();
    for (name, items, kind) in lists {
        // An empty list restricts a Spin application.
        if !items.is_empty() || kind.is_some_and(|kind| grants.explicit.contains(&kind)) {
            all.insert(name.to_owned(), json!(items));
        }
    }
    all.extend(settings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), json!([value?])))));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_annotation_that_the_configuration_holds_is_reported() {
        // These name other objects or volumes.
        let others = ["config", "secrets", "runtime-config", "imports"];
        for name in api::wasm_annotations::PER_CONTAINER.into_iter().filter(|name| !others.contains(name)) {
            let value = match name {
                "instances" => "reuse=7",
                "finish-requests" | "sockets" => "true",
                _ => "7",
            };
            // Pods of release 0.3.0 can have annotations without effect.
            let mut annotations = json!({"wasm.bireme.dev/sockets": "true", "wasm.bireme.dev/keyvalue.c": "default"});
            annotations[format!("wasm.bireme.dev/{name}.c")] = value.into();
            let pod = json!({"metadata": {"annotations": annotations}});
            let config = annotated_config(&serde_json::from_value(pod).unwrap(), "c").unwrap();
            assert_eq!(Value::from(by_annotation(&config)), json!({name: [value]}));
        }
    }
}
