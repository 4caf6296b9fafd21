//! Conflicts of an apply: fields that other managers own.

use std::collections::BTreeMap;

use api::status::{Cause, Details, Status};
use std_ext::CollectBTree;

use super::manager::Manager;
use super::{FieldSet, PathElement};

/// Paths that would get another value, by their managers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Conflicts(pub(super) BTreeMap<Manager, FieldSet>);

impl Conflicts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the conflicts about paths outside the set.
    pub(super) fn outside(self, allowed: &FieldSet) -> Self {
        let rest = self.0.into_iter().map(|(manager, set)| (manager, set.difference(allowed)));
        Self(rest.filter(|(_, set)| !set.is_empty()).collect_btree())
    }

    /// Returns the error 409, with one cause per path.
    pub(super) fn to_status(&self) -> Status {
        let paths = |set: &FieldSet| set.paths().iter().map(|path| format_path(path)).collect::<Vec<_>>();
        let conflicts: Vec<_> = self.0.iter().map(|(manager, set)| (manager, paths(set))).collect();
        let count: usize = conflicts.iter().map(|(_, paths)| paths.len()).sum();
        let message = match conflicts.as_slice() {
            [(manager, paths)] if count == 1 => {
                format!("Apply failed with 1 conflict: conflict with {manager}: {}", paths.concat())
            }
            _ => {
                let lines = conflicts.iter().flat_map(|(manager, paths)| {
                    let title = format!("conflicts with {manager}:");
                    std::iter::once(title).chain(paths.iter().map(|path| format!("- {path}")))
                });
                format!("Apply failed with {count} conflicts: {}", lines.collect::<Vec<_>>().join("\n"))
            }
        };
        let causes = conflicts.into_iter().flat_map(|(manager, paths)| {
            paths.into_iter().map(move |field| Cause {
                reason: "FieldManagerConflict".into(),
                message: format!("conflict with {manager}"),
                field,
            })
        });
        let mut status = Status::new(409, "Conflict", message);
        status.details = Some(Box::new(Details { causes: causes.collect(), ..Details::default() }));
        status
    }
}

fn format_path(path: &[PathElement]) -> String {
    path.iter().map(ToString::to_string).collect()
}
