//! Groups of pods by priority, which a node terminates one after another at shutdown.

use std::time::Duration;

use node_client::pod::CRITICAL;
use serde::{Deserialize, Serialize};

use crate::setting_error::SettingError;

/// An entry of `shutdownGracePeriodByPodPriority`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PriorityGracePeriod {
    priority: i32,
    shutdown_grace_period_seconds: u32,
}

/// Pods from this priority up to that of the next group, and their grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShutdownGroup {
    /// Lowest priority of the group.
    pub priority: i32,
    /// Grace period of its pods.
    pub grace: Duration,
}

/// Time that a killed pod may take, beyond its grace period, until the API knows of its end.
pub(crate) const SLACK: Duration = Duration::from_secs(5);

/// Longest time for all groups together.
pub(crate) fn total_time(groups: &[ShutdownGroup]) -> Duration {
    groups.iter().map(|group| group.grace + SLACK).sum()
}

/// Default groups. Unlike a kubelet, a node always terminates its pods in order: it shuts down only on request.
pub(super) fn defaults() -> Vec<ShutdownGroup> {
    const OTHERS: Duration = Duration::from_secs(20);
    const CRITICALS: Duration = Duration::from_secs(10);
    vec![ShutdownGroup { priority: 0, grace: OTHERS }, ShutdownGroup { priority: CRITICAL, grace: CRITICALS }]
}

/// Parses the groups, the lowest priority first.
pub(super) fn parse(
    total: Option<Duration>,
    critical: Option<Duration>,
    entries: &[PriorityGracePeriod],
) -> Result<Vec<ShutdownGroup>, SettingError> {
    let total = total.unwrap_or_default();
    let critical = critical.unwrap_or_default();
    if !entries.is_empty() {
        if !total.is_zero() || !critical.is_zero() {
            let why = "it cannot be combined with shutdownGracePeriod and shutdownGracePeriodCriticalPods: \
                       remove one of them";
            return Err(SettingError::new("shutdownGracePeriodByPodPriority", why));
        }
        let group = |entry: &PriorityGracePeriod| ShutdownGroup {
            priority: entry.priority,
            grace: Duration::from_secs(u64::from(entry.shutdown_grace_period_seconds)),
        };
        let mut groups: Vec<ShutdownGroup> = entries.iter().map(group).collect();
        groups.sort_by_key(|group| group.priority);
        return Ok(groups);
    }
    let Some(others) = total.checked_sub(critical) else {
        let why = format!("it is part of shutdownGracePeriod: use at most {total:?}");
        return Err(SettingError::new("shutdownGracePeriodCriticalPods", why));
    };
    if total.is_zero() {
        return Ok(defaults());
    }
    Ok(vec![ShutdownGroup { priority: 0, grace: others }, ShutdownGroup { priority: CRITICAL, grace: critical }])
}
