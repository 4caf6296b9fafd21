//! Selection of pods that a node terminates to make room for a critical one: a pure decision. As few pods as possible
//! go, and of them those of the lowest QoS class ("Guaranteed Scheduling For Critical Add-On Pods" in the Kubernetes
//! documentation).

use std::cmp::Ordering;

use runtime_contract::QosClass;

use crate::allocation::{InsufficientResource, ResourceAmounts};

/// A pod that may be preempted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreemptionCandidate<T> {
    /// The pod.
    pub pod: T,
    /// Its QoS class.
    pub class: QosClass,
    /// Resources that are free once it has ended.
    pub requests: ResourceAmounts,
}

/// Missing amounts, in the order of [`ResourceAmounts::amounts`].
type MissingAmounts = [u64; ResourceAmounts::NAMES.len()];

/// The pods to preempt, or the amounts that are missing even without all candidates.
pub(crate) fn select_pods<T: Copy>(
    candidates: &[PreemptionCandidate<T>],
    insufficient: &[InsufficientResource],
) -> Result<Vec<T>, String> {
    let missing = ResourceAmounts::NAMES.map(|name| {
        insufficient
            .iter()
            .find(|resource| resource.resource == name)
            .map_or(0, |resource| (resource.requested + resource.used).saturating_sub(resource.capacity))
    });
    let of_class =
        |class| candidates.iter().filter(move |candidate| candidate.class == class).copied().collect::<Vec<_>>();
    let [best_effort, burstable, guaranteed] =
        [QosClass::BestEffort, QosClass::Burstable, QosClass::Guaranteed].map(of_class);
    let still_missing = missing_after(missing, candidates);
    if still_missing.iter().any(|amount| *amount > 0) {
        return Err(failure_message(still_missing));
    }
    // From each class take only what is still missing once all pods of lower classes, and those already selected, have
    // ended.
    let missing_after_lesser = missing_after(missing_after(missing, &best_effort), &burstable);
    let guaranteed = select_nearest(guaranteed, missing_after_lesser);
    let missing = missing_after(missing, &guaranteed);
    let burstable = select_nearest(burstable, missing_after(missing, &best_effort));
    let best_effort = select_nearest(best_effort, missing_after(missing, &burstable));
    Ok(best_effort.iter().chain(&burstable).chain(&guaranteed).map(|candidate| candidate.pod).collect())
}

fn missing_after<T>(missing: MissingAmounts, pods: &[PreemptionCandidate<T>]) -> MissingAmounts {
    pods.iter().fold(missing, |missing, pod| {
        let mut left = missing;
        left.iter_mut().zip(pod.requests.amounts()).for_each(|(left, amount)| *left = left.saturating_sub(amount));
        left
    })
}

/// Selects pods one after another, each time the one that brings the node nearest to the missing amounts; of two equal
/// ones the smaller.
fn select_nearest<T: Copy>(
    mut pods: Vec<PreemptionCandidate<T>>,
    mut missing: MissingAmounts,
) -> Vec<PreemptionCandidate<T>> {
    let mut selected = Vec::new();
    while missing.iter().any(|amount| *amount > 0) {
        let size = |pod: &PreemptionCandidate<T>| (pod.requests.memory, pod.requests.cpu_milli);
        let order = |a: &PreemptionCandidate<T>, b: &PreemptionCandidate<T>| -> Ordering {
            distance(missing, a.requests).total_cmp(&distance(missing, b.requests)).then_with(|| size(a).cmp(&size(b)))
        };
        let Some(next) = (0..pods.len()).min_by(|&a, &b| order(&pods[a], &pods[b])) else { return selected };
        let next = pods.swap_remove(next);
        missing = missing_after(missing, &[next]);
        selected.push(next);
    }
    selected
}

/// Distance of a node from having enough once a pod has ended: the sum of the squared missing shares of all resources.
fn distance(missing: MissingAmounts, holds: ResourceAmounts) -> f64 {
    let missing_share = |(missing, amount): (u64, u64)| {
        #[allow(clippy::cast_precision_loss, reason = "only compared")]
        let missing_share = if missing == 0 { 0.0 } else { missing.saturating_sub(amount) as f64 / missing as f64 };
        missing_share * missing_share
    };
    missing.into_iter().zip(holds.amounts()).map(missing_share).sum()
}

fn failure_message(missing: MissingAmounts) -> String {
    let resources = ResourceAmounts::NAMES.into_iter().zip(missing).filter(|(_, amount)| *amount > 0);
    let all: String = resources.map(|(name, amount)| format!("(res: {name}, q: {amount}), ")).collect();
    format!("no set of running pods found to reclaim resources: [{all}]")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Selects pods if this much cpu and memory is missing. A pod is its name, class, cpu and memory.
    fn check(cpu: u64, memory: u64, pods: &[(&'static str, QosClass, u64, u64)], expected: Result<&[&str], &str>) {
        let missing = |resource: &'static str, requested| InsufficientResource {
            resource: resource.into(),
            requested,
            used: 0,
            capacity: 0,
        };
        let insufficient = [missing("cpu", cpu), missing("memory", memory)];
        let candidate = |&(name, class, cpu_milli, memory)| {
            let holds = ResourceAmounts { cpu_milli, memory, pods: 1, ..ResourceAmounts::default() };
            PreemptionCandidate { pod: name, class, requests: holds }
        };
        let candidates: Vec<_> = pods.iter().map(candidate).collect();
        let selected = select_pods(&candidates, &insufficient);
        assert_eq!(selected.as_deref(), expected.map_err(ToOwned::to_owned).as_deref(), "{cpu} {memory} of {pods:?}");
    }

    #[test]
    fn few_pods_are_preempted_and_lower_classes_first() {
        let low = QosClass::BestEffort;
        let middle = QosClass::Burstable;
        let high = QosClass::Guaranteed;
        let pods = [("b", low, 0, 0), ("s", middle, 100, 100), ("l", middle, 300, 300), ("g", high, 500, 500)];
        check(0, 0, &pods, Ok(&[]));
        check(50, 50, &pods, Ok(&["s"]));
        check(200, 0, &pods, Ok(&["l"]));
        check(400, 0, &pods, Ok(&["l", "s"]));
        check(700, 0, &pods, Ok(&["l", "g"]));
        check(100, 300, &pods, Ok(&["l"]));
        let why = "no set of running pods found to reclaim resources: [(res: cpu, q: 100), ]";
        check(1000, 0, &pods, Err(why));
    }
}
