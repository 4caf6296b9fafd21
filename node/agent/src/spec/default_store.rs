//! The workload of a pod, and the name and the quota of its default store. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::pod_conditions::default_store_owner;
use node_client::{pod, quantity};
use runtime_contract::default_store::{DEFAULT_QUOTA, MAX_NAME};
use sha2::{Digest, Sha256};
use std_ext::CollectBTree;

use super::ConfigError;
use crate::dense;

/// Annotation with the name of a store that several workloads of a namespace share.
const STORE_NAME: &str = "wasm.bireme.dev/store-name";

/// Annotation with the quota of the store, as a quantity.
const STORE_QUOTA: &str = "wasm.bireme.dev/store-quota";

/// Smallest quota in bytes. An empty store takes some space.
const MIN_QUOTA: u64 = 1 << 20;

/// Maximum distance between the scheduled time of a CronJob's Job and the creation of its pod, in minutes: one year.
const MAX_JOB_AGE: u64 = 365 * 24 * 60;

/// Number of digits of the hash that replaces the end of a long name.
const HASH_DIGITS: usize = 32;

/// Returns `KIND.NAME` of the pod's workload. It is the same across rollouts, and after the workload is created again.
/// For the controllers of [`workload_of_revision`] it names one revision.
pub(crate) fn workload(pod: &Pod) -> String {
    directory_name(owner(pod))
}

/// Returns `KIND.NAME` of the pod's owner when it first used the store, so that an orphaned or adopted pod keeps its data.
///
/// A node may not read ReplicaSets and Jobs, so their owners are inferred from their names.
pub(crate) fn owner(pod: &Pod) -> String {
    if let Some(recorded) = default_store_owner(pod) {
        return recorded.to_owned();
    }

    let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let (kind, name) = match owner.map(|owner| (owner.kind.as_str(), owner.name.as_str())) {
        None | Some(("Node", _)) => ("Pod", pod::name(pod)),
        Some(("ReplicaSet", set)) => deployment(pod, set).map_or(("ReplicaSet", set), |name| ("Deployment", name)),
        Some(("Job", job)) => cron_job(pod, job).map_or(("Job", job), |name| ("CronJob", name)),
        Some(other) => other,
    };
    format!("{}.{name}", kind.to_ascii_lowercase())
}

/// Returns the store that all revisions share, if the pod's owner is one revision of a workload of Argo Rollouts or a
/// similar controller, of Knative, or of OpenShift.
pub(crate) fn workload_of_revision(pod: &Pod) -> Option<String> {
    let labels = pod.metadata.labels.as_ref().filter(|_| pod::annotation(pod, STORE_NAME).is_none())?;
    let workload = match owner(pod).split_once('.')? {
        ("replicaset", set) => {
            let (name, hash) = set.rsplit_once('-')?;
            labels.iter().find(|(label, value)| label.ends_with("-hash") && *value == hash)?;
            format!("rollout.{name}")
        }
        ("deployment", _) => format!("knative.{}", labels.get("serving.knative.dev/configuration")?),
        ("replicationcontroller", _) => format!("deploymentconfig.{}", labels.get("deploymentconfig")?),
        _ => return None,
    };
    Some(directory_name(workload))
}

/// Shortens a name, and removes unusual characters, in a way that keeps different names apart.
fn directory_name(full: String) -> String {
    let is_plain = |c: &char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.');
    let plain: String = full.chars().filter(is_plain).take(MAX_NAME - HASH_DIGITS - 1).collect();
    if plain == full { full } else { format!("{plain}-{}", &hex::encode(Sha256::digest(&full))[..HASH_DIGITS]) }
}

/// The ReplicaSets of a Deployment end in the hash of their template.
fn deployment<'a>(pod: &Pod, replica_set: &'a str) -> Option<&'a str> {
    let hash = pod.metadata.labels.as_ref()?.get("pod-template-hash")?;
    replica_set.strip_suffix(hash.as_str())?.strip_suffix('-')
}

/// The Jobs of a CronJob end in their scheduled time, in minutes since 1970.
fn cron_job<'a>(pod: &Pod, job: &'a str) -> Option<&'a str> {
    let (name, minutes) = job.rsplit_once('-')?;
    let created = pod.metadata.creation_timestamp.as_ref()?.0.as_second() / 60;
    (created.abs_diff(minutes.parse().ok()?) <= MAX_JOB_AGE).then_some(name)
}

/// Returns the name of the pod's store.
///
/// # Errors
/// If the annotation is invalid.
pub(crate) fn name(pod: &Pod) -> Result<String, ConfigError> {
    let Some(name) = pod::annotation(pod, STORE_NAME).map(str::trim) else { return Ok(workload(pod)) };
    if !(1..=63).contains(&name.len()) || !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
        let why = "expected 1 to 63 lowercase letters, digits and hyphens".to_owned();
        return Err(ConfigError::Annotation { name: STORE_NAME.to_owned(), why });
    }
    Ok(format!("shared.{name}"))
}

