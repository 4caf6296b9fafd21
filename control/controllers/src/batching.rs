//! Controllers whose one decision covers many objects collect events before they decide. Otherwise each event would cost as
//! much as all objects, and delay the other controllers.

use std::time::Duration;

/// Time for which events are collected, per object that a decision covers.
const TIME_PER_OBJECT: Duration = Duration::from_micros(500);
/// Maximum time for which events are collected.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the time for which events are collected before a decision about this many objects.
pub(crate) fn time_for(objects: usize) -> Duration {
    TIME_PER_OBJECT.saturating_mul(u32::try_from(objects).unwrap_or(u32::MAX)).min(TIME_MAX)
}
