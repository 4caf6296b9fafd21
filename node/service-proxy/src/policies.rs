//! Network policies: keeps the packet filter of the node as the cluster's policies demand.
//!
//! A pod starts only after its rules are in force. The API server sends pods and policies in the order in which they
//! were written, so once a pod has appeared in the stream, all policies that are older than the pod are known.

mod policy;
mod blocks;
pub(crate) mod rules;
pub(crate) mod connection;
pub(crate) mod objects;
pub(crate) mod node_servers;
pub(crate) mod namespace_access;
pub(crate) mod preview;
mod selector_index;
mod stream;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::policy_objects::{NamedPort, PodPorts};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use network::pod_networking::{NetworkError, PodNetworking};
use network::policies::PolicyRules;
use node_client::pod;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use runtime_contract::{Sandbox, SandboxOwner};
use seam::{Metrics, Seam, Task};
use serde_json::json;
use std_ext::CollectBTree;
use tokio::sync::{Notify, watch};

use self::objects::{KnownPod, PolicyObjects, labels};
use self::rules::{Labels, PodRole, SelectablePod};
use self::stream::PolicyStream;
use crate::service_watch::ServiceWatch;
use crate::services::sync_metrics::SyncMetrics;

/// Minimum time for which changes are collected before they are applied together.
const DEBOUNCE_MIN: Duration = Duration::from_millis(20);
/// Maximum time for which changes are collected. Users can rely on a change to take effect within a second.
const DEBOUNCE_MAX: Duration = Duration::from_millis(250);
/// Between these limits, changes are collected this many times as long as the last rules took to compute. That time grows with
/// the pods and policies of the cluster, and their changes must not keep every node busy.
const DEBOUNCE_FACTOR: u32 = 20;
/// Wait before refused rules are tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Minimum time between two checks of the open connections, each of which reads all connections of the machine.
const CONNECTIONS_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait of a new pod for the cluster's policies. See [`PolicyWatch::admit`] for what follows.
const POLICIES_WAIT: Duration = Duration::from_secs(3);
/// Interval at which the filter's counters are read. New nodes may reach pods after this time, too.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The stream of policies has not reached a pod yet, so there may be policies for it that the node does not know.
#[derive(Debug, thiserror::Error)]
#[error(
    "the API server has not sent them within {POLICIES_WAIT:?}; the pod starts once it has. Check the node's connection to it"
)]
struct OutdatedPolicies;

/// A pod with an address, which the API may not show yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalPod {
    namespace: String,
    name: String,
    addresses: Vec<IpAddr>,
    /// Labels and ports when it started. Pods of an earlier run of the agent have none.
    labels: Labels,
    ports: Vec<NamedPort>,
    /// Not [`PodRole::Local`] if this stands for a server of the nodes themselves (see [`node_servers`]).
    role: PodRole,
}

#[derive(Debug, Default)]
struct PolicyCaches {
    /// `None` until the first list.
    objects: Option<PolicyObjects>,
    /// Pods of this node, by uid.
    local: BTreeMap<String, LocalPod>,
    /// Set in tests, where no stream shows new pods.
    is_complete: bool,
}

/// The rules that are in force.
#[derive(Debug, Default)]
struct LoadedRules {
    /// They include all changes up to this version.
    version: u64,
    /// Time that it took to compute them.
    cost: Duration,
}

/// The cluster's policies, and the pods of the node to which they apply.
#[derive(Clone, Debug)]
pub struct PolicyWatch {
    network: Arc<dyn PodNetworking>,
    /// The addresses by which policies can allow an API server that pods reach through a relay.
    api: Vec<SocketAddr>,
    /// Knows one more such address, that of the Service of the API.
    services: Option<ServiceWatch>,
    caches: Arc<Mutex<PolicyCaches>>,
    version: Arc<watch::Sender<u64>>,
    /// Notifies about the changes of `version` that concern policies, not pods or namespaces.
    policies_changed: Arc<watch::Sender<()>>,
    /// Notifies that rules were loaded.
    applied: Arc<Notify>,
    /// Locked while rules are computed and loaded, so that older ones never replace newer ones.
    loaded: Arc<tokio::sync::Mutex<LoadedRules>>,
    /// Notifies that the stream is behind the pods, perhaps because its connection is dead.
    outdated: Arc<Notify>,
    dropped: Family<[(&'static str, &'static str); 1], Counter>,
    syncs: SyncMetrics,
}

