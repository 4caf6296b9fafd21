//! The volumes of a backup: which ones it takes, and the file `volumes.json` that describes them for a restore.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use api::json::{items, text};
use api::meta::Timestamp;
use api::storage::{
    Claim, DIRECTORY_PROVISIONER, NODE_LABEL, PROVISIONER_ANNOTATIONS, TransferKind, UseRecord, Volume,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std_ext::CollectBTree;
use volume_transfer::{DockerVolume, VolumeId};

use super::lineage::Lineage;
use super::users::{PodClaims, Users};

/// Names of the files beside the volumes: the inventory, and the full backup of the control plane.
pub(crate) const INVENTORY_FILE: &str = "volumes.json";
pub(crate) const CLUSTER_FILE: &str = "cluster.bak";
/// Name of the file with the key of [`CLUSTER_FILE`], which still opens it after the repository's passphrase has changed.
pub(crate) const CLUSTER_KEY_FILE: &str = "cluster.key";
/// Version of the inventory.
const VERSION: u32 = 1;
/// Annotation of a PVC, or label of a Docker volume, that leaves it out if it is `true`.
const EXCLUDE: &str = "backup.bireme.dev/exclude";
/// Annotation of a PersistentVolume that a restore has created, with the UID of the saved PVC.
pub(crate) const ORIGINAL_UID: &str = "backup.bireme.dev/original-uid";

/// The result for one volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Outcome {
    /// Its files are in the backup.
    Saved,
    /// No pod has used it, so it has no files.
    Unused,
    /// It is not in the backup, for this reason.
    Missed(String),
}

/// The definition from which a restore creates a volume again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Definition {
    /// A PVC and its PersistentVolume.
    Claim { claim: Value, volume: Value },
    /// A Docker volume.
    Docker { name: String, labels: BTreeMap<String, String> },
}

/// A volume of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedVolume {
    /// `pvc/NAMESPACE/NAME` or `docker/NODE/NAME`. `docker/NODE/*` stands for the volumes of a node that did not answer.
    pub(crate) name: String,
    pub(crate) node: String,
    pub(crate) definition: Definition,
    pub(crate) outcome: Outcome,
    /// The same for all volumes that were captured together. Release 0.2.0 did not record it.
    #[serde(default)]
    pub(crate) group: Option<usize>,
    /// The same for all volumes of a workload.
    #[serde(default)]
    pub(crate) workload: Option<usize>,
}

/// The content of [`INVENTORY_FILE`].
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) volumes: Vec<SavedVolume>,
    #[serde(default)]
    pub(crate) lineage: Lineage,
    /// Whether the backup has [`CLUSTER_KEY_FILE`].
    #[serde(default, rename = "hasClusterKey")]
    pub(crate) has_cluster_key: bool,
}

impl SavedVolume {
    pub(super) fn docker(node: &str, volume: DockerVolume, outcome: Outcome) -> Self {
        let name = format!("docker/{node}/{}", volume.name);
        Self {
            name,
            node: node.to_owned(),
            definition: Definition::Docker { name: volume.name, labels: volume.labels },
            outcome,
            group: None,
            workload: None,
        }
    }

    /// Returns the UID of its PVC, which tells it from an earlier one of the same name.
    pub(super) fn uid(&self) -> Option<String> {
        let Definition::Claim { claim, volume } = &self.definition else { return None };
        Some(original_uid(claim, volume))
    }

    /// Returns its name on its node.
    pub(super) fn id(&self) -> VolumeId {
        match &self.definition {
            Definition::Claim { volume, .. } => VolumeId::Persistent(text(volume, "/metadata/name").to_owned()),
            Definition::Docker { name, .. } => VolumeId::Docker(name.clone()),
        }
    }
}

/// Returns the UID of a PVC, or of the one from which it was restored, because it continues that one.
pub(crate) fn original_uid(claim: &Value, volume: &Value) -> String {
    volume["metadata"]["annotations"][ORIGINAL_UID].as_str().map_or_else(|| Claim::of(claim).uid, str::to_owned)
}

/// Returns the name of a PVC in backups.
pub(crate) fn claim_name(namespace: &str, name: &str) -> String {
    format!("pvc/{namespace}/{name}")
}

/// Whether a name equals a pattern, or starts with the part before its final `*`.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// Refuses a pattern that can match no volume.
pub(crate) fn check_pattern(pattern: &str) -> anyhow::Result<()> {
    let prefix = pattern.strip_suffix('*');
    let has_kind = pattern.starts_with("pvc/") || pattern.starts_with("docker/");
    let has_name = prefix.is_some() || pattern.split('/').count() == 3;
    anyhow::ensure!(
        has_kind && has_name && !prefix.unwrap_or(pattern).contains('*'),
        "{pattern:?} is not pvc/NAMESPACE/NAME or docker/NODE/NAME, or the start of one followed by *"
    );
    Ok(())
}

