//! The scheduler: decides on which node each pod runs, and which pods make room for more important ones.
//!
//! [`Scheduler`] follows the events of the cluster and returns placements. All rules are rows of one table
//! ([`rules`]). This crate has no tasks, clock, randomness or IO, because no dependency offers them.

mod census;
mod cluster;
mod disks;
mod explain;
mod needs;
mod node;
mod placement;
mod plugins;
mod pod;
mod preemption;
mod profiles;
mod queue;
mod random;
mod retries;
mod rules;
mod scheduler;
mod search;
mod storage_capacity;
mod verdict_cache;
mod verdicts;
mod volume_limits;
mod volumes;

pub use explain::{Explanation, NodeExplanation, RuleScore};
pub use placement::Placement;
pub use profiles::CONFIG as PROFILES;
pub use scheduler::Scheduler;

#[cfg(test)]
mod tests;
