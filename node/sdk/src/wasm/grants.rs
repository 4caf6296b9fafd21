//! `wasm grants`: prints the annotations for what the Wasm containers of a pod used or were denied.

mod annotations;

use api::json::{items, text};
use api::wasm_grants::{CONFIG_PREFIX, config_map_names};
use api_client::empty_request;
use cli::arguments::ShowGrants;
use cli::{Client, CommandError, output};
use futures::AsyncReadExt;
use http::Method;
use serde_json::Value;
use std_ext::CollectBTree;
use wasm::{AccessKind, AccessRecord, AccessReport};

use annotations::{ConfigMapKeys, ContainerGrants};

/// Lists of containers in a pod's spec, and of their statuses.
const CONTAINER_LISTS: [(&str, &str); 3] = [
    ("initContainers", "initContainerStatuses"),
    ("containers", "containerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];

const NO_RECORD: &str = "it ended without any access, or was killed";

/// Runs the command.
pub(super) async fn run(client: &Client, options: &ShowGrants) -> Result<(), CommandError> {
    let name = pod_name(&options.pod)?;
    let path = format!("/api/v1/namespaces/{}/pods/{name}", client.namespace);
    let pod = client.json(empty_request(Method::GET, &path, "application/json")?).await?;

    let mut lines = Vec::new();
    for (containers, statuses) in CONTAINER_LISTS {
        for container in items(&pod["spec"][containers], "") {
            let name = text(container, "/name");
            if !has_run(&pod["status"][statuses], name) {
                lines.push(format!("# Container {name} has not started."));
                continue;
            }
            match fetch_report(client, &path, name).await? {
                AccessReport::NotWasm => {}
                AccessReport::Missing => lines.push(format!("# Container {name} has no record: {NO_RECORD}.")),
                AccessReport::Record(record) => {
                    let annotations = &pod["metadata"]["annotations"];
                    let config = annotations[format!("{CONFIG_PREFIX}{name}")].as_str().unwrap_or_default();
                    let config_maps = &fetch_config_maps(client, config, &record).await;
                    lines.extend(ContainerGrants { container, annotations, config_maps, record: &record }.lines());
                }
            }
        }
    }

    if lines.is_empty() {
        return Err(CommandError::Usage(format!("pod {name} has no Wasm container")));
    }
    let has_annotations = lines.iter().any(|line| !line.starts_with('#'));
    output::line(if has_annotations { "annotations:" } else { "annotations: {}" })?;
    Ok(lines.iter().try_for_each(|line| output::line(&format!("  {line}")))?)
}

fn pod_name(argument: &str) -> Result<&str, CommandError> {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    match argument.split_once('/').unwrap_or(("pod", argument)) {
        ("pod" | "pods" | "po", name) if is_name(name) => Ok(name),
        _ => Err(CommandError::Usage(format!("{argument:?} is not a pod: use NAME or pod/NAME"))),
    }
}

fn has_run(statuses: &Value, container: &str) -> bool {
    let Some(status) = items(statuses, "").iter().find(|status| status["name"] == container) else { return false };
    let states = [&status["state"]["running"], &status["state"]["terminated"], &status["lastState"]["terminated"]];
    states.into_iter().any(Value::is_object)
}

/// Reads what a container used or was denied.
pub async fn fetch_report(client: &Client, pod_path: &str, container: &str) -> Result<AccessReport, CommandError> {
    // The kubelet of another kind of node sends the log instead. One byte of it cannot pass for a report.
    let path = format!("{pod_path}/log?container={container}&wasmAccesses=true&limitBytes=1");
    let mut body = Vec::new();
    let mut stream = Box::pin(client.stream(empty_request(Method::GET, &path, "*/*")?).await?);
    stream.read_to_end(&mut body).await.map_err(|error| CommandError::Unreachable(error.to_string()))?;

    serde_json::from_slice(&body).map_err(|_| {
        let remedy = "the API server, the pod's node and this command must all support `wasm grants`";
        CommandError::Usage(format!("cannot read the accesses of container {container}: {remedy}"))
    })
}

/// Returns the ConfigMaps in an annotation, with their keys if those are needed and the user may read them.
async fn fetch_config_maps(client: &Client, annotation: &str, record: &AccessRecord) -> Vec<ConfigMapKeys> {
    let used = record.list(AccessKind::Config, true);
    let needs_keys = used.is_some_and(|used| !used.overflowed);

    let mut config_maps = Vec::new();
    for name in config_map_names(annotation) {
        let path = format!("/api/v1/namespaces/{}/configmaps/{name}", client.namespace);
        let object = match empty_request(Method::GET, &path, "application/json") {
            Ok(request) if needs_keys => client.json(request).await.ok(),
            Ok(_) | Err(_) => None,
        };
        let keys = object
            .map(|object| object["data"].as_object().into_iter().flatten().map(|(key, _)| key.clone()).collect_btree());
        config_maps.push(ConfigMapKeys { name: name.to_owned(), keys });
    }
    config_maps
}
