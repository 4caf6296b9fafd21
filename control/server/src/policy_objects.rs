//! Streams to each node the objects that it needs for network policies (see [`api::policy_objects`]).
//!
//! A node does not read whole pods of others. As long as the cluster has no policy, it gets only its own pods.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Resource, Revision};
use api::policy_objects::{PeerPod, PodPorts, PolicyUpdate};
use api::record::Record;
use api::status::Status;
use api::view::{Event, View};
use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use seam::Seam;
use serde::Deserialize;
use serde_json::Value;
use std_ext::CollectBTree;
use store::Store;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::response::Reply;
use crate::revision::VersionConstraint;

/// Batches that a slow node may fall behind before it must start anew.
const BATCHES_MAX: usize = 256;
/// Size at which a chunk of the initial objects is sent, in bytes.
const CHUNK_SIZE: usize = 64 << 10;
/// Interval of empty lines, by which a node notices a broken connection.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// A changed object, encoded once for all nodes.
#[derive(Clone, Debug)]
struct EncodedUpdate {
    revision: Revision,
    scope: Scope,
    line: Bytes,
}

/// Nodes that need an object.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Scope {
    All,
    /// Nodes that have policies, and the pod's own one.
    Peers(Option<Arc<str>>),
}

/// Updates of some transactions. `None` if some were missed: then all nodes must start anew.
type Batch = Option<Arc<[EncodedUpdate]>>;

/// Distributes changed objects to the streams of nodes.
#[derive(Debug)]
pub(crate) struct PolicyObjects {
    updates: broadcast::Sender<Batch>,
    stop: CancellationToken,
}

impl PolicyObjects {
    /// Starts to read the events of the store.
    pub(crate) fn start(store: &Store, seam: &Seam, stop: CancellationToken) -> Arc<Self> {
        let objects = Arc::new(Self { updates: broadcast::Sender::new(BATCHES_MAX), stop });
        seam.spawn("objects of network policies", Arc::clone(&objects).run(store.clone()));
        objects
    }

    /// Reads events until the server stops.
    async fn run(self: Arc<Self>, store: Store) {
        let mut position = store.view().revision();
        loop {
            let events = tokio::select! {
                () = self.stop.cancelled() => return,
                events = store.events(position) => events,
            };
            let batch = match &events {
                // The store returns no events only if it is closed.
                Ok(events) if events.is_empty() => return,
                Ok(events) => {
                    position = events.last().map_or(position, |event| event.revision);
                    // A stream that opens now begins with a later state.
                    let is_needed = self.updates.receiver_count() > 0;
                    let updates = events.iter().filter(|_| is_needed).filter_map(encode_event);
                    Some(updates.collect::<Arc<[_]>>()).filter(|updates| !updates.is_empty())
                }
                Err(expired) => {
                    tracing::warn!(%expired, "objects of network policies were missed; nodes read them anew");
                    position = store.view().revision();
                    self.updates.send(None).ok();
                    None
                }
            };
            if let Some(batch) = batch {
                // Without receivers nobody needs it.
                self.updates.send(Some(batch)).ok();
            }
        }
    }

    /// Opens a stream. Without a node, it has all objects.
    pub(crate) async fn open(self: &Arc<Self>, core: &Arc<Core>, node: Option<&str>) -> Result<Reply, Status> {
        // Subscribe before reading the state, so that no change is missed.
        let updates = self.updates.subscribe();
        let view = core.view_for(VersionConstraint::Newest).await?;
        let mut stream = PolicyStream {
            core: Arc::clone(core),
            stop: self.stop.clone(),
            updates,
            node: node.map(Arc::from),
            has_policies: node.is_none(),
            after: view.revision(),
            initial: VecDeque::new(),
        };
        let first = stream.begin(&view);
        let chunks = stream::unfold((stream, Some(first)), |(mut stream, first)| async move {
            let chunk = match first {
                Some(first) => first,
                None => stream.next().await?,
            };
            Some((Ok::<_, std::io::Error>(chunk), (stream, None)))
        });
        let mut reply = Response::new(Body::from_stream(chunks));
        reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(reply)
    }
}

/// The stream of one node.
struct PolicyStream {
    core: Arc<Core>,
    stop: CancellationToken,
    updates: broadcast::Receiver<Batch>,
    node: Option<Arc<str>>,
    /// Whether the node gets all pods and namespaces.
    has_policies: bool,
    /// Objects up to this revision are sent, or are in `initial`.
    after: Revision,
    /// Objects that are not sent yet.
    initial: VecDeque<Arc<Record>>,
}

impl PolicyStream {
    /// Starts with the objects of a view.
    fn begin(&mut self, view: &View) -> Bytes {
        let list = |group: &str, plural: &str| view.list(&Resource::new(group, plural), None).cloned();
        let policies: Vec<_> = list("networking.k8s.io", "networkpolicies").collect();
        self.has_policies |= !policies.is_empty();
        self.initial = policies.into();
        match self.node.as_deref().filter(|_| !self.has_policies) {
            Some(node) => self.initial.extend(view.on_node(node).cloned()),
            None => self.initial.extend(list("", "namespaces").chain(list("", "pods"))),
        }
        self.after = view.revision();
        let mut text = encode(&PolicyUpdate::Begin);
        if self.initial.is_empty() {
            text.extend(encode(&PolicyUpdate::Complete));
        }
        text.into()
    }