pub(super) fn encode(volumes: &[SavedVolume], lineage: &Lineage) -> Vec<u8> {
    let file = serde_json::json!({"version": VERSION, "volumes": volumes, "lineage": lineage, "hasClusterKey": true});
    file.to_string().into_bytes()
}

pub(crate) fn decode(file: &[u8]) -> anyhow::Result<Inventory> {
    let file: Value = serde_json::from_slice(file).context("invalid list of volumes")?;
    let version = &file["version"];
    anyhow::ensure!(
        *version == VERSION,
        "the list of volumes has version {version}, and this release reads {VERSION}: use the release that created it"
    );
    serde_json::from_value(file).context("invalid list of volumes")
}

/// The decision on which volumes a backup takes.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) volumes: Vec<SavedVolume>,
    pub(super) users: Users,
    /// Volumes that are left out, each with the reason.
    pub(super) skipped: Vec<(String, &'static str)>,
}

impl Plan {
    /// Adds the bound PVCs.
    pub(super) fn add_claims(&mut self, claims: &[Value], volumes: &[Value], excluded: &[String]) {
        let volumes: BTreeMap<&str, &Value> = volumes.iter().map(|it| (text(it, "/metadata/name"), it)).collect_btree();
        for claim in claims {
            let name = claim_name(text(claim, "/metadata/namespace"), text(claim, "/metadata/name"));
            let decoded = Claim::of(claim);
            // Any user can name a volume in a PVC, and must not get its data through a restore.
            let object = volumes.get(decoded.volume.as_str()).copied().filter(|it| Volume::of(it).is_for(&decoded));
            let volume = object.map(Volume::of);
            // A PVC that has never been bound has no data.
            if volume.is_none() && (!decoded.is_bind_completed || decoded.is_deleting) {
                continue;
            }

            if let Some(reason) = reason_to_skip(&name, claim, volume.as_ref(), excluded) {
                self.skipped.push((name, reason));
                continue;
            }
            let node = volume.as_ref().and_then(|volume| volume.labels[NODE_LABEL].as_str()).unwrap_or_default();
            let (node, outcome) = (node.to_owned(), expected_outcome(&decoded, volume.as_ref()));
            let definition = Definition::Claim { claim: claim.clone(), volume: object.cloned().unwrap_or_default() };
            self.volumes.push(SavedVolume { name, node, definition, outcome, group: None, workload: None });
        }

        let is_retained = |volume: &Volume| volume.provisioner == DIRECTORY_PROVISIONER && volume.phase == "Released";
        let retained =
            volumes.values().map(|object| Volume::of(object)).filter(|it| is_retained(it) && !it.is_deleting);
        self.skipped.extend(retained.map(|volume| (format!("pv/{}", volume.name), "it has no PVC")));
    }

    /// Adds the Docker volumes of a node.
    pub(super) fn add_docker_volumes(&mut self, node: &str, volumes: Vec<DockerVolume>, excluded: &[String]) {
        for volume in volumes {
            self.users.add_docker_volume(node, &volume);
            let is_external = volume.is_external;
            let has_label = volume.labels.get(EXCLUDE).is_some_and(|value| value == "true");
            let saved = SavedVolume::docker(node, volume, Outcome::Saved);

            if has_label || excluded.iter().any(|pattern| matches(pattern, &saved.name)) {
                self.skipped.push((saved.name, "it is excluded"));
            } else if is_external {
                self.skipped.push((saved.name, "its driver options put it outside the engine's directory"));
            } else {
                self.volumes.push(saved);
            }
        }
    }

    /// Returns the volumes in groups that are captured together, such as the data and the log of one database.
    pub(super) fn into_groups(self) -> Vec<Vec<SavedVolume>> {
        let Self { mut volumes, users, .. } = self;
        let keys: Vec<BTreeSet<String>> = volumes.iter().map(|volume| users.all(&volume.name)).collect();
        for (number, workload) in group_by_users(volumes.iter_mut().zip(keys)).into_iter().enumerate() {
            workload.into_iter().for_each(|volume| volume.workload = Some(number));
        }

        let keys: Vec<BTreeSet<String>> = volumes.iter().map(|volume| users.direct(&volume.name)).collect();
        let mut groups = group_by_users(volumes.into_iter().zip(keys));
        for (number, group) in groups.iter_mut().enumerate() {
            group.iter_mut().for_each(|volume| volume.group = Some(number));
        }

        // A pod whose volumes are on different nodes cannot run, and a volume without a PersistentVolume has no node.
        let by_node = |group: Vec<SavedVolume>| {
            let nodes: Vec<BTreeSet<String>> = group.iter().map(|volume| [volume.node.clone()].into()).collect();
            group_by_users(group.into_iter().zip(nodes))
        };
        groups.into_iter().flat_map(by_node).collect()
    }
}

