//! Allocates ids of the node to pods, so that the kernel separates them: a uid for Wasm workers, and a range for pods
//! with their own user namespaces. Each sandbox records its ids, so that a later agent does not assign them twice.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use registry_client::overlay::is_in_user_namespace;
use runtime_contract::{IdMapping, IdMappings, Result, RuntimeError, SandboxId};

use crate::linux::{ID_RANGE_SIZE, IdRange};

/// First uid for workers: above the ids that systemd assigns to containers (up to 1,879,048,191) and below 2^31, which
/// old file systems and tools treat as negative.
pub(super) const FIRST_UID: u32 = 1_900_000_000;
/// Number of uids: more than pods fit on a node, and so many that two nodes on one machine rarely use the same one.
pub(super) const UID_COUNT: u32 = 1 << 20;

/// The uids of workers on a rootless node, which has only 65,536. systemd reserves them for dynamic users, so images do not
/// use them.
const ROOTLESS_UIDS: Range<u32> = 61_184..65_520;

/// Returns the uids for the workers of this node.
pub(super) fn worker_uids() -> Range<u32> {
    if is_in_user_namespace() { ROOTLESS_UIDS } else { FIRST_UID..FIRST_UID + UID_COUNT }
}

/// Returns an unused uid: the hash of the pod's id, or the next free one. `None` if all are taken.
pub(super) fn choose_uid(id: &SandboxId, is_taken: impl Fn(u32) -> bool) -> Option<u32> {
    let Range { start: first, end } = worker_uids();
    let (hash, count) = (BuildHasherDefault::<DefaultHasher>::default().hash_one(&id.0), end - first);
    let start = u32::try_from(hash % u64::from(count)).unwrap_or(0);
    (0..count).map(|step| first + (start + step) % count).find(|uid| !is_taken(*uid))
}

/// First id of the ranges: the first multiple of a range's size above the workers' uids.
const FIRST_RANGE: u32 = (FIRST_UID + UID_COUNT).next_multiple_of(ID_RANGE_SIZE);
/// Number of ranges below 2^31.
pub(super) const RANGE_COUNT: u32 = ((1 << 31) - FIRST_RANGE) / ID_RANGE_SIZE;

/// Returns an unused id range: the hash of the pod's id, or the next free one. `None` if all are taken.
pub(super) fn choose_range(id: &SandboxId, used: &BTreeSet<IdRange>) -> Option<IdRange> {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&id.0);
    let start = u32::try_from(hash % u64::from(RANGE_COUNT)).unwrap_or(0);
    let range = |step| IdRange(FIRST_RANGE + (start + step) % RANGE_COUNT * ID_RANGE_SIZE);
    (0..RANGE_COUNT).map(range).find(|range| !used.contains(range))
}

/// Checks that the ids which a CRI client has chosen cannot be allocated to another pod.
pub(super) fn check_chosen(ids: IdMappings) -> Result<IdMappings> {
    const LAST: u32 = FIRST_RANGE + RANGE_COUNT * ID_RANGE_SIZE - 1;
    let overlaps = |IdMapping { first, length }| first <= LAST && first.saturating_add(length) > FIRST_UID;
    if overlaps(ids.uids) || overlaps(ids.gids) {
        let message = format!("userns_options: the host IDs {FIRST_UID} to {LAST} are reserved for other pods");
        return Err(RuntimeError::Invalid(message));
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_ranges_do_not_overlap() {
        let mut used = BTreeSet::new();
        while let Some(range) = choose_range(&SandboxId("0c6d".into()), &used) {
            assert!(
                range.0 >= FIRST_UID + UID_COUNT
                    && range.0.checked_add(ID_RANGE_SIZE).is_some_and(|end| end <= 1 << 31)
            );
            assert!(range.0.is_multiple_of(ID_RANGE_SIZE) && used.insert(range));
        }
        assert_eq!(used.len(), 3760);
    }

    #[test]
    fn a_pod_gets_another_uid_if_its_own_is_taken() {
        let id = SandboxId("0c6d".into());
        let first = choose_uid(&id, |_| false).unwrap();
        let second = choose_uid(&id, |uid| uid == first).unwrap();
        assert_ne!(first, second);
        assert!([first, second].iter().all(|uid| (FIRST_UID..FIRST_UID + UID_COUNT).contains(uid)));
    }
}
