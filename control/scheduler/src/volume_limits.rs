//! Limits of the volumes that the CSI drivers of a node can attach (`allocatable.count` in CSINodes).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::json::{items, text};
use api::meta::{Key, Resource};
use api::record::DecodeError;
use api::storage::{Claim, StorageClass, Volume};
use api::view::View;
use serde_json::Value;
use std_ext::CollectBTree;

use crate::cluster::Cluster;
use crate::needs::PodNeeds;
use crate::node::Node;
use crate::rules::Refusal;

const GROUP: &str = "storage.k8s.io";

/// A volume of a CSI driver.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DriverVolume {
    driver: String,
    /// Its handle, or the path of the claim for which it will be created.
    handle: String,
}

/// Volumes that a pod needs, and the nodes that limit their number.
#[derive(Debug, Default)]
pub(crate) struct VolumeLimits {
    needed: BTreeSet<DriverVolume>,
    nodes: HashMap<Arc<str>, LimitedNode>,
}

#[derive(Debug, Default)]
struct LimitedNode {
    /// Most volumes of each driver.
    limits: BTreeMap<String, usize>,
    /// Volumes of pods that are placed there.
    used: Vec<(Key, DriverVolume)>,
    /// Volumes that are attached there, whoever needs them.
    attached: BTreeSet<DriverVolume>,
}

impl VolumeLimits {
    /// Reads the volumes of a pod, and of the pods on all nodes with limits for them.
    pub(crate) fn of(view: &View, cluster: &Cluster, pod: &PodNeeds) -> Result<Self, DecodeError> {
        let csi_nodes = Resource::new(GROUP, "csinodes");
        if pod.claims.is_empty() || view.list(&csi_nodes, None).next().is_none() {
            return Ok(Self::default());
        }
        let needed: BTreeSet<DriverVolume> = volumes(view, pod)?.into_iter().collect_btree();
        let mut nodes = HashMap::new();
        for record in view.list(&csi_nodes, None) {
            let limits = limits(&record.decode()?, &needed);
            let node = cluster.index_of(record.key.name()).and_then(|index| cluster.node(index));
            let Some(node) = node.filter(|_| !limits.is_empty()) else { continue };
            let mut limited = LimitedNode { limits, ..LimitedNode::default() };
            for (key, pod) in node.pods.iter().filter_map(|key| Some((key, cluster.pods.get(key)?))) {
                limited.used.extend(volumes(view, &pod.needs)?.into_iter().map(|volume| (key.clone(), volume)));
            }
            nodes.insert(Arc::clone(&node.name), limited);
        }
        if !nodes.is_empty() {
            for record in view.list(&Resource::new(GROUP, "volumeattachments"), None) {
                let attachment: Value = record.decode()?;
                let Some(node) = nodes.get_mut(text(&attachment, "/spec/nodeName")) else { continue };
                let volume = text(&attachment, "/spec/source/persistentVolumeName");
                node.attached.extend(volume_of_driver(view, volume)?);
            }
        }
        Ok(Self { needed, nodes })
    }

    /// Refuses a node that cannot attach as many volumes.
    pub(crate) fn refuse(&self, node: &Node) -> Vec<Refusal> {
        let Some(limited) = self.nodes.get(&node.name) else { return Vec::new() };
        // In a trial without certain pods, the node no longer counts them.
        let used = limited.used.iter().filter(|(pod, _)| node.pods.contains(pod)).map(|(_, volume)| volume);
        let used: BTreeSet<&DriverVolume> = used.collect_btree();
        let exceeds = |(driver, limit): (&String, &usize)| {
            let is_of_driver = |volume: &&DriverVolume| volume.driver == *driver;
            let new = self.needed.iter().filter(is_of_driver).filter(|volume| !used.contains(volume)).count();
            let others = limited.attached.iter().filter(|volume| !used.contains(volume));
            new > 0 && used.iter().copied().chain(others).filter(is_of_driver).count() + new > *limit
        };
        let is_full = limited.limits.iter().any(exceeds);
        is_full.then(|| Refusal::curable("node(s) exceed max volume count")).into_iter().collect()
    }
}

/// Limits of a CSINode for the drivers of these volumes.
fn limits(node: &Value, needed: &BTreeSet<DriverVolume>) -> BTreeMap<String, usize> {
    let limit = |driver: &Value| {
        let (name, count) = (text(driver, "/name"), driver["allocatable"]["count"].as_u64()?);
        let is_needed = needed.iter().any(|volume| volume.driver == name);
        Some((name.to_owned(), usize::try_from(count).ok().filter(|_| is_needed)?))
    };
    items(node, "/spec/drivers").iter().filter_map(limit).collect_btree()
}

/// Volumes of a pod that CSI drivers attach. A claim that does not exist needs none.
fn volumes(view: &View, pod: &PodNeeds) -> Result<Vec<DriverVolume>, DecodeError> {
    let mut volumes = Vec::new();
    for (name, _) in &pod.claims {
        let Some(record) = view.find("", "persistentvolumeclaims", &pod.namespace, name) else { continue };
        let claim = Claim::of(&record.decode()?);
        if view.find("", "persistentvolumes", "", &claim.volume).is_some() {
            volumes.extend(volume_of_driver(view, &claim.volume)?);
        } else if let Some(class) = StorageClass::find(view, claim.class_name())? {
            volumes.push(DriverVolume { driver: class.provisioner, handle: claim.path() });
        }
    }
    Ok(volumes)
}

/// The volume of a PersistentVolume; `None` if no CSI driver attaches it.
fn volume_of_driver(view: &View, name: &str) -> Result<Option<DriverVolume>, DecodeError> {
    let Some(record) = view.find("", "persistentvolumes", "", name) else { return Ok(None) };
    Ok(Volume::of(&record.decode()?).csi.map(|source| DriverVolume { driver: source.driver, handle: source.handle }))
}
