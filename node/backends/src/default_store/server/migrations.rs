//! Recognizes the stores that release 0.1.2 created for single revisions of a workload. Pure.

use crate::default_store::MAX_NAME;

/// Characters of a template's hash: those that Kubernetes uses, and hexadecimal digits.
const HASH_ALPHABET: &str = "0123456789abcdefghjklmnpqrstvwxz";

/// Lengths of a template's hash.
const HASH_LENGTHS: std::ops::RangeInclusive<usize> = 5..=10;

/// Number of characters that a shortened name keeps, before a hyphen and 32 digits of a digest.
const KEPT_LENGTH: usize = MAX_NAME - 33;

/// Whether a store has the name of a revision of a workload.
pub(super) fn is_revision_of(store: &str, workload: &str) -> bool {
    let (prefix, suffix, is_revision): (_, _, fn(&str) -> bool) = match workload.split_once('.') {
        Some(("rollout", name)) => (format!("replicaset.{name}-"), "", is_hash),
        Some(("knative", name)) => (format!("deployment.{name}-"), "-deployment", is_number),
        Some(("deploymentconfig", name)) => (format!("replicationcontroller.{name}-"), "", is_number),
        _ => return false,
    };

    if store.len() == MAX_NAME && prefix.len() + HASH_LENGTHS.end() > KEPT_LENGTH {
        return store.starts_with(prefix.get(..KEPT_LENGTH).unwrap_or(&prefix));
    }
    store.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(suffix)).is_some_and(is_revision)
}

/// A digit tells a hash from a word such as `cache`. Kubernetes' hashes can lack digits, but then have only four letters.
fn is_hash(text: &str) -> bool {
    let consists_of = |alphabet: &str| text.chars().all(|character| alphabet.contains(character));
    let has_digit = text.bytes().any(|byte| byte.is_ascii_digit());
    HASH_LENGTHS.contains(&text.len()) && consists_of(if has_digit { HASH_ALPHABET } else { "bcdf" })
}

fn is_number(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

#[test]
fn stores_of_other_workloads_are_not_revisions() {
    assert!(is_revision_of("replicaset.web-5d4f8b7c9", "rollout.web"));
    assert!(is_revision_of("deployment.web-00002-deployment", "knative.web"));
    assert!(is_revision_of("replicationcontroller.web-3", "deploymentconfig.web"));
    for other in ["replicaset.web-cache", "replicaset.web-2", "replicaset.web-api-5d4f8b7c9", "job.web-5d4f8b7c9"] {
        assert!(!is_revision_of(other, "rollout.web"), "{other}");
    }

    let shortened = |kind: &str| format!("{kind:a<KEPT_LENGTH$}-{:032}", 0);
    assert!(is_revision_of(&shortened("replicaset.web-"), &shortened("rollout.web-")));
    assert!(!is_revision_of(&shortened("replicaset.web-"), "rollout.web"));
}
