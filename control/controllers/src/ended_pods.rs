//! Deletes the oldest pods that have ended, when the cluster has too many of them.

use api::meta::{Key, Timestamp};
use api::record::Record;
use api::view::{Event, View};

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, pods_resource};

/// Ended pods that stay (`terminated-pod-gc-threshold` of kube-controller-manager).
const ENDED_MAX: usize = 12_500;

/// The only key: one decision is about all pods.
pub(crate) fn all(_: &View) -> Vec<Key> {
    Key::new(&pods_resource(), "default", "ended").into_iter().collect()
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let has_just_ended =
        event.after.as_deref().is_some_and(has_ended) && !event.before.as_deref().is_some_and(has_ended);
    if has_just_ended && view.len() > ENDED_MAX { all(view) } else { Vec::new() }
}

#[allow(clippy::unnecessary_wraps, reason = "the signature of all controllers")]
pub(crate) fn decide(view: &View, _: &Key, _: Timestamp) -> Result<Decision, DecodeError> {
    Ok(keep_newest(view, ENDED_MAX))
}

fn has_ended(pod: &Record) -> bool {
    pod.header.deletion.is_none() && pod.header.facts.pod().is_some_and(|facts| facts.phase.is_terminal())
}

fn keep_newest(view: &View, count: usize) -> Decision {
    let mut decision = Decision::nothing();
    let mut ended: Vec<_> = view.list(&pods_resource(), None).filter(|pod| has_ended(pod)).collect();
    let surplus = ended.len().saturating_sub(count);
    if surplus > 0 {
        ended.select_nth_unstable_by_key(surplus - 1, |pod| {
            (pod.header.facts.pod().map(|facts| facts.created), &pod.key)
        });
        ended.iter().take(surplus).for_each(|pod| decision.change(delete(pod)));
    }
    decision
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::test_support::{NOW, lines, time, view};

    #[test]
    fn the_oldest_of_too_many_ended_pods_are_deleted() {
        let pods = [("a", "Succeeded", 10), ("b", "Failed", 30), ("c", "Running", 40), ("d", "Succeeded", 20)];
        let view = view(
            pods.map(|(name, phase, age)| {
                let metadata = json!({"name": name, "namespace": "default", "creationTimestamp": time(NOW - age)});
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {"phase": phase}})
            })
            .into(),
        );
        assert_eq!(lines(&super::keep_newest(&view, 2)), ["delete pods b Background"]);
        assert!(super::keep_newest(&view, 3).steps.is_empty());
    }
}
