//! The ReplicaSets of a Deployment, distinguished by template.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::facts::ReplicaSetFacts;
use api::json::{items, text};
use api::record::Record;
use api::view::View;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::{DESIRED_REPLICAS, DeploymentInfo, REVISION, TEMPLATE_HASH};
use crate::decision::DecodeError;
use crate::objects::{decode, managed_by};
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
    /// `status.terminatingReplicas`, which is absent until the set's controller has counted.
    pub(super) terminating: Option<i32>,
    /// Whether any pod of the set exists, whatever its state.
    pub(super) has_pods: bool,
    created: String,
    template: Value,
    annotations: Value,
}

impl ReplicaSetInfo {
    /// Reason and message of its condition `ReplicaFailure`.
    pub(super) fn failure(&self) -> Option<(String, String)> {
        let set: Value = self.record.decode().ok()?;
        let failure = items(&set, "/status/conditions").iter().find(|condition| condition["type"] == FAILURE)?;
        Some((text(failure, "/reason").to_owned(), text(failure, "/message").to_owned()))
    }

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
        let value: Value = decode(deployment.record)?;
        let template = value.pointer("/spec/template").cloned().unwrap_or_default();
        let mut sets = records.iter().map(|record| read_replica_set(view, record)).collect::<Result<Vec<_>, _>>()?;
        sets.sort_by(|a, b| (&a.created, a.record.key.name()).cmp(&(&b.created, b.record.key.name())));
        // Of several sets with this template, the oldest is the current one, so that duplicates don't alternate.
        let new = sets.iter().position(|set| set.template == template).map(|at| sets.remove(at));
        Ok(Self { template, new, old: sets })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ReplicaSetInfo> {
        self.old.iter().chain(&self.new)
    }

    /// Revision number for a new template.
    pub(super) fn next_revision(&self) -> i64 {
        self.all().map(|set| set.revision).max().unwrap_or(0) + 1
    }
}

fn read_replica_set(view: &View, record: &Arc<Record>) -> Result<ReplicaSetInfo, DecodeError> {
    let value: Value = decode(record)?;
    let mut template = value.pointer("/spec/template").cloned().unwrap_or_default();
    if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(TEMPLATE_HASH);
    }
    let annotations = value.pointer("/metadata/annotations").cloned().unwrap_or_default();
    let annotation = |name: &str| annotations.get(name)?.as_str();
    let created = value.pointer("/metadata/creationTimestamp").and_then(Value::as_str).unwrap_or_default();
    let facts = record.header.facts.replica_set().copied().unwrap_or_default();
    Ok(ReplicaSetInfo {
        record: Arc::clone(record),
        replicas: facts.replicas,
        facts,
        revision: annotation(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0),
        desired: annotation(DESIRED_REPLICAS).and_then(|text| text.parse().ok()),
        terminating: value["status"]["terminatingReplicas"].as_i64().and_then(|count| count.try_into().ok()),
        has_pods: managed_by(view, record, &crate::objects::pods_resource()).next().is_some(),
        created: created.to_owned(),
        template,
        annotations: annotations.clone(),
    })
}

pub(super) fn annotations(metadata: &ObjectMeta) -> BTreeMap<String, String> {
    metadata.annotations.clone().unwrap_or_default()
}