/// Puts items that have a user in common, directly or through other items, into one group. Their order is kept.
pub(crate) fn group_by_users<T>(items: impl IntoIterator<Item = (T, BTreeSet<String>)>) -> Vec<Vec<T>> {
    let (items, users): (Vec<T>, Vec<BTreeSet<String>>) = items.into_iter().unzip();
    let mut positions: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (position, user) in
        users.iter().enumerate().flat_map(|(position, all)| all.iter().map(move |it| (position, it)))
    {
        positions.entry(user).or_default().push(position);
    }

    let mut items: Vec<Option<T>> = items.into_iter().map(Some).collect();
    let mut groups = Vec::new();
    for first in 0..items.len() {
        let (mut members, mut pending) = (BTreeMap::new(), vec![first]);
        while let Some(position) = pending.pop() {
            members.extend(items[position].take().map(|item| (position, item)));
            pending.extend(users[position].iter().filter_map(|user| positions.remove(user)).flatten());
        }
        groups.extend((!members.is_empty()).then(|| members.into_values().collect()));
    }
    groups
}

/// Returns the outcome of a PVC if its files can be read.
fn expected_outcome(claim: &Claim, volume: Option<&Volume>) -> Outcome {
    let Some(volume) = volume else {
        return Outcome::Missed(format!("it has lost its PersistentVolume {}", claim.volume));
    };
    match &volume.transfer {
        // Other volumes of its workload may have their new data already.
        Some(transfer) if transfer.kind == TransferKind::Restore => {
            Outcome::Missed(transfer.explanation(&claim.namespace, &claim.name))
        }
        _ if !volume.uses.is_empty() && volume.uses.values().all(|it| *it == UseRecord::Never) => Outcome::Unused,
        _ => Outcome::Saved,
    }
}

/// Marks the volumes as missed that a new pod has used together, although they were captured at different moments.
///
/// `captured` has the time at which each group was complete.
pub(super) fn miss_volumes_of_new_pods(
    volumes: &mut [SavedVolume],
    pods: &[PodClaims],
    captured: &BTreeMap<usize, Timestamp>,
) {
    let saved = volumes.iter().enumerate().filter(|(_, volume)| !matches!(volume.outcome, Outcome::Missed(_)));
    let saved: BTreeMap<String, (usize, Option<usize>)> =
        saved.map(|(position, it)| (it.name.clone(), (position, it.group))).collect_btree();

    for PodClaims { pod, created, volumes: names } in pods {
        let (positions, groups): (Vec<usize>, BTreeSet<Option<usize>>) =
            names.iter().filter_map(|name| saved.get(name).copied()).unzip();
        let last = groups.iter().filter_map(|group| captured.get(group.as_ref()?).copied()).max();
        if groups.len() > 1 && *created <= last {
            let reason =
                format!("pod {pod} was created during the backup, so its volumes may be from different moments");
            positions.into_iter().for_each(|position| volumes[position].outcome = Outcome::Missed(reason.clone()));
        }
    }
}

fn reason_to_skip(name: &str, claim: &Value, volume: Option<&Volume>, excluded: &[String]) -> Option<&'static str> {
    // Without its volume, a PVC counts as a local-path one unless it names another provisioner.
    let named = claim["metadata"]["annotations"][PROVISIONER_ANNOTATIONS[0]].as_str().unwrap_or(DIRECTORY_PROVISIONER);
    let provisioner = volume.map_or(named, |volume| volume.provisioner.as_str());

    if claim["metadata"]["annotations"][EXCLUDE] == "true" || excluded.iter().any(|pattern| matches(pattern, name)) {
        Some("it is excluded")
    } else if provisioner != DIRECTORY_PROVISIONER {
        Some("it is not a local-path volume")
    } else {
        let is_ephemeral = items(claim, "/metadata/ownerReferences").iter().any(|owner| owner["kind"] == "Pod");
        is_ephemeral.then_some("it ends with its pod")
    }
}

#[cfg(test)]
mod tests {
    use api::storage::PROVISIONED_BY;
    use serde_json::json;

