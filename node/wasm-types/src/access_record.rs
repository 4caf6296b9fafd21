//! The record of what a container used or was denied, from which `bireme wasm grants` derives annotations.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::grants::AccessKind;

/// Prefix of an [`AccessKind::Socket`] access that names a port on which the guest listens.
pub const LISTEN_PREFIX: &str = "listen:";

/// Maximum number of names in one list.
const MAX_NAMES: usize = 64;

/// Maximum length of a name in bytes. The guest chooses it.
const MAX_NAME_LENGTH: usize = 260;

/// Maximum size of one list's names as JSON, in bytes, so that all lists fit into a packet of the worker's link.
const MAX_LIST_SIZE: usize = 6 << 10;

/// The hosts, stores and secrets that a container used or was denied. It has names, never values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRecord {
    /// One list for each kind and outcome that has occurred.
    pub lists: Vec<AccessList>,
}

/// Accesses of one kind and outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    /// Kind of the accesses.
    pub kind: AccessKind,
    /// Whether they were granted.
    pub allowed: bool,
    /// Hosts, labels, keys or subjects.
    pub names: BTreeSet<String>,
    /// Whether further names did not fit.
    pub overflowed: bool,
}

/// A node's response to a request for a container's accesses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AccessReport {
    /// It is a Linux container.
    NotWasm,
    /// It ended without any access, or was killed.
    Missing,
    /// The accesses of its latest run.
    Record(AccessRecord),
}

impl AccessRecord {
    /// Returns the accesses of one kind and outcome, if there were any.
    #[must_use]
    pub fn list(&self, kind: AccessKind, allowed: bool) -> Option<&AccessList> {
        self.lists.iter().find(|list| list.kind == kind && list.allowed == allowed)
    }

    /// Whether nothing was accessed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Adds an access, and returns whether it is new and was stored.
    pub fn insert(&mut self, kind: AccessKind, name: &str, allowed: bool) -> bool {
        let position = self.lists.iter().position(|list| list.kind == kind && list.allowed == allowed);
        let position = position.unwrap_or_else(|| {
            self.lists.push(AccessList { kind, allowed, names: BTreeSet::new(), overflowed: false });
            self.lists.len() - 1
        });
        let list = &mut self.lists[position];
        if list.names.contains(name) {
            return false;
        }

        let fits = list.names.len() < MAX_NAMES
            && name.len() <= MAX_NAME_LENGTH
            && list.names.iter().map(String::as_str).chain([name]).map(json_size).sum::<usize>() <= MAX_LIST_SIZE;
        list.overflowed |= !fits;
        fits && list.names.insert(name.to_owned())
    }
}

/// Returns an upper bound of a name's size in a JSON array.
fn json_size(name: &str) -> usize {
    let escaped = name.bytes().filter(|byte| byte.is_ascii_control() || matches!(byte, b'"' | b'\\')).count();
    name.len() + escaped * "u0000".len() + "\"\",".len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_says_when_names_did_not_fit() {
        let mut record = AccessRecord::default();
        for port in 0..MAX_NAMES {
            assert!(record.insert(AccessKind::Host, &format!("a:{port}"), false));
        }
        assert!(!record.insert(AccessKind::Host, "a:0", false));
        assert!(!record.lists[0].overflowed, "a repeated name needs no room");

        assert!(!record.insert(AccessKind::Host, "b:0", false));
        assert!(record.insert(AccessKind::Host, "b:0", true));
        assert!(!record.insert(AccessKind::Secret, &"x".repeat(MAX_NAME_LENGTH + 1), false));
        assert_eq!(record.lists.iter().map(|list| list.overflowed).collect::<Vec<_>>(), [true, false, true]);
    }

    #[test]
    fn escaped_names_count_with_their_size_as_json() {
        let mut record = AccessRecord::default();
        for number in 0..MAX_NAMES {
            record.insert(AccessKind::KeyValue, &format!("{number}{}", "\u{1}".repeat(100)), false);
        }
        assert!(record.lists[0].overflowed);
        assert!(serde_json::to_vec(&record.lists[0].names).unwrap().len() <= MAX_LIST_SIZE + 1);
    }
}
