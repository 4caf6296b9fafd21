//! New pods of a Job.

use api::change::Change;
use api::view::View;
use serde_json::{Value, json};

use super::indexes::IndexSet;
use super::info::JobInfo;
use super::pods::{FAILURES, IGNORED_FAILURES, INDEX, JobPod, TRACKING};
use super::tally::Tally;
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{hash, name_with_suffix, pod_from_template, pods_resource};

/// Environment variable with the index of a pod.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// Length of the random-looking end of a name.
const SUFFIX_LENGTH: usize = 5;
/// Longest name without that end, as in Kubernetes.
const BASE_MAX: usize = 57;

/// Creates `count` pods of a Job without indexes.
pub(super) fn create_pods(
    view: &View,
    job: &JobInfo<'_>,
    count: usize,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let template = template(job)?;
    for nth in 0..count {
        create(view, job, &template, job.record.key.name(), nth, decision);
    }
    Ok(())
}

/// Creates a pod for each index.
pub(super) fn create_indexed_pods(
    view: &View,
    job: &JobInfo<'_>,
    tally: &Tally<'_>,
    indexes: &[i32],
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let mut template = template(job)?;
    add_index_variable(&mut template);
    let job_name = job.record.key.name();
    for (nth, index) in indexes.iter().enumerate() {
        let mut template = template.clone();
        template["spec"]["hostname"] = json!(format!("{job_name}-{index}"));
        template["metadata"]["labels"][INDEX] = json!(index.to_string());
        template["metadata"]["annotations"][INDEX] = json!(index.to_string());
        for (name, count) in failure_counts(job, tally, *index) {
            template["metadata"]["annotations"][name] = json!(count.to_string());
        }
        let end = format!("-{index}");
        let base: String = job_name.chars().take(BASE_MAX - end.len()).chain(end.chars()).collect();
        create(view, job, &template, &base, nth, decision);
    }
    Ok(())
}

/// Indexes that need no pod: they are completed, have failed for good, or have a pod.
pub(super) fn settled_indexes(job: &JobInfo<'_>, tally: &Tally<'_>) -> IndexSet {
    let has_pod = |pod: &&JobPod<'_>| pod.is_active() || (pod.is_terminating() && job.waits_for_end());
    let occupied = job.pods.iter().filter(has_pod).filter_map(|pod| pod.index);
    tally.failed_indexes.iter().fold(tally.completed_indexes.with(occupied), |all, more| all.union(more))
}

fn template(job: &JobInfo<'_>) -> Result<Value, DecodeError> {
    let mut object: Value = job.record.decode()?;
    let mut template = object.pointer_mut("/spec/template").map(Value::take).unwrap_or_default();
    let finalizers = template["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    let others = finalizers.into_iter().filter(|finalizer| finalizer != TRACKING);
    template["metadata"]["finalizers"] = others.chain([json!(TRACKING)]).collect();
    Ok(template)
}

/// Gives all containers the variable with the index, unless they have one of its name.
fn add_index_variable(template: &mut Value) {
    let variable = json!({
        "name": INDEX_VARIABLE, "valueFrom": {"fieldRef": {"fieldPath": format!("metadata.labels['{INDEX}']")}},
    });
    for list in ["initContainers", "containers"] {
        for container in api::json::items_mut(&mut template["spec"], list) {
            let is_set = api::json::items(container, "/env").iter().any(|one| one["name"] == INDEX_VARIABLE);
            match container["env"].as_array_mut() {
                _ if is_set => {}
                Some(variables) => variables.push(variable.clone()),
                None => container["env"] = json!([variable]),
            }
        }
    }
}

/// Annotations with the failures of an index, if the Job has a limit for each.
fn failure_counts(job: &JobInfo<'_>, tally: &Tally<'_>, index: i32) -> Vec<(&'static str, i32)> {
    if job.spec.backoff_limit_per_index.is_none() {
        return Vec::new();
    }
    let (counted, ignored) = tally.unreplaced.get(&index).map_or((0, 0), |last| {
        let (counted, ignored) = last.earlier_failures();
        if job.failure_counts(last) { (counted + 1, ignored) } else { (counted, ignored + 1) }
    });
    let ignored = (ignored > 0).then_some((IGNORED_FAILURES, ignored));
    [(FAILURES, counted)].into_iter().chain(ignored).collect()
}

fn create(view: &View, job: &JobInfo<'_>, template: &Value, base: &str, nth: usize, decision: &mut Decision) {
    // As for a ReplicaSet: the same decision taken twice collides.
    let parts = [job.record.header.uid.as_str(), &view.revision().to_string(), &nth.to_string()];
    let name = name_with_suffix(base, &hash(&parts, SUFFIX_LENGTH));
    let mut object = pod_from_template(job.record, ("batch/v1", "Job"), template, &name);
    object["metadata"]["generateName"] = json!(format!("{base}-"));
    let event = EventTemplate {
        about: job.record.key.clone(),
        uid: job.record.header.uid.clone(),
        on_success: Some(("SuccessfulCreate", format!("Created pod: {name}"))),
        warning: false,
        on_failure: Some(("FailedCreate", "Error creating".into())),
    };
    decision.change_with_event(Change::Create { resource: pods_resource(), object }, event);
}
