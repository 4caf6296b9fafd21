//! Wasm containers whose grants are now enforced in full, users of the built-in registry, and the Docker engine's files.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use api::json::text;
use api::wasm_annotations::{MistakeKind, mistakes};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use node_client::pod;
use runtime_contract::{AccessKind, AccessRecord, AccessReport, Grants, NamedImage, Reference};
use serde_json::Value;
use std_ext::CollectBTree;

use super::{Cluster, Finding};
use crate::roles::settings::Settings;

/// The workloads that may have no pod at the moment, as kubectl names them, and their paths.
const WORKLOADS: [(&str, &str); 4] = [
    ("deployment", "/apis/apps/v1/deployments"),
    ("statefulset", "/apis/apps/v1/statefulsets"),
    ("daemonset", "/apis/apps/v1/daemonsets"),
    ("cronjob", "/apis/batch/v1/cronjobs"),
];
/// Spin's interfaces for PostgreSQL.
const POSTGRES: [&str; 2] = ["fermyon:spin/postgres", "spin:postgres"];

pub(super) async fn check(cluster: &Cluster<'_>) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (kind, path) in WORKLOADS {
        findings.extend(cluster.list::<Value>(path).await?.iter().flat_map(|object| annotations(kind, object)));
    }

    let mut pods: Vec<Pod> = cluster.list("/api/v1/pods").await?;
    pods.retain(|pod| !pod::has_ended(pod));
    let mut images = BTreeMap::new();
    for node in pods.iter().filter_map(node_name).collect_btree::<BTreeSet<_>>() {
        let listed: Option<Vec<NamedImage>> = read(cluster, &format!("/api/v1/nodes/{node}/proxy/images")).await;
        let unknown = || Finding::Note(format!("node {node} does not list its images, so they were not checked"));
        findings.extend(listed.is_none().then(unknown));
        images.insert(node, listed.unwrap_or_default());
    }

    for pod in &pods {
        findings.extend(annotations("pod", &serde_json::to_value(pod)?));
        findings.extend(node_name(pod).and_then(|node| postgres(pod, images.get(node)?)));
        findings.extend(sockets(cluster, pod).await);
    }
    if let Some(settings) = cluster.settings {
        findings.extend(registry(settings, &pods));
    }
    findings.extend(docker_files(&cluster.settings.map_or(cluster.data_dir, |it| &it.data_dir).join("node/docker")));
    Ok(findings)
}

/// Reads what only a node can answer. `None` if it does not.
async fn read<T: serde::de::DeserializeOwned>(cluster: &Cluster<'_>, path: &str) -> Option<T> {
    serde_json::from_value(cluster.client.get(path).await.ok()?).ok()
}

fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn describe(pod: &Pod) -> String {
    format!("pod {}/{}", pod::namespace(pod), pod.metadata.name.as_deref().unwrap_or_default())
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| pod::init_containers(spec).iter().chain(&spec.containers))
}

/// Finds the annotations for Wasm containers that are now refused.
fn annotations(kind: &str, object: &Value) -> Vec<Finding> {
    let name = format!("{kind} {}/{}", text(object, "/metadata/namespace"), text(object, "/metadata/name"));
    let findings = mistakes(object).into_iter().filter_map(|mistake| match mistake.kind {
        MistakeKind::Ineffective => {
            Some(Finding::Problem(format!("{name}: {mistake}; correct it, because this release refuses such objects")))
        }
        MistakeKind::NotInTemplate => Some(Finding::Note(format!(
            "{name}: {mistake}; correct it, because its next pods are refused unless a webhook adds that container"
        ))),
        MistakeKind::Harmless => None,
    });
    findings.collect()
}

/// Finds a container that can use Spin's interfaces for PostgreSQL.
fn postgres(pod: &Pod, images: &[NamedImage]) -> Option<Finding> {
    let is_postgres = |import: &String| POSTGRES.iter().any(|name| spin::names_import(name, import));
    let uses_postgres = |status: &&ContainerStatus| {
        let mut images = images.iter().map(|named| &named.image);
        images
            .any(|it| (it.id == status.image_id || it.reference == status.image) && it.imports.iter().any(is_postgres))
    };
    let status = pod.status.as_ref()?;
    let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let container = &statuses.find(uses_postgres)?.name;
    Some(Finding::Note(format!(
        "{}: container {container} imports Spin's interface for PostgreSQL, which now verifies every server that offers TLS: \
         if it uses one with a private CA, mount that as /etc/ssl/certs/ca-certificates.crt",
        describe(pod)
    )))
}

/// Finds the Spin applications that have used sockets which their `outgoing-hosts` does not allow.
async fn sockets(cluster: &Cluster<'_>, pod: &Pod) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Container { name, .. } in containers(pod) {
        let grants = agent::annotated_grants(pod, name);
        if !grants.explicit.contains(&AccessKind::Host) || grants.explicit.contains(&AccessKind::Socket) {
            continue;
        }

        let (namespace, pod_name) = (pod::namespace(pod), pod.metadata.name.as_deref().unwrap_or_default());
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod_name}/log?container={name}&wasmAccesses=true");
        let Some(AccessReport::Record(record)) = read(cluster, &path).await else { continue };
        let lost = lost_peers(grants, &record).join(",");
        if !lost.is_empty() {
            findings.push(Finding::Problem(format!(
                "{}: container {name} has sockets to {lost}, which its outgoing-hosts now denies: grant them, and \
                 name-lookup if it needs that, in the annotation {}{name}",
                describe(pod),
                AccessKind::Socket.annotation()
            )));
        }
    }
    findings
}