/// Returns the quota of the pod's store in bytes.
///
/// # Errors
/// If the annotation is invalid.
pub(crate) fn quota(pod: &Pod) -> Result<u64, ConfigError> {
    let Some(text) = pod::annotation(pod, STORE_QUOTA) else { return Ok(DEFAULT_QUOTA) };
    quantity::units(&Quantity(text.trim().to_owned())).filter(|bytes| *bytes >= MIN_QUOTA).ok_or_else(|| {
        let why = "expected a quantity of at least 1Mi, such as 500Mi".to_owned();
        ConfigError::Annotation { name: STORE_QUOTA.to_owned(), why }
    })
}

/// Returns the mount paths of a container's volumes that outlive its pod, each with a name that tells the volumes of
/// replicas apart. A dense pod has none, because its worker cannot give files other permissions than its neighbors'.
pub(crate) fn durable_volumes(pod: &Pod, container: &Container) -> BTreeMap<String, String> {
    let Some(spec) = pod.spec.as_ref().filter(|spec| !dense::is_dense(spec)) else { return BTreeMap::new() };
    let name_of = |volume: &Volume| match volume {
        Volume { persistent_volume_claim: Some(source), .. } => Some(format!("pvc/{}", source.claim_name)),
        Volume { host_path: Some(_), .. } if owner(pod).starts_with("daemonset.") => {
            Some(format!("node/{}", spec.node_name.as_deref()?))
        }
        // Any other pod that moves to another node must miss its file.
        Volume { host_path: Some(_), .. } | Volume { nfs: Some(_), .. } => Some("host".to_owned()),
        _ => None,
    };

    let named = |mount: &VolumeMount| {
        let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
        Some((mount.mount_path.clone(), name_of(volume)?))
    };
    container.volume_mounts.iter().flatten().filter_map(named).collect_btree()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod_with(field: &str, value: Value) -> Pod {
        let mut metadata = json!({
            "name": "p", "creationTimestamp": "2026-11-23T12:00:00Z", "labels": {"pod-template-hash": "5d4f"},
        });
        metadata[field] = value;
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    fn workload_of(kind: &str, name: &str) -> String {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": "u", "controller": true});
        workload(&pod_with("ownerReferences", json!([owner])))
    }

    #[test]
    fn the_workload_does_not_depend_on_the_revision_or_the_run() {
        assert_eq!(workload_of("ReplicaSet", "web-5d4f"), "deployment.web");
        assert_eq!(workload_of("ReplicaSet", "web-1"), "replicaset.web-1");
        assert_eq!(workload_of("StatefulSet", "web"), "statefulset.web");
        assert_eq!(workload_of("Job", "report-29923920"), "cronjob.report");
        assert_eq!(workload_of("Job", "report-20261123"), "job.report-20261123");
        assert_eq!(workload(&pod_with("ownerReferences", json!([]))), "pod.p");
    }

    #[test]
    fn revisions_of_other_controllers_have_one_workload() {
        for (kind, name, label, value, expected) in [
            ("ReplicaSet", "web-6c7b9", "rollouts-pod-template-hash", "6c7b9", Some("rollout.web")),
            (
                "ReplicaSet",
                "web-00001-deployment-5d4f",
                "serving.knative.dev/configuration",
                "web",
                Some("knative.web"),
            ),
            ("ReplicationController", "web-2", "deploymentconfig", "web", Some("deploymentconfig.web")),
            ("ReplicaSet", "web-blue", "color", "blue", None),
            ("ReplicaSet", "web-5d4f", "app", "web", None),
        ] {
            let owner = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": "u", "controller": true});
            let mut pod = pod_with("ownerReferences", json!([owner]));
            pod.metadata.labels.as_mut().unwrap().insert(label.to_owned(), value.to_owned());
            assert_eq!(workload_of_revision(&pod).as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn an_empty_dir_is_not_durable() {
        let volumes =
            json!([{"name": "a", "emptyDir": {}}, {"name": "b", "persistentVolumeClaim": {"claimName": "data"}}]);
        let mounts = ["a", "b"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        let container = serde_json::from_value(json!({"name": "c", "volumeMounts": mounts})).unwrap();
        let pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": volumes}})).unwrap();

        assert_eq!(durable_volumes(&pod, &container), [("/b".to_owned(), "pvc/data".to_owned())].into());
    }

    #[test]
    fn an_orphaned_pod_keeps_its_store() {
        let condition = json!({"type": "bireme.dev/UsesDefaultStore", "status": "True", "message": "statefulset.web"});
        let pod = json!({"metadata": {"name": "web-0"}, "status": {"conditions": [condition]}});
        assert_eq!(workload(&serde_json::from_value(pod).unwrap()), "statefulset.web");
    }

    #[test]
    fn long_and_unusual_names_stay_distinct() {
        let long = |end: &str| workload_of("DaemonSet", &("a".repeat(250) + end));
        assert_ne!(long("x"), long("y"));
        assert_eq!(long("x").len(), MAX_NAME);
        assert_ne!(workload_of("Custom", "a/b"), workload_of("Custom", "a:b"));
    }

    #[test]
    fn annotations_set_the_name_and_the_quota() {
        let pod = pod_with("annotations", json!({STORE_NAME: "cart", STORE_QUOTA: "5Mi"}));
        assert_eq!((name(&pod), quota(&pod)), (Ok("shared.cart".to_owned()), Ok(5 << 20)));

        let pod = pod_with("annotations", json!({STORE_NAME: "../cart", STORE_QUOTA: "5"}));
        assert!(name(&pod).is_err() && quota(&pod).is_err());
    }
}
