//! The part of a pod that placing it, or other pods beside it, depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::facts::Amounts;
use api::host_ports::{HostPort, host_ports};
use api::json::{Omitted, items, text};
use api::meta::Uid;
use api::pod_requests::{extended_requests, scored_requests};
use api::record::Record;
use api::storage::claims_of_pod;
use serde_json::Value;

use crate::disks::{Disk, disks};
use crate::plugins::{Annotations, Plugins, annotations_of_pod};
use crate::profiles;
use crate::rules::affinity::PodTerms;
use crate::rules::spread::SpreadConstraint;

/// Labels of an object, sorted by key.
pub(crate) type Labels = Arc<[(Arc<str>, Arc<str>)]>;

/// Requirements and properties of a pod. Pods of one template have equal ones, so the scheduler stores and evaluates
/// them once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PodNeeds {
    pub(crate) namespace: Arc<str>,
    pub(crate) labels: Labels,
    pub(crate) requests: Amounts,
    /// CPU and memory for comparisons of nodes.
    pub(crate) scored: [u64; 2],
    /// Requested amounts of resources that facts don't count: huge pages, devices.
    pub(crate) extended: BTreeMap<String, u64>,
    /// Whether the pod has `resourceClaims`.
    pub(crate) has_device_claims: bool,
    pub(crate) tolerations: Vec<Value>,
    pub(crate) node_selector: Vec<(String, String)>,
    pub(crate) node_affinity: Value,
    pub(crate) images: Vec<String>,
    pub(crate) ports: Vec<HostPort>,
    pub(crate) disks: Vec<Disk>,
    /// Names of the pod's claims, and whether each belongs to an `ephemeral` volume of the pod.
    pub(crate) claims: Vec<(String, bool)>,
    /// Name and UID of a pod with `ephemeral` volumes, which must own their claims.
    pub(crate) claim_owner: Option<Box<(String, Uid)>>,
    pub(crate) spread: Vec<SpreadConstraint>,
    pub(crate) pod_terms: PodTerms,
    /// `kind` and name of the controller, whose selector says which pods belong together.
    pub(crate) controller: Option<(Arc<str>, Arc<str>)>,
    pub(crate) runtime_class: String,
    /// `schedulerName`.
    pub(crate) scheduler: Arc<str>,
    /// Annotations that plugins read.
    pub(crate) annotations: Annotations,
}

impl PodNeeds {
    /// Value of a label.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(name, _)| &**name == key).map(|(_, value)| &**value)
    }
}

/// A pod, decoded once.
#[derive(Clone, Debug)]
pub(crate) struct DecodedPod {
    pub(crate) needs: PodNeeds,
    /// Whether the pod has scheduling gates (KEP-3521).
    pub(crate) is_gated: bool,
    /// Whether the pod may take the room of less important ones (`preemptionPolicy`).
    pub(crate) may_preempt: bool,
}

/// Large parts of a pod that do not matter for its place.
const UNREAD: Omitted = {
    const CONTAINER: Omitted = Omitted::fields(&[
        "args",
        "command",
        "env",
        "envFrom",
        "lifecycle",
        "livenessProbe",
        "readinessProbe",
        "securityContext",
        "startupProbe",
        "volumeMounts",
    ]);
    const VOLUME: Omitted = Omitted::fields(&["configMap", "downwardAPI", "projected", "secret"]);
    const SPEC: Omitted = Omitted {
        fields: &[],
        below: &[("containers", CONTAINER), ("initContainers", CONTAINER), ("volumes", VOLUME)],
    };
    Omitted {
        fields: &[],
        below: &[("metadata", Omitted::fields(&["annotations", "labels", "managedFields"])), ("spec", SPEC)],
    }
};

impl DecodedPod {
    /// Decodes a stored pod; `None` if it is damaged.
    pub(crate) fn of(record: &Record, plugins: &Plugins) -> Option<Self> {
        let facts = record.header.facts.pod()?;
        let pod = record.decode_without(UNREAD).ok()?;
        let (spec, status) = (&pod["spec"], &pod["status"]);
        let claims: Vec<_> = claims_of_pod(&pod).collect();
        let has_own_claims = claims.iter().any(|(_, is_own)| *is_own);
        let selector = spec["nodeSelector"].as_object().into_iter().flatten();
        let selector = selector.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()));
        let containers = items(spec, "/initContainers").iter().chain(items(spec, "/containers"));
        let images = containers.map(|container| full_image_name(text(container, "/image")));
        let affinity = &spec["affinity"];
        let scored = scored_requests(spec, status);
        let needs = PodNeeds {
            namespace: record.key.namespace().into(),
            labels: Arc::clone(&record.header.labels),
            requests: facts.requests,
            scored,
            extended: extended_requests(spec),
            has_device_claims: !items(spec, "/resourceClaims").is_empty(),
            tolerations: items(spec, "/tolerations").to_vec(),
            node_selector: selector.collect(),
            node_affinity: affinity["nodeAffinity"].clone(),
            images: images.collect(),
            ports: host_ports(spec),
            disks: disks(spec),
            claim_owner: has_own_claims.then(|| Box::new((record.key.name().to_owned(), record.header.uid.clone()))),
            claims,
            spread: items(spec, "/topologySpreadConstraints").iter().map(SpreadConstraint::of).collect(),
            pod_terms: PodTerms::of(affinity, record.key.namespace()),
            controller: record.controller().map(|owner| (Arc::clone(&owner.kind), Arc::clone(&owner.name))),
            runtime_class: text(spec, "/runtimeClassName").to_owned(),
            scheduler: facts.scheduler.clone().unwrap_or_else(|| profiles::DEFAULT.into()),
            annotations: annotations_of_pod(plugins, record),
        };
        let is_gated = !items(spec, "/schedulingGates").is_empty();
        Some(Self { needs, is_gated, may_preempt: text(spec, "/preemptionPolicy") != "Never" })
    }
}

/// The name by which nodes list an image: with the tag that a reference omits.
pub(crate) fn full_image_name(reference: &str) -> String {
    let last = reference.rsplit('/').next().unwrap_or_default();
    if last.contains(':') { reference.to_owned() } else { format!("{reference}:latest") }
}