/// Returns the addresses that a container without the annotation `sockets` has reached, and can reach no longer.
fn lost_peers(mut grants: Grants, record: &AccessRecord) -> Vec<&str> {
    grants.allow_sockets_to_outgoing_hosts();
    let is_lost = |address: &&str| {
        // Every container may listen on its ports.
        let Some((host, _)) = address.rsplit_once(':').filter(|_| address.parse::<std::net::SocketAddr>().is_ok())
        else {
            return false;
        };
        !grants.sockets && !grants.peers.iter().any(|peer| peer == address || peer == host)
    };
    record
        .list(AccessKind::Socket, true)
        .into_iter()
        .flat_map(|list| &list.names)
        .map(String::as_str)
        .filter(is_lost)
        .collect()
}

/// Finds those who lose their access to the built-in registry.
fn registry(settings: &Settings, pods: &[Pod]) -> Vec<Finding> {
    let Some(registry) = &settings.registry else { return Vec::new() };
    if !registry.has_passwords() {
        let note = "the built-in registry now accepts pushes only from root and from the user who starts the cluster: set \
            registry.htpasswd if others push";
        return vec![Finding::Note(note.to_owned())];
    }

    let client = registry_client::Client::new(settings.registries.clone());
    let needs_secret = |image: &Reference| {
        registry.requires_login() && registry.has_name(image.registry()) && client.login_for(image).is_none()
    };
    let local = pods.iter().filter(|pod| node_name(pod) == Some(settings.node_name.as_str()));
    local.filter_map(|pod| missing_secret(pod, needs_secret)).collect()
}

fn missing_secret(pod: &Pod, needs_secret: impl Fn(&Reference) -> bool) -> Option<Finding> {
    let has_secrets = pod.spec.as_ref()?.image_pull_secrets.iter().flatten().next().is_some();
    if has_secrets || pod::namespace(pod) == api::docker_swarm::NAMESPACE {
        return None;
    }
    let image = containers(pod)
        .filter_map(|container| container.image.as_ref()?.parse::<Reference>().ok())
        .find(needs_secret)?;
    Some(Finding::Problem(format!(
        "{}: the passwords of the built-in registry now apply to its image {image}: add a login to imagePullSecrets",
        describe(pod)
    )))
}

/// Finds containers whose files will be moved out of the directory of the logs.
fn docker_files(engine: &Path) -> Option<Finding> {
    let logs = engine.join(docker::CONTAINER_LOGS);
    let is_mounted = logs.metadata().ok()?.dev() != engine.metadata().ok()?.dev();
    let has_containers = logs.read_dir().ok()?.flatten().any(|entry| entry.path().join("record.json").exists());
    has_containers.then(|| {
        if !is_mounted {
            let note = "the first start moves the files of Docker containers, where release 0.3.0 does not find them";
            return Finding::Note(note.to_owned());
        }
        Finding::Problem(format!(
            "{} is a file system of its own, out of which the files of Docker containers cannot be moved: remove the \
             containers, or put all of {} on that file system",
            logs.display(),
            engine.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(annotations: &Value, spec: &Value) -> Pod {
        let mut pod = json!({"metadata": {"namespace": "n", "name": "p", "annotations": annotations}, "spec": spec});
        pod["spec"]["containers"] = json!([{"name": "app", "image": "localhost:5000/app:1"}]);
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn only_annotations_that_are_refused_are_named() {
        let findings = |key: &str| {
            let pod = serde_json::to_value(pod(&json!({key: ""}), &json!({}))).unwrap();
            let deployment = json!({"metadata": {"namespace": "n", "name": "d"}, "spec": {"template": pod}});
            [annotations("pod", &pod), annotations("deployment", &deployment)].concat()
        };
        assert_eq!(findings("wasm.bireme.dev/sockets.app"), []);
        assert!(matches!(
            &findings("wasm.bireme.dev/sockets.web")[..],
            [Finding::Problem(pod), Finding::Note(template)] if pod.starts_with("pod n/p: ") && template.contains("n/d")
        ));
    }

    #[test]
    fn only_sockets_beyond_the_outgoing_hosts_are_lost() {
        let mut record = AccessRecord::default();
        for name in ["10.0.0.1:53", "10.0.0.2:80", "10.0.0.2:81", "listen:80"] {
            record.insert(AccessKind::Socket, name, true);
        }
        let lost = |hosts: &str| {
            let pod = pod(&json!({"wasm.bireme.dev/outgoing-hosts.app": hosts}), &json!({}));
            lost_peers(agent::annotated_grants(&pod, "app"), &record).join(",")
        };
        assert_eq!([lost("a.test,10.0.0.1,10.0.0.2:80"), lost("*")], ["10.0.0.2:81", ""]);
    }

    #[test]
    fn the_move_of_docker_containers_is_announced() {
        let engine = tempfile::tempdir().unwrap();
        let container = engine.path().join(docker::CONTAINER_LOGS).join("a");
        std::fs::create_dir_all(&container).unwrap();
        assert_eq!(docker_files(engine.path()), None);
        std::fs::write(container.join("record.json"), "").unwrap();
        assert!(matches!(docker_files(engine.path()), Some(Finding::Note(_))));
    }

    #[test]
    fn a_pod_without_a_pull_secret_is_named() {
        let is_named =
            |spec: Value, host: &str| missing_secret(&pod(&json!({}), &spec), |it| it.registry() == host).is_some();
        assert!(is_named(json!({}), "localhost:5000"));
        assert!(!is_named(json!({}), "localhost:5001"));
        assert!(!is_named(json!({"imagePullSecrets": [{"name": "login"}]}), "localhost:5000"));
    }
}
