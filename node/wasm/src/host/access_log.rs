//! The hosts, stores and secrets that a container used or was denied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use crate::grants::AccessKind;
use crate::worker::Output;

/// Maximum number of names of one kind that are recorded and reported.
const MAX_NAMES: usize = 64;

/// Maximum length of a recorded name in bytes. The guest chooses it.
const MAX_NAME_LENGTH: usize = 260;

/// The hosts, stores and secrets that a container used or was denied.
pub(crate) struct AccessLog {
    names: Mutex<BTreeMap<(AccessKind, bool), BTreeSet<String>>>,
    output: Output,
}

impl AccessLog {
    pub(crate) fn new(output: &Output) -> Self {
        Self { names: Mutex::default(), output: output.clone() }
    }

    /// Records an access, and returns whether it is the first of its name and outcome.
    pub(crate) fn record(&self, kind: AccessKind, name: &str, allowed: bool) -> bool {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let names = names.entry((kind, allowed)).or_default();
        let fits = names.len() < MAX_NAMES && name.len() <= MAX_NAME_LENGTH;
        fits && !names.contains(name) && names.insert(name.to_owned())
    }

    /// Records an access, and explains the first denial of each name in the container's log.
    pub(crate) fn check(&self, kind: AccessKind, name: &str, allowed: bool) -> Result<(), AccessDenied> {
        let is_first = self.record(kind, name, allowed);
        if allowed {
            return Ok(());
        }

        let denied = AccessDenied { kind, name: name.to_owned() };
        if is_first {
            self.output.write_message(&denied.to_string());
        }
        Err(denied)
    }
}

/// An access without a grant.
#[derive(Debug, thiserror::Error)]
#[error("access to the {} {name:?} denied: grant it with the pod annotation {}<container>", kind.noun(), kind.annotation())]
pub(crate) struct AccessDenied {
    kind: AccessKind,
    name: String,
}
