//! Assessment of eviction signals: the node's pressures, and the threshold to act upon. A pure decision.

use std::collections::{BTreeMap, BTreeSet};

use node_client::time::later;
use seam::Timestamp;
use std_ext::CollectBTree;

use super::signals::{SignalObservation, SignalObservations};
use crate::node_state::Pressure;
use crate::protection::{Protection, Threshold};

/// State from earlier assessments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThresholdHistory {
    /// Time since which a threshold is met, by its index in the settings.
    met_since: BTreeMap<usize, Timestamp>,
    /// Time at which a pressure was last seen.
    last_seen: BTreeMap<Pressure, Timestamp>,
    /// Thresholds that were acted upon and whose minimum reclaim has not been reached.
    unresolved: BTreeSet<usize>,
}

/// Result of an assessment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Assessment {
    /// Present pressures.
    pub pressures: BTreeSet<Pressure>,
    /// The threshold to act upon now, with its observation.
    pub exceeded: Option<(Threshold, SignalObservation)>,
}

/// Assesses the signals. A pressure begins with its threshold and ends after a transition period; actions wait for the
/// threshold's grace period.
pub(crate) fn assess(
    protection: &Protection,
    observations: &SignalObservations,
    history: &mut ThresholdHistory,
    now: Timestamp,
) -> Assessment {
    let thresholds = protection.thresholds.iter().enumerate();
    let applies = |threshold: &Threshold| !threshold.own_disk_only || observations.separate_image_fs;
    let read = thresholds.filter(|(_, threshold)| applies(threshold));
    let read = read.filter_map(|(index, threshold)| Some((index, *threshold, observations.get(threshold.signal)?)));
    let met: Vec<(usize, Threshold, SignalObservation)> = read
        .filter(|(index, threshold, observation)| is_met(threshold, observation, history.unresolved.contains(index)))
        .collect();
    history.met_since.retain(|index, _| met.iter().any(|(met_index, ..)| met_index == index));
    for (index, threshold, _) in &met {
        history.met_since.entry(*index).or_insert(now);
        history.last_seen.insert(Pressure::of(threshold.signal), now);
    }
    history.last_seen.retain(|_, last_seen| *last_seen == now || later(*last_seen, protection.transition) > now);
    let is_due = |index: &usize, threshold: &Threshold| {
        history.met_since.get(index).is_some_and(|since| later(*since, threshold.grace) <= now)
    };
    let due_thresholds: Vec<_> = met.into_iter().filter(|(index, threshold, _)| is_due(index, threshold)).collect();
    history.unresolved = due_thresholds.iter().map(|(index, ..)| *index).collect_btree();
    // Of one signal, a hard threshold comes before a soft one.
    let first = due_thresholds.into_iter().min_by_key(|(_, threshold, _)| (threshold.signal, !threshold.is_hard()));
    Assessment {
        pressures: history.last_seen.keys().copied().collect_btree(),
        exceeded: first.map(|(_, threshold, observation)| (threshold, observation)),
    }
}

/// Whether too little is available. A threshold that was acted upon stays met until the minimum reclaim is available,
/// too.
pub(super) fn is_met(threshold: &Threshold, observation: &SignalObservation, unresolved: bool) -> bool {
    let threshold_amount = threshold.amount.of(observation.capacity);
    let minimum_reclaim =
        threshold.minimum_reclaim.filter(|_| unresolved).map_or(0, |amount| amount.of(observation.capacity));
    observation.available < threshold_amount.saturating_add(minimum_reclaim)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protection::{Amount, Signal};

    const MEMORY: Threshold = Threshold {
        signal: Signal::MemoryAvailable,
        amount: Amount::Units(100),
        grace: Duration::ZERO,
        minimum_reclaim: None,
        own_disk_only: false,
    };

    /// Assesses observations at these seconds, with this much memory available. The result is the pressure, and whether
    /// pods are evicted.
    fn check(threshold: Threshold, observations_over_time: &[(i64, u64, &str)]) {
        let protection =
            Protection { thresholds: vec![threshold], transition: Duration::from_secs(60), ..Protection::default() };
        let mut history = ThresholdHistory::default();
        for &(second, available, expected) in observations_over_time {
            let observation = SignalObservation { signal: Signal::MemoryAvailable, available, capacity: 1000 };
            let observations = SignalObservations { signals: vec![observation], separate_image_fs: false };
            let now = Timestamp::from_second(second).unwrap();
            let assessment = assess(&protection, &observations, &mut history, now);
            let pressure = if assessment.pressures.contains(&Pressure::Memory) { "pressure" } else { "calm" };
            let outcome = if assessment.exceeded.is_some() { format!("{pressure} evict") } else { pressure.to_owned() };
            assert_eq!(outcome, expected, "at {second} s with {available}");
        }
    }

    #[test]
    fn a_hard_threshold_evicts_at_once_and_its_pressure_stays_a_while() {
        check(MEMORY, &[(0, 100, "calm"), (10, 99, "pressure evict"), (20, 500, "pressure"), (70, 500, "calm")]);
    }

    #[test]
    fn a_soft_threshold_evicts_only_after_its_whole_grace_period() {
        let soft = Threshold { grace: Duration::from_secs(20), ..MEMORY };
        let observations_over_time = [
            (0, 50, "pressure"),
            (10, 500, "pressure"),
            (20, 50, "pressure"),
            (30, 50, "pressure"),
            (40, 50, "pressure evict"),
        ];
        check(soft, &observations_over_time);
    }

    #[test]
    fn an_exceeded_threshold_ends_with_the_minimum_reclaim() {
        let more = Threshold { minimum_reclaim: Some(Amount::Share(10_000)), ..MEMORY };
        check(
            more,
            &[(0, 150, "calm"), (10, 99, "pressure evict"), (20, 150, "pressure evict"), (30, 200, "pressure")],
        );
    }

    #[test]
    fn memory_comes_first_and_images_count_only_on_their_own_disk() {
        let threshold = |signal, own_disk_only| Threshold { signal, own_disk_only, ..MEMORY };
        let thresholds = vec![
            threshold(Signal::ImagefsAvailable, true),
            threshold(Signal::PidAvailable, false),
            threshold(Signal::MemoryAvailable, false),
        ];
        let protection = Protection { thresholds, ..Protection::default() };
        let none = |signal| SignalObservation { signal, available: 0, capacity: 1000 };
        for (images_apart, conditions) in [
            (false, vec![Pressure::Memory, Pressure::Pid]),
            (true, vec![Pressure::Memory, Pressure::Disk, Pressure::Pid]),
        ] {
            let readings =
                SignalObservations { signals: Signal::ALL.map(none).to_vec(), separate_image_fs: images_apart };
            let assessment = assess(&protection, &readings, &mut ThresholdHistory::default(), Timestamp::UNIX_EPOCH);
            assert_eq!(assessment.pressures.into_iter().collect::<Vec<_>>(), conditions);
            assert_eq!(assessment.exceeded.map(|(threshold, _)| threshold.signal), Some(Signal::MemoryAvailable));
        }
    }
}
