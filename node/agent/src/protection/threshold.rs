//! Eviction thresholds: a signal, and the amount below which the node evicts pods.

use std::collections::BTreeMap;
use std::time::Duration;

use api::quantity::Quantity;
use serde::{Deserialize, Serialize};

use crate::setting_error::SettingError;

/// Eviction signals ("Node-pressure Eviction" in the Kubernetes documentation), in the order in which the node acts
/// upon them: memory first, because a kernel without memory kills arbitrary processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Signal {
    /// Memory, in bytes.
    MemoryAvailable,
    /// The file system of the pods' volumes and logs, in bytes.
    NodefsAvailable,
    /// The same file system, in inodes.
    NodefsInodesFree,
    /// The file system of images and writable layers, in bytes.
    ImagefsAvailable,
    /// The same file system, in inodes.
    ImagefsInodesFree,
    /// Process ids.
    PidAvailable,
}

impl Signal {
    /// All signals.
    pub(crate) const ALL: [Self; 6] = [
        Self::MemoryAvailable,
        Self::NodefsAvailable,
        Self::NodefsInodesFree,
        Self::ImagefsAvailable,
        Self::ImagefsInodesFree,
        Self::PidAvailable,
    ];

    /// Name of the signal in settings.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory.available",
            Self::NodefsAvailable => "nodefs.available",
            Self::NodefsInodesFree => "nodefs.inodesFree",
            Self::ImagefsAvailable => "imagefs.available",
            Self::ImagefsInodesFree => "imagefs.inodesFree",
            Self::PidAvailable => "pid.available",
        }
    }
}

/// An amount of a signal's resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Amount {
    /// An absolute amount.
    Units(u64),
    /// A share of the capacity, in thousandths of a percent.
    Share(u32),
    /// The smaller of a share and an absolute amount.
    ShareUpTo(u32, u64),
}

impl Amount {
    /// The absolute amount for a capacity.
    pub(crate) fn of(self, capacity: u64) -> u64 {
        /// One whole in thousandths of a percent.
        const WHOLE: u128 = 100_000;
        let share = |share: u32| {
            u64::try_from(u128::from(capacity).saturating_mul(u128::from(share)) / WHOLE).unwrap_or(u64::MAX)
        };
        match self {
            Self::Units(units) => units,
            Self::Share(part) => share(part),
            Self::ShareUpTo(part, most) => share(part).min(most),
        }
    }
}

/// An eviction threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Threshold {
    /// The watched signal.
    pub signal: Signal,
    /// Lowest amount that is not too little.
    pub amount: Amount,
    /// Time for which the threshold must be met; zero for a hard threshold.
    pub grace: Duration,
    /// Amount beyond the threshold that must be available again.
    pub minimum_reclaim: Option<Amount>,
    /// Counts only if images have a file system of their own.
    pub own_disk_only: bool,
}

impl Threshold {
    const fn hard(signal: Signal, amount: Amount) -> Self {
        Self { signal, amount, grace: Duration::ZERO, minimum_reclaim: None, own_disk_only: false }
    }

    /// Whether pods are evicted at once and without a grace period.
    pub(crate) fn is_hard(&self) -> bool {
        self.grace.is_zero()
    }
}

/// Default threshold of `nodefs.available`. No configuration can express it.
pub(super) const NODEFS_DEFAULT: Amount = Amount::ShareUpTo(10_000, 10 << 30);

/// The same for an ephemeral node. It often runs on a CI machine, where a build has left a few GiB of a large disk.
pub(super) const NODEFS_EPHEMERAL: Amount = Amount::ShareUpTo(10_000, 1 << 30);

/// Default hard thresholds.
pub(super) fn defaults() -> Vec<Threshold> {
    let images = |signal, share| Threshold { own_disk_only: true, ..Threshold::hard(signal, Amount::Share(share)) };
    vec![
        Threshold::hard(Signal::MemoryAvailable, Amount::Units(100 << 20)),
        Threshold::hard(Signal::NodefsAvailable, NODEFS_DEFAULT),
        Threshold::hard(Signal::NodefsInodesFree, Amount::Share(5_000)),
        images(Signal::ImagefsAvailable, 15_000),
        images(Signal::ImagefsInodesFree, 5_000),
    ]
}

/// Parses thresholds by signal. 0 % and 100 % disable a threshold, as in the kubelet.
pub(super) fn parse(setting: &str, amounts: &BTreeMap<String, String>) -> Result<Vec<Threshold>, SettingError> {
    let mut thresholds = Vec::new();
    for (name, text) in amounts {
        let path = format!("{setting}[{name}]");
        let names = || Signal::ALL.map(Signal::name).join(", ");
        let signal = Signal::ALL.into_iter().find(|signal| signal.name() == name);
        let signal = signal
            .ok_or_else(|| SettingError::new(&path, format!("unknown eviction signal: use one of {}", names())))?;
        let why =
            || format!("{text:?} is not a valid threshold: use a quantity such as 100Mi, or a percentage such as 10%");
        let amount = amount(text).ok_or_else(|| SettingError::new(&path, why()))?;
        if !matches!(amount, Amount::Share(0 | 100_000)) {
            thresholds.push(Threshold::hard(signal, amount));
        }
    }
    Ok(thresholds)
}

fn amount(text: &str) -> Option<Amount> {
    let number = |text: &str| text.parse::<Quantity>().ok().filter(|quantity| !quantity.is_negative());
    match text.strip_suffix('%') {
        Some(share) => {
            let share = u32::try_from(number(share)?.milli()).ok()?;
            (share <= 100_000).then_some(Amount::Share(share))
        }
        None => number(text).and_then(|quantity| u64::try_from(quantity.bytes()).ok()).map(Amount::Units),
    }
}