impl PolicyWatch {
    /// Knows no policy yet.
    pub fn new(network: Arc<dyn PodNetworking>, metrics: &Metrics) -> Self {
        let dropped = Family::default();
        let help = "Packets of connections that network policies forbid, by direction as seen from the pod";
        metrics.register("bireme_network_policy_dropped_packets", help, dropped.clone());
        let (caches, version, policies_changed, applied, loaded, outdated) = Default::default();
        Self {
            network,
            api: Vec::new(),
            services: None,
            caches,
            version,
            policies_changed,
            applied,
            loaded,
            outdated,
            dropped,
            syncs: SyncMetrics::of_policies(metrics),
        }
    }

    /// Sets the API server that this node uses, the node's addresses, and the watch of Services.
    pub fn with_api(self, api: Option<SocketAddr>, node: &[IpAddr], services: &ServiceWatch) -> Self {
        let api = api.map(|api| node_servers::api_addresses(api, node)).unwrap_or_default();
        Self { api, services: Some(services.clone()), ..self }
    }

    /// Follows the policies. `sandboxes` are the pods that run already.
    pub fn start(&self, seam: &Seam, client: &Client, node: String, sandboxes: Vec<Sandbox>) -> [Task; 3] {
        for config in sandboxes.into_iter().map(|sandbox| sandbox.config) {
            // Clients of the runtime's CRI manage their own pods.
            if config.netns.is_some() && config.owner == SandboxOwner::Agent {
                let (namespace, name, addresses) = (config.namespace, config.name, config.addresses);
                let pod = LocalPod { namespace, name, addresses, ..LocalPod::default() };
                self.lock().local.insert(config.id.0.to_string(), pod);
            }
        }
        let follow = PolicyStream::new(self.clone(), seam.clone(), client.clone(), node).follow();
        [
            seam.spawn("watch network policies", follow),
            seam.spawn("apply network policies", self.clone().apply_changes(seam.clone())),
            seam.spawn("end forbidden connections", self.clone().end_forbidden_connections(seam.clone())),
        ]
    }

