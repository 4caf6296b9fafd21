//! Pods as the scheduler keeps them.

use std::sync::Arc;

use api::meta::Uid;

use crate::needs::PodNeeds;

/// State of a pod towards its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has no node.
    Pending,
    /// A place is reserved, but other pods have to leave, or volumes to be bound, first.
    Nominated,
    /// It was placed, and the binding is being written.
    Assumed,
    /// It is bound.
    Bound,
}

/// A pod that has not finished.
#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub(crate) uid: Uid,
    pub(crate) needs: Arc<PodNeeds>,
    pub(crate) priority: i32,
    /// Rank that plugins give it among pods of equal priority. The highest comes first.
    pub(crate) rank: i64,
    /// Seconds since 1970.
    pub(crate) created: i64,
    /// `status.startTime`, in seconds since 1970. Only preemption needs it, and reads it then.
    pub(crate) started: Option<i64>,
    pub(crate) stage: Stage,
    /// Name of its node, unless it is pending.
    pub(crate) node: Option<Arc<str>>,
    /// Whether it is being deleted.
    pub(crate) is_ending: bool,
    pub(crate) is_gated: bool,
    pub(crate) may_preempt: bool,
}

impl Pod {
    /// Whether the pod waits for a node.
    pub(crate) fn needs_node(&self) -> bool {
        matches!(self.stage, Stage::Pending | Stage::Nominated) && !self.is_ending && !self.is_gated
    }

    /// Whether nothing that matters to its own placement has changed.
    pub(crate) fn is_equal(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.needs, &other.needs)
            && (self.priority, self.is_gated, self.is_ending) == (other.priority, other.is_gated, other.is_ending)
    }

    /// The change of a node to which this pod is added, or from which it is removed.
    pub(crate) fn change(&self, count: i64) -> PodChange {
        PodChange { needs: Arc::clone(&self.needs), priority: self.priority, is_ending: self.is_ending, count }
    }
}

/// A pod that was added to a node or removed.
#[derive(Clone, Debug)]
pub(crate) struct PodChange {
    pub(crate) needs: Arc<PodNeeds>,
    pub(crate) priority: i32,
    pub(crate) is_ending: bool,
    /// 1 if it was added, -1 if it was removed.
    pub(crate) count: i64,
}
