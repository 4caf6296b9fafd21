//! Deletes finished Jobs after `spec.ttlSecondsAfterFinished`.

use std::time::Duration;

use api::change::{Change, Propagation};
use api::meta::{Key, Timestamp};
use api::view::{Event, View};
use k8s_openapi::api::batch::v1::{Job, JobStatus};

use crate::decision::{Decision, DecodeError};

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let key = event.after.as_ref().map(|record| &record.key);
    key.filter(|key| key.is_resource("batch", "jobs")).cloned().into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else { return Ok(decision) };
    let job: Job = record.decode()?;
    let seconds = job.spec.and_then(|spec| u64::try_from(spec.ttl_seconds_after_finished?).ok());
    let finished = job.status.as_ref().and_then(finished_at);
    let (Some(seconds), Some(finished)) = (seconds, finished) else { return Ok(decision) };
    let end = finished.checked_add(Duration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
    if end > now {
        decision.requeue(end);
        return Ok(decision);
    }
    decision.change(Change::Delete {
        key: key.clone(),
        uid: record.header.uid.clone(),
        // The time may have been extended.
        if_revision: Some(record.revision),
        propagation: Propagation::Foreground,
        grace: None,
    });
    Ok(decision)
}

/// Time at which a Job completed or failed.
fn finished_at(status: &JobStatus) -> Option<Timestamp> {
    let mut conditions = status.conditions.iter().flatten();
    let end = conditions.find(|one| matches!(one.type_.as_str(), "Complete" | "Failed") && one.status == "True")?;
    end.last_transition_time.as_ref().map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{NOW, at, key, lines, time, view};
    use serde_json::json;

    #[test]
    fn a_finished_job_is_deleted_after_its_time_to_live() {
        let decide_about = |spec: serde_json::Value, condition: &str| {
            let conditions = json!([{"type": condition, "status": "True", "lastTransitionTime": time(NOW - 10)}]);
            let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": "default"},
                "spec": spec, "status": {"conditions": conditions}});
            decide(&view(vec![job]), &key("batch", "jobs", "default", "j"), at(NOW)).unwrap()
        };
        let expired = decide_about(json!({"ttlSecondsAfterFinished": 10}), "Complete");
        assert_eq!(lines(&expired), ["delete jobs j Foreground"]);
        assert_eq!(lines(&decide_about(json!({"ttlSecondsAfterFinished": 0}), "Failed")).len(), 1);
        let waiting = decide_about(json!({"ttlSecondsAfterFinished": 15}), "Complete");
        assert_eq!((lines(&waiting).len(), waiting.requeue_at), (0, Some(at(NOW + 5))));
        assert_eq!(decide_about(json!({"ttlSecondsAfterFinished": 0}), "Suspended"), Decision::nothing());
        assert_eq!(decide_about(json!({}), "Complete"), Decision::nothing());
    }
}