    /// Returns the next chunk; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if !self.initial.is_empty() {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK_SIZE
                && let Some(record) = self.initial.pop_front()
            {
                chunk.extend(update_of(&record).map(|update| encode(&update)).unwrap_or_default());
            }
            if self.initial.is_empty() {
                chunk.extend(encode(&PolicyUpdate::Complete));
            }
            return Some(chunk.into());
        }
        loop {
            let batch = tokio::select! {
                () = self.stop.cancelled() => return None,
                () = self.core.seam.sleep(HEARTBEAT) => return Some(Bytes::from_static(b"\n")),
                // A node that has missed something starts anew.
                batch = self.updates.recv() => batch.ok()??,
            };
            let new_updates = || batch.iter().filter(|update| update.revision > self.after);
            if !self.has_policies && new_updates().any(|update| update.scope == Scope::All) {
                let view = self.core.store.view();
                self.has_policies = true;
                return Some(self.begin(&view));
            }
            let is_needed = |update: &&EncodedUpdate| match &update.scope {
                Scope::All => true,
                Scope::Peers(node) => self.has_policies || *node == self.node,
            };
            let chunk: Vec<u8> =
                new_updates().filter(is_needed).flat_map(|update| update.line.iter().copied()).collect();
            if !chunk.is_empty() {
                return Some(chunk.into());
            }
        }
    }
}

/// The update for an event; `None` if nothing has changed that policies can select.
fn encode_event(event: &Event) -> Option<EncodedUpdate> {
    let key = event.key()?;
    let resource = key.resource();
    let is_policy = (&*resource.group, &*resource.plural) == ("networking.k8s.io", "networkpolicies");
    let is_selectable = resource.group.is_empty() && matches!(&*resource.plural, "namespaces" | "pods");
    if !is_policy && !is_selectable {
        return None;
    }
    let [before, after] =
        [&event.before, &event.after].map(|record| record.as_ref().and_then(|record| update_of(record)));
    if before == after {
        return None;
    }
    let (namespace, name) = (Arc::from(key.namespace()), Arc::from(key.name()));
    let node_of = |record: &Option<Arc<Record>>| record.as_ref()?.header.facts.pod()?.node.clone();
    let scope =
        if is_policy { Scope::All } else { Scope::Peers(node_of(&event.after).or_else(|| node_of(&event.before))) };
    let update = after.unwrap_or_else(|| match &*resource.plural {
        "networkpolicies" => PolicyUpdate::PolicyGone(namespace, name),
        "pods" => PolicyUpdate::PodGone(namespace, name),
        _ => PolicyUpdate::NamespaceGone(name),
    });
    Some(EncodedUpdate { revision: event.revision, scope, line: encode(&update).into() })
}

fn encode(update: &PolicyUpdate) -> Vec<u8> {
    // All keys are texts, so this cannot fail.
    let mut line = serde_json::to_vec(update).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Converts an object. Returns `None` for pods that are not bound, have ended, or use the network of their node.
fn update_of(record: &Record) -> Option<PolicyUpdate> {
    let (namespace, name) = (Arc::from(record.key.namespace()), Arc::from(record.key.name()));
    let labels = || record.header.labels.iter().cloned().collect_btree();
    match &*record.key.resource().plural {
        "networkpolicies" => {
            let PolicyBody { spec } = record.decode().ok()?;
            Some(PolicyUpdate::Policy { namespace, name, spec })
        }
        "namespaces" => Some(PolicyUpdate::Namespace { name, labels: labels() }),
        _ => {
            let facts = record.header.facts.pod()?;
            let node = facts.node.clone().filter(|node| !node.is_empty() && !facts.phase.is_terminal())?;
            let PodBody { spec, status } = record.decode().ok()?;
            if spec.host_network == Some(true) {
                return None;
            }
            let addresses = status.unwrap_or_default().pod_ips.into_iter().flatten();
            let addresses = addresses.filter_map(|address| address.ip?.parse().ok()).collect();
            let uid = record.header.uid.as_str().into();
            let pod = PeerPod { uid, node, labels: labels(), addresses, ports: spec.named() };
            Some(PolicyUpdate::Pod { namespace, name, pod })
        }
    }
}

#[derive(Deserialize)]
struct PolicyBody {
    #[serde(default)]
    spec: Value,
}

#[derive(Deserialize)]
struct PodBody {
    spec: PodPorts,
    #[serde(default)]
    status: Option<PodStatus>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStatus {
    #[serde(rename = "podIPs", default)]
    pod_ips: Option<Vec<PodAddress>>,
}

#[derive(Deserialize)]
struct PodAddress {
    #[serde(default)]
    ip: Option<String>,
}
