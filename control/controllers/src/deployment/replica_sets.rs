//! The ReplicaSets of a Deployment, distinguished by template.

use std::sync::Arc;

use api::facts::ReplicaSetFacts;
use api::json::{integer, items, text};
use api::meta::Timestamp;
use api::record::Record;
use api::view::View;
use serde_json::Value;

use super::{DESIRED_REPLICAS, DeploymentInfo, MAX_REPLICAS, REVISION, TEMPLATE_HASH};
use crate::decision::DecodeError;
use crate::objects::{managed_by, pods_resource};
use crate::replica_set::FAILURE;

/// One ReplicaSet.
#[derive(Clone, Debug)]
pub(super) struct ReplicaSetInfo {
    pub(super) record: Arc<Record>,
    pub(super) replicas: i32,
    pub(super) facts: ReplicaSetFacts,
    pub(super) revision: i64,
    /// Replicas of the Deployment when it last scaled this set.
    pub(super) desired: Option<i32>,
    /// Replicas that the Deployment then allowed over all sets.
    pub(super) allowed: Option<i32>,
    pub(super) min_ready_seconds: i64,
    /// Reason and message of its condition `ReplicaFailure`.
    pub(super) failure: Option<(String, String)>,
    /// `status.terminatingReplicas`, which is absent until the set's controller has counted.
    pub(super) terminating: Option<i32>,
    /// Whether any pod of the set has not ended, even one that is being deleted.
    pub(super) has_pods: bool,
    /// `metadata.creationTimestamp`, seconds since 1970.
    pub(super) created: i64,
    /// Its template without the hash label.
    template: Value,
    annotations: Value,
}

impl ReplicaSetInfo {
    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).and_then(Value::as_str)
    }
}

/// All ReplicaSets of a Deployment, and its template.
#[derive(Debug)]
pub(super) struct ReplicaSets {
    pub(super) template: Value,
    /// The set of the current template.
    pub(super) new: Option<ReplicaSetInfo>,
    /// The other sets, oldest first.
    pub(super) old: Vec<ReplicaSetInfo>,
}

impl ReplicaSets {
    pub(super) fn of(
        view: &View,
        deployment: &DeploymentInfo<'_>,
        records: &[&Arc<Record>],
    ) -> Result<Self, DecodeError> {
        let value: Value = deployment.record.decode()?;
        let template = value.pointer("/spec/template").cloned().unwrap_or_default();
        let mut sets = records.iter().map(|record| read_replica_set(view, record)).collect::<Result<Vec<_>, _>>()?;
        sets.sort_by(|a, b| (a.created, a.record.key.name()).cmp(&(b.created, b.record.key.name())));
        // Of several sets with this template, the oldest is the current one, so that duplicates don't alternate.
        let wanted = without_hash(template.clone());
        let new = sets.iter().position(|set| set.template == wanted).map(|at| sets.remove(at));
        Ok(Self { template, new, old: sets })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ReplicaSetInfo> {
        self.old.iter().chain(&self.new)
    }

    /// The sets that should have pods.
    pub(super) fn active(&self) -> impl Iterator<Item = &ReplicaSetInfo> {
        self.all().filter(|set| set.replicas > 0)
    }

    /// Revision number that the current template has, or will get.
    pub(super) fn current_revision(&self) -> i64 {
        let next = self.old.iter().map(|set| set.revision).max().unwrap_or(0).saturating_add(1);
        self.new.as_ref().map_or(next, |new| new.revision.max(next))
    }
}

fn without_hash(mut template: Value) -> Value {
    if let Some(metadata) = template.get_mut("metadata") {
        // A template without labels equals one with nothing but the hash.
        let mut labels = metadata["labels"].as_object().cloned().unwrap_or_default();
        labels.remove(TEMPLATE_HASH);
        metadata["labels"] = labels.into();
    }
    template
}

fn read_replica_set(view: &View, record: &Arc<Record>) -> Result<ReplicaSetInfo, DecodeError> {
    let value: Value = record.decode()?;
    let template = without_hash(value.pointer("/spec/template").cloned().unwrap_or_default());
    let annotations = value.pointer("/metadata/annotations").cloned().unwrap_or_default();
    let annotation = |name: &str| annotations.get(name)?.as_str();
    let failure = items(&value, "/status/conditions").iter().find(|condition| condition["type"] == FAILURE);
    let has_not_ended = |pod: &Arc<Record>| pod.header.facts.pod().is_some_and(|facts| !facts.phase.is_terminal());
    let facts = record.header.facts.replica_set().copied().unwrap_or_default();
    Ok(ReplicaSetInfo {
        record: Arc::clone(record),
        replicas: facts.replicas,
        facts,
        revision: annotation(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0),
        desired: annotation(DESIRED_REPLICAS).and_then(|text| text.parse().ok()),
        allowed: annotation(MAX_REPLICAS).and_then(|text| text.parse().ok()),
        min_ready_seconds: integer(&value, "/spec/minReadySeconds"),
        failure: failure.map(|failure| (text(failure, "/reason").to_owned(), text(failure, "/message").to_owned())),
        terminating: value["status"]["terminatingReplicas"].as_i64().and_then(|count| count.try_into().ok()),
        has_pods: managed_by(view, record, &pods_resource()).any(has_not_ended),
        created: api::time::at(&value, "/metadata/creationTimestamp").map_or(0, Timestamp::as_second),
        template,
        annotations: annotations.clone(),
    })
}