    use super::*;

    fn claim(name: &str, volume: &str) -> Value {
        json!({"metadata": {"namespace": "shop", "name": name, "uid": name}, "spec": {"volumeName": volume}})
    }

    fn volume(name: &str, provisioner: &str) -> Value {
        let metadata = json!({"name": name, "labels": {NODE_LABEL: "a"}, "annotations": {PROVISIONED_BY: provisioner}});
        json!({"metadata": metadata, "spec": {"claimRef": {"namespace": "shop", "name": name, "uid": name}}})
    }

    fn pod(uid: &str, claims: [&str; 2]) -> Value {
        let volumes = claims.map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}}));
        json!({"metadata": {"namespace": "shop", "name": uid}, "spec": {"volumes": volumes}})
    }

    #[test]
    fn volumes_that_share_pods_are_captured_together_and_others_are_named() {
        let names = ["data", "alone", "log", "shared", "cache"];
        let mut claims: Vec<Value> = names.iter().map(|name| claim(name, name)).collect();
        let mut volumes: Vec<Value> = names.iter().map(|name| volume(name, DIRECTORY_PROVISIONER)).collect();
        claims.extend([claim("disk", "disk"), claim("thief", "data"), claim("pending", "")]);
        volumes.push(volume("disk", "csi.example.com"));
        let pods = [pod("1", ["data", "shared"]), pod("2", ["log", "shared"])];

        let mut plan = Plan::default();
        plan.add_claims(&claims, &volumes, &["pvc/shop/ca*".to_owned()]);
        for pod in pods {
            plan.users.add_object("Pod", &serde_json::from_value(pod).unwrap(), &BTreeSet::new());
        }

        let skipped = [("pvc/shop/cache", "it is excluded"), ("pvc/shop/disk", "it is not a local-path volume")];
        assert_eq!(plan.skipped, skipped.map(|(name, reason)| (name.to_owned(), reason)));
        let names = |group: Vec<SavedVolume>| group.into_iter().map(|it| it.name).collect::<Vec<_>>().join(" ");
        let groups: Vec<String> = plan.into_groups().into_iter().map(names).collect();
        assert_eq!(groups, ["pvc/shop/data pvc/shop/log pvc/shop/shared", "pvc/shop/alone"]);
    }

    #[test]
    fn a_bound_claim_without_its_volume_is_missed() {
        let mut claims = [claim("deleted", "gone"), claim("taken", "data")];
        claims.iter_mut().for_each(|it| it["metadata"]["annotations"] = json!({api::storage::BIND_COMPLETED: "yes"}));

        let mut plan = Plan::default();
        plan.add_claims(&claims, &[volume("data", DIRECTORY_PROVISIONER)], &[]);

        let outcomes: Vec<Outcome> = plan.volumes.into_iter().map(|volume| volume.outcome).collect();
        assert_eq!(
            outcomes,
            ["gone", "data"].map(|it| Outcome::Missed(format!("it has lost its PersistentVolume {it}")))
        );
    }

    #[test]
    fn a_volume_in_an_unfinished_restore_is_missed() {
        let mut object = volume("data", DIRECTORY_PROVISIONER);
        object["metadata"]["annotations"][api::storage::TRANSFER_ANNOTATION] =
            json!(r#"{"kind": "restore", "to": {"node": "a", "path": ""}}"#);
        let outcome = expected_outcome(&Claim::of(&claim("data", "data")), Some(&Volume::of(&object)));
        assert!(matches!(outcome, Outcome::Missed(reason) if reason.contains("bireme volume cancel data -n shop")));
    }

    #[test]
    fn a_pod_that_joins_volumes_between_their_captures_makes_them_missed() {
        let time = |seconds| Timestamp::from_second(seconds).unwrap();
        let count_missed = |created| {
            let mut plan = Plan::default();
            let names = ["a", "b", "c"];
            plan.add_claims(&names.map(|it| claim(it, it)), &names.map(|it| volume(it, DIRECTORY_PROVISIONER)), &[]);
            let mut volumes = plan.into_groups().concat();

            let pod = PodClaims {
                pod: "job".to_owned(),
                created: Some(time(created)),
                volumes: ["a", "b"].map(|it| claim_name("shop", it)).into(),
            };
            miss_volumes_of_new_pods(&mut volumes, &[pod], &[(0, time(10)), (1, time(20)), (2, time(30))].into());
            volumes.iter().filter(|it| it.outcome != Outcome::Saved).count()
        };
        assert_eq!([count_missed(15), count_missed(25)], [2, 0]);
    }
}
