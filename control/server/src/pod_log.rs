//! Container logs, which are streamed from the pod's node.

use api::record::Record;
use api::status::Status;
use api::view::View;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value;

use crate::core::decode_record;
use crate::node_client::{NodeClient, error_text};
use crate::query::{self, Query};
use crate::response::Reply;

/// Query parameters that are forwarded to the node. `wasmAccesses` is for `bireme wasm grants`.
const FORWARDED_PARAMETERS: [&str; 7] =
    ["follow", "tailLines", "sinceSeconds", "sinceTime", "timestamps", "limitBytes", "wasmAccesses"];

/// Handles `pods/log`.
pub(crate) async fn stream_log(nodes: &NodeClient, view: &View, pod: &Record, query: &Query) -> Result<Reply, Status> {
    let namespace = pod.key.namespace();
    let name = pod.key.name();
    let object = decode_record(pod)?;
    let container = choose_container(&object, name, query.get("container"))?;
    let previous = query.flag("previous");
    let node = object["spec"]["nodeName"].as_str().unwrap_or_default();
    if node.is_empty() {
        // The pod is not scheduled, so its log is empty.
        let mut reply = Response::new(Body::empty());
        *reply.status_mut() = StatusCode::NO_CONTENT;
        return Ok(reply);
    }
    if !has_started(&object, &container, previous) {
        return Err(not_started(&object, name, &container, previous));
    }
    let mut parameters: Vec<String> = FORWARDED_PARAMETERS
        .iter()
        .filter_map(|name| query.get(name).map(|value| format!("{name}={}", query::escape(value))))
        .collect();
    if previous {
        parameters.push("previous=true".to_owned());
    }
    let path = format!("/containerLogs/{namespace}/{name}/{container}?{}", parameters.join("&"));
    let response = nodes.get(view, node, &path).await?;
    let code = response.status();
    if !code.is_success() {
        let message = error_text(response).await;
        return Err(match code.as_u16() {
            400 | 404 => Status::bad_request(message),
            _ => Status::internal(format!("node \"{node}\" returned: {message}")),
        });
    }
    let mut reply = Response::new(Body::new(response.into_body()));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    Ok(reply)
}

fn container_names<'a>(object: &'a Value, list: &str) -> Vec<&'a str> {
    let list = object["spec"][list].as_array().into_iter().flatten();
    list.filter_map(|container| container["name"].as_str()).collect()
}

/// Returns the requested container, or the pod's only one.
///
/// # Errors
/// 400 if the pod does not have it, or if none is requested and the pod has several.
pub(crate) fn choose_container(object: &Value, pod: &str, requested: Option<&str>) -> Result<String, Status> {
    let containers = container_names(object, "containers");
    let init_containers = container_names(object, "initContainers");
    let all_containers =
        || containers.iter().chain(&init_containers).copied().chain(container_names(object, "ephemeralContainers"));
    if let Some(requested) = requested {
        if all_containers().any(|name| name == requested) {
            return Ok(requested.to_owned());
        }
        return Err(Status::bad_request(format!("container {requested} is not valid for pod {pod}")));
    }
    if let [only] = containers.as_slice() {
        return Ok((*only).to_owned());
    }
    let mut message =
        format!("a container name must be specified for pod {pod}, choose one of: [{}]", containers.join(" "));
    if !init_containers.is_empty() {
        message.push_str(&format!(" or one of the init containers: [{}]", init_containers.join(" ")));
    }
    Err(Status::bad_request(message))
}

fn container_status<'a>(object: &'a Value, container: &str) -> Option<&'a Value> {
    ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"]
        .iter()
        .flat_map(|list| object["status"][list].as_array().into_iter().flatten())
        .find(|status| status["name"] == container)
}

/// Whether the container, or its previous run, has started.
fn has_started(object: &Value, container: &str, previous: bool) -> bool {
    let Some(status) = container_status(object, container) else { return false };
    let has_run = |state: &Value| state.get("running").is_some() || state.get("terminated").is_some();
    let has_previous_run = status["lastState"].get("terminated").is_some();
    if previous { has_previous_run } else { has_run(&status["state"]) || has_previous_run }
}

fn not_started(object: &Value, pod: &str, container: &str, previous: bool) -> Status {
    if previous {
        let message = format!("previous terminated container \"{container}\" in pod \"{pod}\" not found");
        return Status::bad_request(message);
    }
    let reason = container_status(object, container).and_then(|status| status["state"]["waiting"]["reason"].as_str());
    let reason = reason.unwrap_or("ContainerCreating");
    Status::bad_request(format!("container \"{container}\" in pod \"{pod}\" is waiting to start: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_must_be_named_when_there_are_several() {
        let pod = json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
        assert_eq!(
            choose_container(&pod, "web", None).unwrap_err().message,
            "a container name must be specified for pod web, choose one of: [a b]"
        );
        assert_eq!(choose_container(&pod, "web", Some("b")).unwrap(), "b");
        assert_eq!(
            choose_container(&pod, "web", Some("c")).unwrap_err().message,
            "container c is not valid for pod web"
        );
    }

    #[test]
    fn a_log_request_for_a_waiting_container_returns_the_reason() {
        let pod = json!({"spec": {"nodeName": "n", "containers": [{"name": "c"}]}, "status": {"containerStatuses": [
            {"name": "c", "state": {"waiting": {"reason": "ImagePullBackOff"}}}]}});
        assert!(!has_started(&pod, "c", false));
        assert_eq!(
            not_started(&pod, "p", "c", false).message,
            "container \"c\" in pod \"p\" is waiting to start: ImagePullBackOff"
        );
    }
}
