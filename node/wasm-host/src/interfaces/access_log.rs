//! The hosts, stores and secrets that a container used or was denied.

use parking_lot::Mutex;
use wasm_types::{AccessKind, AccessRecord, GrantSource};

use crate::output::Output;

/// The hosts, stores and secrets that a container used or was denied.
pub struct AccessLog {
    record: Mutex<AccessRecord>,
    output: Output,
    source: GrantSource,
}

impl AccessLog {
    pub(crate) fn new(output: &Output, source: &GrantSource) -> Self {
        Self { record: Mutex::default(), output: output.clone(), source: source.clone() }
    }

    /// Names the setting with which the user can grant a kind of access.
    pub(crate) fn setting(&self, kind: AccessKind) -> String {
        self.source.setting(kind)
    }

    /// Records an access, and returns whether it is the first of its name and outcome.
    pub(crate) fn record(&self, kind: AccessKind, name: &str, allowed: bool) -> bool {
        self.record.lock().insert(kind, name, allowed)
    }

    /// Returns the accesses so far.
    pub(crate) fn snapshot(&self) -> AccessRecord {
        self.record.lock().clone()
    }

    /// Records an access, and explains the first denial of each name in the container's log.
    pub(crate) fn check(&self, kind: AccessKind, name: &str, allowed: bool) -> Result<(), AccessDenied> {
        let is_first = self.record(kind, name, allowed);
        if allowed {
            return Ok(());
        }

        let denied = AccessDenied { kind, name: name.to_owned(), setting: self.setting(kind) };
        if is_first {
            self.output.write_message(&denied.to_string());
        }
        Err(denied)
    }
}

/// An access without a grant.
#[derive(Debug, thiserror::Error)]
#[error("access to the {} {name:?} denied: grant it with {setting}", kind.noun())]
pub(crate) struct AccessDenied {
    kind: AccessKind,
    name: String,
    setting: String,
}