    /// Puts the policies of a pod in force before it starts. As long as this run of the agent has never got the policies,
    /// the pod is isolated instead, so that a node can start without an API server.
    ///
    /// # Errors
    /// If the known policies are older than the pod, or its rules cannot be loaded.
    pub fn admit<'a>(
        &'a self,
        seam: &'a Seam,
        pod: &'a Pod,
        addresses: &'a [IpAddr],
    ) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(self.enforce_for(seam, pod, addresses))
    }

    async fn enforce_for(&self, seam: &Seam, pod: &Pod, addresses: &[IpAddr]) -> Result<(), NetworkError> {
        let uid = pod::uid(pod);
        let local = LocalPod::new(pod, addresses);
        {
            let mut caches = self.lock();
            caches.local.retain(|_, other| !other.addresses.iter().any(|address| addresses.contains(address)));
            caches.local.insert(uid.to_owned(), local);
        }
        if !self.wait_until_known(seam, pod).await && self.lock().is_older_than(pod) {
            return Err(self.report_outdated(pod));
        }
        let is_restricted = {
            let caches = self.lock();
            let is_restricted =
                |pod: &LocalPod, objects: &PolicyObjects| objects.policies().restrict(&pod.current(uid, objects));
            caches.objects.as_ref().map(|objects| caches.local.get(uid).is_some_and(|pod| is_restricted(pod, objects)))
        };

        // Even if it is not restricted, others may have rules about this pod.
        self.version.send_modify(|version| *version += 1);
        let with_pod = *self.version.borrow();
        match is_restricted {
            None => {
                tracing::warn!("network policies are unknown; the pod reaches only its node");
                self.network.isolate(addresses).await
            }
            Some(true) => {
                // Pods that start together share one load.
                let mut loaded = self.loaded.lock().await;
                if loaded.version < with_pod { self.apply(seam, &mut loaded).await } else { Ok(()) }
            }
            Some(false) => Ok(()),
        }
    }

    /// Waits until [`PolicyWatch::isolating`] knows all policies that are older than a pod, on a node that cannot isolate it
    /// meanwhile. Only a static pod starts without an API server.
    ///
    /// # Errors
    /// If they do not arrive in time.
    pub fn wait_for_policies<'a>(&'a self, seam: &'a Seam, pod: &'a Pod) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let may_start = self.wait_until_known(seam, pod).await || pod::is_static(pod);
            if may_start { Ok(()) } else { Err(self.report_outdated(pod)) }
        })
    }

    /// Returns the names of the known policies that isolate a pod.
    pub fn isolating(&self, pod: &Pod) -> Vec<String> {
        self.lock().objects.as_ref().map(|objects| preview::isolating(objects, pod)).unwrap_or_default()
    }

    /// Notifies about changes of the policies themselves.
    pub fn policy_changes(&self) -> watch::Receiver<()> {
        self.policies_changed.subscribe()
    }

    /// Waits until all policies are known that are older than a pod. Returns whether they are.
    async fn wait_until_known(&self, seam: &Seam, pod: &Pod) -> bool {
        let mut version = self.version.subscribe();
        let known = version.wait_for(|_| self.lock().knows(pod));
        seam.timeout(POLICIES_WAIT, known).await.is_ok()
    }

    /// Makes the stream start anew, and returns the error for the pod that it has not reached.
    fn report_outdated(&self, pod: &Pod) -> NetworkError {
        self.outdated.notify_waiters();
        let attempt = format!("cannot enforce the network policies of pod {}", pod::full_name(pod));
        NetworkError { attempt, cause: Box::new(OutdatedPolicies) }
    }

    /// Forgets a pod that has lost its addresses.
    pub fn release(&self, uid: &str) {
        if self.lock().local.remove(uid).is_some() {
            self.version.send_modify(|version| *version += 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, PolicyCaches> {
        self.caches.lock()
    }

    fn replace(&self, objects: PolicyObjects) {
        self.lock().objects = Some(objects);
        self.version.send_modify(|version| *version += 1);
        self.policies_changed.send_replace(());
    }

    fn change(&self, change: impl FnOnce(&mut PolicyObjects)) {
        change(self.lock().objects.get_or_insert_default());
        self.version.send_modify(|version| *version += 1);
    }

    async fn apply_changes(self, seam: Seam) {
        let mut version = self.version.subscribe();
        loop {
            let changed = seam.timeout(CHECK_INTERVAL, version.changed()).await;
            match changed {
                // The sender lives as long as `self`.
                Ok(_) => {
                    let cost = self.loaded.lock().await.cost;
                    seam.sleep(cost.saturating_mul(DEBOUNCE_FACTOR).clamp(DEBOUNCE_MIN, DEBOUNCE_MAX)).await;
                }
                Err(_) => self.count_dropped().await,
            }
            version.borrow_and_update();
            let result = self.apply(&seam, &mut *self.loaded.lock().await).await;
            if let Err(error) = result {
                tracing::warn!(%error, "cannot apply network policies; retrying");
                seam.sleep(RETRY).await;
                version.mark_changed();
            }
        }
    }

    async fn end_forbidden_connections(self, seam: Seam) {
        loop {
            self.applied.notified().await;
            if let Err(error) = self.network.end_forbidden_connections().await {
                tracing::warn!(%error, "connections that network policies forbid may still be open; retrying");
                self.applied.notify_one();
            }
            seam.sleep(CONNECTIONS_INTERVAL).await;
        }
    }

    /// Loads the rules for the present state, unless they are loaded.
    async fn apply(&self, seam: &Seam, loaded: &mut LoadedRules) -> Result<(), NetworkError> {
        // The version is raised after each change, so the rules include at least this one.
        let (started, version) = (seam.moment(), *self.version.borrow());
        let (node, others) = (self.network.node_addresses(), self.network.other_node_addresses());
        let rules = self.lock().rules(&node, &others);
        let Some(rules) = rules else { return Ok(()) };
        let relayed = self.services.iter().flat_map(ServiceWatch::api_addresses).chain(self.api.iter().copied());
        let rules = PolicyRules { relayed: relayed.collect(), ..rules };
        let cost = seam.moment().since(started);

        let result = self.network.set_policies(&rules).await;
        self.syncs.count(seam, started, result.is_ok());
        self.applied.notify_one();
        result.inspect(|()| *loaded = LoadedRules { version, cost })
    }

    /// Updates the metric of dropped packets.
    pub async fn count_dropped(&self) {
        match self.network.dropped_packets().await {
            Ok(packets) => {
                for (direction, count) in [("ingress", packets.ingress), ("egress", packets.egress)] {
                    let counter = self.dropped.get_or_create_owned(&[("direction", direction)]);
                    counter.inner().store(count, std::sync::atomic::Ordering::Relaxed);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot count the packets that network policies drop"),
        }
    }

    /// Acts as if the cluster had no policies, for tests.
    pub fn listed(self) -> Self {
        self.replace(PolicyObjects::default());
        self.lock().is_complete = true;
        self
    }
}

impl LocalPod {
    /// The pod as it is now.
    pub(crate) fn new(pod: &Pod, addresses: &[IpAddr]) -> Self {
        let ports = serde_json::from_value::<PodPorts>(json!(pod.spec)).unwrap_or_default().named();
        let own_labels = pod.metadata.labels.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        let (namespace, name) = (pod::namespace(pod).to_owned(), pod::name(pod).to_owned());
        let labels = labels(own_labels);
        Self { namespace, name, addresses: addresses.to_vec(), labels, ports, role: PodRole::Local }
    }

    pub(crate) fn selectable(&self) -> SelectablePod<'_> {
        let Self { namespace, addresses, labels, ports, role, .. } = self;
        SelectablePod { namespace, labels, addresses, ports, role: *role }
    }

    /// The pod with its present labels.
    fn current<'a>(&'a self, uid: &str, objects: &'a PolicyObjects) -> SelectablePod<'a> {
        let known = objects.pod(&self.namespace, &self.name);
        // The API has mirror pods, whose uid differs, of static pods.
        let is_same = |known: &&KnownPod| {
            known.uid.as_deref() == Some(uid) || *known.addresses == *self.addresses || self.labels.is_empty()
        };
        let known = known.filter(is_same);
        match known {
            Some(known) => SelectablePod { labels: &known.labels, ports: &known.ports, ..self.selectable() },
            None => self.selectable(),
        }
    }
}

impl PolicyCaches {
    /// Whether all policies are known that are older than the pod.
    fn knows(&self, pod: &Pod) -> bool {
        let Some(objects) = &self.objects else { return false };
        let has_uid = |uid: &str| {
            objects.pod(pod::namespace(pod), pod::name(pod)).is_some_and(|pod| pod.uid.as_deref() == Some(uid))
        };
        self.is_complete || pod::is_static(pod) || has_uid(pod::uid(pod))
    }

    /// Whether there are policies, but from before the pod was bound to the node.
    fn is_older_than(&self, pod: &Pod) -> bool {
        self.objects.is_some() && !self.knows(pod)
    }

    /// The rules for the pods of this node. `None` if the policies are not known yet. Given are the addresses of this node
    /// and of the others, each among its own pods.
    fn rules(&self, node: &[IpAddr], other_nodes: &[IpAddr]) -> Option<PolicyRules> {
        let objects = self.objects.as_ref()?;
        if !objects.has_policies() {
            return Some(PolicyRules::default());
        }
        let (dns, proxies) = (node_servers::dns_pod(node), node_servers::proxy_pods(&[node, other_nodes].concat()));
        let local = self.local.iter().map(|(uid, pod)| pod.current(uid, objects));
        // Addresses of pods of this node are newest here.
        let own: std::collections::BTreeSet<_> = self.local.values().flat_map(|pod| &pod.addresses).collect_btree();
        let others = objects.pods().filter(|pod| !pod.addresses.iter().any(|address| own.contains(address)));
        let servers = proxies.iter().chain([&dns]).map(LocalPod::selectable);
        let pods: Vec<_> = others.chain(local).chain(servers).collect();
        Some(objects.policies().rules(&pods))
    }
}

#[cfg(test)]
mod tests;
