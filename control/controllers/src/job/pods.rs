//! Pods of a Job, as its decisions see them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::change::Change;
use api::facts::{Phase, PodFacts};
use api::meta::Timestamp;
use api::record::Record;
use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use serde::Deserialize;
use serde_json::json;

use crate::decision::DecodeError;
use crate::objects::{patch, split_finalizers};

/// The finalizer of pods that are not counted in the status of their Job yet.
pub(crate) const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// Label and annotation with the index of a pod.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Annotation: number of earlier failures of the index that count towards its limit.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation: number of earlier failures of the index that a rule ignored.
pub(super) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Content of a pod that decisions read beyond the header.
#[derive(Clone, Debug, Default, Deserialize)]
struct PodContent {
    metadata: PodMetadata,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodMetadata {
    annotations: BTreeMap<String, String>,
    finalizers: Vec<String>,
    deletion_grace_period_seconds: Option<u32>,
}

/// A pod of a Job.
#[derive(Clone, Debug)]
pub(super) struct JobPod<'a> {
    pub(super) record: &'a Arc<Record>,
    pub(super) facts: &'a PodFacts,
    /// Index of a pod of an indexed Job.
    pub(super) index: Option<i32>,
    /// Whether the pod has the finalizer.
    pub(super) is_tracked: bool,
    /// Empty for pods whose header says enough: running ones, and those that were counted.
    content: PodContent,
}

impl<'a> JobPod<'a> {
    /// Reads a pod; `None` if it is not a pod. `whole`: also the content of running pods.
    pub(super) fn read(record: &'a Arc<Record>, whole: bool) -> Result<Option<Self>, DecodeError> {
        let Some(facts) = record.header.facts.pod() else { return Ok(None) };
        let index = record.label(INDEX).and_then(|index| index.parse().ok()).filter(|index| *index >= 0);
        let has_ended = facts.phase.is_terminal() || record.header.deletion.is_some();
        let mut pod =
            Self { record, facts, index, is_tracked: record.header.finalizers, content: PodContent::default() };
        if record.header.finalizers && (has_ended || whole) {
            pod.content = record.decode()?;
            pod.is_tracked = pod.content.metadata.finalizers.iter().any(|finalizer| finalizer == TRACKING);
        }
        Ok(Some(pod))
    }

    /// Status of a pod that ended and is not counted yet.
    pub(super) fn status(&self) -> &PodStatus {
        &self.content.status
    }

    pub(super) fn uid(&self) -> &str {
        self.record.header.uid.as_str()
    }

    /// Whether the pod is neither finished nor being deleted.
    pub(super) fn is_active(&self) -> bool {
        !self.facts.phase.is_terminal() && self.record.header.deletion.is_none()
    }

    /// Whether the pod is being deleted and has not finished.
    pub(super) fn is_terminating(&self) -> bool {
        !self.facts.phase.is_terminal() && self.record.header.deletion.is_some()
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.facts.phase == Phase::Succeeded
    }

    /// Number of restarts of all containers of a pod that still runs.
    pub(super) fn restarts(&self) -> i32 {
        let lists = [&self.content.status.init_container_statuses, &self.content.status.container_statuses];
        let containers = lists.into_iter().flatten().flatten();
        if self.facts.phase.is_terminal() { 0 } else { containers.map(|container| container.restart_count).sum() }
    }

    /// Number of failures of the index before this pod: those that count, and those that a rule ignored.
    pub(super) fn earlier_failures(&self) -> (i32, i32) {
        let number = |name: &str| self.content.metadata.annotations.get(name)?.parse().ok().filter(|count| *count >= 0);
        (number(FAILURES).unwrap_or(0), number(IGNORED_FAILURES).unwrap_or(0))
    }

    /// Time at which the pod ended: that of its last container, else that at which it became unready or was deleted.
    pub(super) fn ended(&self) -> Result<Timestamp, DecodeError> {
        let PodContent { metadata, status } = self.record.decode()?;
        let containers = status.container_statuses.unwrap_or_default();
        let ends: Option<Vec<Timestamp>> = containers.iter().map(ended).collect();
        let last_end = ends.and_then(|ends| ends.into_iter().max());
        let unready = || {
            let mut conditions = status.conditions.iter().flatten();
            let ready = conditions.find(|one| one.type_ == "Ready" && one.status == "False")?;
            Some(ready.last_transition_time.as_ref()?.0)
        };
        let deleted = || {
            let grace = Duration::from_secs(metadata.deletion_grace_period_seconds.unwrap_or(0).into());
            Timestamp::from_second(self.record.header.deletion?).ok()?.checked_sub(grace).ok()
        };
        let created = || Timestamp::from_second(self.facts.created).unwrap_or_default();
        Ok(last_end.or_else(unready).or_else(deleted).unwrap_or_else(created))
    }

    /// Removes the finalizer, on condition that the pod is unchanged. `None` if it has none.
    pub(super) fn release(&self) -> Result<Option<Change>, DecodeError> {
        if self.is_tracked { release(self.record) } else { Ok(None) }
    }
}

/// Removes the finalizer of a pod, on condition that it is unchanged. `None` if it has none.
pub(super) fn release(pod: &Record) -> Result<Option<Change>, DecodeError> {
    let (is_tracked, others) = split_finalizers(pod, TRACKING)?;
    Ok(is_tracked.then(|| patch(pod, None, json!({"metadata": {"finalizers": others}}))))
}

/// Time at which a container ended; `None` while it runs.
fn ended(container: &ContainerStatus) -> Option<Timestamp> {
    let terminated = container.state.as_ref()?.terminated.as_ref()?;
    terminated.finished_at.as_ref().map(|time| time.0)
}
