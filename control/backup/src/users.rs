//! Finds the volumes that belong together: those of one pod or container, and those of one workload.

use std::collections::{BTreeMap, BTreeSet};

use api::meta::Timestamp;
use serde::Deserialize;
use std_ext::CollectBTree;
use volume_transfer::DockerVolume;

use super::cluster::Cluster;
use super::inventory::claim_name;

/// Label of a Docker volume with the name of its Compose project.
pub(crate) const COMPOSE_PROJECT: &str = "com.docker.compose.project";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct OwnerReference {
    kind: String,
    name: String,
    controller: bool,
}

/// The metadata of an object.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    namespace: String,
    pub(crate) uid: String,
    creation_timestamp: Option<String>,
    pub(crate) deletion_timestamp: Option<String>,
    owner_references: Vec<OwnerReference>,
}

impl Metadata {
    pub(crate) fn controller(&self) -> Option<&OwnerReference> {
        self.owner_references.iter().find(|owner| owner.controller)
    }
}

/// A pod, or an object with a template of pods.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Object {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    volumes: Vec<PodVolume>,
    template: Option<Box<Object>>,
    job_template: Option<Box<Object>>,
    volume_claim_templates: Vec<Object>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodVolume {
    persistent_volume_claim: Option<ClaimSource>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimSource {
    claim_name: String,
}

impl Object {
    fn claims(&self) -> Vec<&str> {
        let own =
            self.spec.volumes.iter().filter_map(|it| Some(it.persistent_volume_claim.as_ref()?.claim_name.as_str()));
        own.chain(self.spec.template.iter().chain(&self.spec.job_template).flat_map(|it| it.claims())).collect()
    }
}

/// A pod with its PVCs.
pub(super) struct PodClaims {
    pub(super) pod: String,
    pub(super) created: Option<Timestamp>,
    /// The names that the PVCs have in backups.
    pub(super) volumes: Vec<String>,
}

/// Lists the pods that have several PVCs.
pub(super) fn pods_with_several_claims(cluster: &Cluster) -> anyhow::Result<Vec<PodClaims>> {
    let convert = |pod: &Object| PodClaims {
        pod: pod.metadata.name.clone(),
        created: pod.metadata.creation_timestamp.as_ref().and_then(|time| time.parse().ok()),
        volumes: pod.claims().into_iter().map(|claim| claim_name(&pod.metadata.namespace, claim)).collect(),
    };
    Ok(cluster.list_as("/api/v1/pods")?.iter().map(convert).filter(|pod| pod.volumes.len() > 1).collect())
}

/// The kinds that use PVCs, with their API groups and resources. They count even while they have no pods.
const KINDS: [(&str, &str, &str); 5] = [
    ("Pod", "api/v1", "pods"),
    ("StatefulSet", "apis/apps/v1", "statefulsets"),
    ("Deployment", "apis/apps/v1", "deployments"),
    ("DaemonSet", "apis/apps/v1", "daemonsets"),
    ("CronJob", "apis/batch/v1", "cronjobs"),
];

/// The users of volumes, by the names that volumes have in backups.
#[derive(Debug, Default)]
pub(crate) struct Users {
    /// Pods and containers, such as `Pod shop/db-0`.
    direct: BTreeMap<String, BTreeSet<String>>,
    /// Their controllers and Compose projects.
    workloads: BTreeMap<String, BTreeSet<String>>,
}

impl Users {
    /// Adds the users in a namespace, or in all. `claims` has the names of the PVCs of interest, which need not exist.
    pub(crate) fn add_workloads(
        &mut self,
        cluster: &Cluster,
        namespace: Option<&str>,
        claims: &BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let scope = namespace.map(|name| format!("namespaces/{name}/")).unwrap_or_default();
        for (kind, group, resource) in KINDS {
            for object in cluster.list_as::<Object>(&format!("/{group}/{scope}{resource}"))? {
                self.add_object(kind, &object, claims);
            }
        }
        Ok(())
    }

    pub(super) fn add_object(&mut self, kind: &str, object: &Object, claims: &BTreeSet<String>) {
        let Metadata { namespace, name, .. } = &object.metadata;
        let user = |kind: &str, name: &str| format!("{kind} {namespace}/{name}");
        let workload = object.metadata.controller().map_or_else(|| user(kind, name), |it| user(&it.kind, &it.name));
        let mut add = |volume: String, pod: String| {
            self.direct.entry(volume.clone()).or_default().insert(pod);
            self.workloads.entry(volume).or_default().insert(workload.clone());
        };

        object.claims().into_iter().for_each(|claim| add(claim_name(namespace, claim), user(kind, name)));
        for template in &object.spec.volume_claim_templates {
            let prefix = claim_name(namespace, &format!("{}-{name}-", template.metadata.name));
            for ordinal in claims.range(prefix.clone()..).map_while(|claim| claim.strip_prefix(&prefix)) {
                if ordinal.parse::<u32>().is_ok() {
                    add(format!("{prefix}{ordinal}"), user("Pod", &format!("{name}-{ordinal}")));
                }
            }
        }
    }

    /// Adds the containers and the Compose project of a Docker volume.
    pub(crate) fn add_docker_volume(&mut self, node: &str, volume: &DockerVolume) {
        let name = format!("docker/{node}/{}", volume.name);
        let mut users: Vec<String> =
            volume.containers.iter().map(|id| format!("container {}", id.get(..12).unwrap_or(id))).collect();
        let project = volume.labels.get(COMPOSE_PROJECT).map(|project| format!("Compose project {node}/{project}"));
        // After `docker compose down`, nothing says which volumes the next containers will share.
        if users.is_empty() {
            users.extend(project.clone());
        }
        self.direct.insert(name.clone(), users.into_iter().collect_btree());
        self.workloads.entry(name).or_default().extend(project);
    }

    /// Returns the pods or containers that have a volume. Their volumes must be from one moment.
    pub(crate) fn direct(&self, volume: &str) -> BTreeSet<String> {
        self.direct.get(volume).cloned().unwrap_or_default()
    }

    /// Returns those and their workloads, whose volumes must change together.
    pub(crate) fn all(&self, volume: &str) -> BTreeSet<String> {
        self.direct(volume).into_iter().chain(self.workloads.get(volume).into_iter().flatten().cloned()).collect_btree()
    }

    /// Returns the volumes that are not among `selected`, although they share a pod or container with one, and that user.
    pub(crate) fn left_out(&self, selected: &BTreeSet<&str>) -> Vec<(&str, &str)> {
        let affected: BTreeSet<&String> =
            selected.iter().filter_map(|name| self.direct.get(*name)).flatten().collect_btree();
        let others = self.direct.iter().filter(|(name, _)| !selected.contains(name.as_str()));
        others
            .filter_map(|(name, users)| Some((name.as_str(), users.iter().find(|it| affected.contains(it))?.as_str())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::inventory::group_by_users;

    #[test]
    fn a_stateful_set_without_pods_has_one_group_for_each_replica_and_one_for_all() {
        let templates = ["data", "wal"].map(|name| json!({"metadata": {"name": name}}));
        let set = json!({"metadata": {"namespace": "shop", "name": "db"}, "spec": {"volumeClaimTemplates": templates}});
        let claims = ["data-db-0", "data-db-1", "data-db-copy", "wal-db-0", "wal-db-1"];
        let mut users = Users::default();
        users.add_object(
            "StatefulSet",
            &Object::deserialize(set).unwrap(),
            &claims.map(|it| claim_name("shop", it)).into(),
        );

        let group = |of: fn(&Users, &str) -> BTreeSet<String>| {
            let groups = group_by_users(claims.map(|claim| (claim, of(&users, &claim_name("shop", claim)))));
            groups.iter().map(|group| group.join(" ")).collect::<Vec<_>>()
        };
        assert_eq!(group(Users::direct), ["data-db-0 wal-db-0", "data-db-1 wal-db-1", "data-db-copy"]);
        assert_eq!(group(Users::all), ["data-db-0 data-db-1 wal-db-0 wal-db-1", "data-db-copy"]);
        assert_eq!(users.left_out(&["pvc/shop/data-db-1"].into()), [("pvc/shop/wal-db-1", "Pod shop/db-1")]);
    }
}
