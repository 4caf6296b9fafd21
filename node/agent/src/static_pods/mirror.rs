//! Mirror pods, which show static pods in the API.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use node_client::cluster::{Cluster, ClusterError};
use node_client::pod::{self, CONFIG_MIRROR, annotation};
use node_client::pod_conditions::version_made_unready;
use parking_lot::Mutex;
use std_ext::CollectBTree;
use tokio::sync::Notify;

use super::manifest::HASH;

/// Namespace and name.
pub(super) type PodKey = (String, String);

pub(super) fn pod_key(pod: &Pod) -> PodKey {
    (pod::namespace(pod).to_owned(), pod::name(pod).to_owned())
}

/// A mirror pod of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
struct MirrorPod {
    uid: String,
    /// Hash of the static pod.
    hash: String,
    /// It is being deleted.
    terminating: bool,
    /// See [`version_made_unready`].
    made_unready: Option<String>,
}

/// The node's mirror pods in the API.
#[derive(Debug, Default)]
pub(crate) struct MirrorPods {
    state: Mutex<MirrorState>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct MirrorState {
    /// Before the first list it is unknown which mirror pods are missing.
    listed: bool,
    mirrors: BTreeMap<PodKey, MirrorPod>,
    /// The Node, as owner of mirror pods.
    owner: Option<OwnerReference>,
}

/// A change of a mirror pod.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MirrorStep {
    /// Create it.
    Create(Box<Pod>),
    /// Delete it, by its uid.
    Delete(PodKey, String),
}

impl MirrorPods {
    fn change(&self, change: impl FnOnce(&mut MirrorState)) {
        change(&mut self.state.lock());
        self.wake.notify_waiters();
    }

    /// Records a created or changed mirror pod.
    pub(crate) fn apply(&self, pod: &Pod) {
        let mirror = MirrorPod {
            uid: pod::uid(pod).to_owned(),
            hash: annotation(pod, CONFIG_MIRROR).unwrap_or_default().to_owned(),
            terminating: pod.metadata.deletion_timestamp.is_some(),
            made_unready: version_made_unready(pod),
        };
        self.change(|state| drop(state.mirrors.insert(pod_key(pod), mirror)));
    }

    /// Records a deleted pod. Returns whether it was a known mirror pod.
    pub(crate) fn remove(&self, key: &PodKey, uid: &str) -> bool {
        let mut is_known = false;
        self.change(|state| {
            is_known = state.mirrors.get(key).is_some_and(|mirror| mirror.uid == uid);
            if is_known {
                state.mirrors.remove(key);
            }
        });
        is_known
    }

    /// Records that the initial list of pods was applied.
    pub(crate) fn finish_list(&self) {
        self.change(|state| state.listed = true);
    }

    /// Notifies about changed static pods.
    pub(crate) fn notify(&self) {
        self.wake.notify_waiters();
    }

    /// Sets the owner of new mirror pods: the Node.
    pub(crate) fn set_owner(&self, owner: OwnerReference) {
        self.change(|state| state.owner = Some(owner));
    }

    /// The uid of a static pod's mirror pod, if that exists.
    pub(crate) fn mirror_uid(&self, pod: &Pod) -> Option<String> {
        let state = self.state.lock();
        let mirror = state.mirrors.get(&pod_key(pod))?;
        (mirror.hash == pod::uid(pod) && !mirror.terminating).then(|| mirror.uid.clone())
    }

    /// Version in which the control plane made a static pod's mirror pod not ready.
    pub(crate) fn version_made_unready(&self, pod: &Pod) -> Option<String> {
        let state = self.state.lock();
        state.mirrors.get(&pod_key(pod))?.made_unready.clone()
    }

    /// Waits for a change after this call.
    pub(super) fn changed(&self) -> tokio::sync::futures::Notified<'_> {
        self.wake.notified()
    }

    /// Steps that bring the mirror pods in line with the static pods. A mirror pod that a user deletes is removed at
    /// once and created again.
    pub(super) fn plan(&self, pods: &[std::sync::Arc<Pod>]) -> Vec<MirrorStep> {
        let state = self.state.lock();
        let (true, Some(owner)) = (state.listed, &state.owner) else { return Vec::new() };
        let by_key: BTreeMap<PodKey, &Pod> = pods.iter().map(|pod| (pod_key(pod), pod.as_ref())).collect_btree();
        let is_current = |name: &PodKey, mirror: &MirrorPod| {
            !mirror.terminating && by_key.get(name).is_some_and(|pod| pod::uid(pod) == mirror.hash)
        };
        let stale = state.mirrors.iter().filter(|(name, mirror)| !is_current(name, mirror));
        let mut steps: Vec<MirrorStep> =
            stale.map(|(name, mirror)| MirrorStep::Delete(name.clone(), mirror.uid.clone())).collect();
        let missing = by_key.iter().filter(|(name, _)| !state.mirrors.contains_key(*name));
        steps.extend(missing.map(|(_, pod)| MirrorStep::Create(Box::new(make_mirror(pod, owner)))));
        steps
    }
}

/// The mirror pod of a static pod.
fn make_mirror(pod: &Pod, owner: &OwnerReference) -> Pod {
    let mut mirror = pod.clone();
    let hash = annotation(pod, HASH).unwrap_or_else(|| pod::uid(pod)).to_owned();
    mirror.metadata.annotations.get_or_insert_default().insert(CONFIG_MIRROR.to_owned(), hash);
    mirror.metadata.owner_references = Some(vec![owner.clone()]);
    mirror.metadata.uid = None;
    mirror.metadata.creation_timestamp = None;
    mirror.status = None;
    mirror
}

impl MirrorStep {
    /// Sends the change to the API. A repeated change is no error.
    pub(super) async fn send(&self, cluster: &dyn Cluster) -> Result<(), ClusterError> {
        match self {
            Self::Create(pod) => cluster.create_mirror(pod).await,
            Self::Delete((namespace, name), uid) => match cluster.delete_mirror(namespace, name, uid).await {
                Err(ClusterError::Gone { .. }) => Ok(()),
                other => other,
            },
        }
    }
}
