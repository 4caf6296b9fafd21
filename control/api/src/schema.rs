//! The schema of the Kubernetes API: types with their fields, references, merge rules, and group-version-kinds.
//!
//! The data is in `schema/table.txt`, which `xtask/schema/generate.py` writes from the published API definitions. It is
//! parsed on first use. Decoding, patches, server-side apply and OpenAPI documents all use this table.

mod descriptions;
mod field;
mod prune;
mod shape;
mod table;
pub(crate) mod zero_values;

use std::fmt;

pub use descriptions::Descriptions;
pub use field::{Field, FieldNumber, ListType, MapType, PatchStrategy};
pub use prune::prune;
pub use shape::{Scalar, Shape};
use table::{TypeEntry, table};
pub use zero_values::{restore_stored_form, to_response, with_zero_values};

/// The Kubernetes version of the table's API, e.g. `1.37.0`.
#[must_use]
pub fn kubernetes_version() -> &'static str {
    table().version
}

/// Lookup in the schema table.
#[derive(Clone, Copy, Debug)]
pub struct Schema;

impl Schema {
    /// Returns the type of that full name, e.g. `io.k8s.api.core.v1.Pod`.
    #[must_use]
    pub fn find_type(name: &str) -> Option<Type> {
        table().find(name)
    }

    /// Returns the type of that kind. The group is empty for core. Options that many groups share (`DeleteOptions`,
    /// `WatchEvent`) are found under each of them.
    #[must_use]
    pub fn find_kind(group: &str, version: &str, kind: &str) -> Option<Type> {
        let kinds = &table().kinds;
        let index = kinds.binary_search_by(|(gvk, _)| (gvk.group, gvk.version, gvk.kind).cmp(&(group, version, kind)));
        index.ok().and_then(|index| kinds.get(index)).map(|(_, ty)| *ty)
    }

    /// All types, sorted by name.
    pub fn types() -> impl ExactSizeIterator<Item = Type> {
        (0..table().types.len()).map(Type::at)
    }
}

/// A type in the schema table; cheap to copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Type(u16);

/// The definition of a type.
#[derive(Clone, Copy, Debug)]
pub enum TypeDefinition {
    /// An object with these fields, sorted by name. Without any, the object has no content.
    Struct(&'static [Field]),
    /// A scalar with its own format.
    Scalar(Scalar),
}

/// Group, version and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gvk {
    /// API group; empty for core.
    pub group: &'static str,
    /// Version, e.g. `v1`.
    pub version: &'static str,
    /// `Pod`.
    pub kind: &'static str,
}

impl Type {
    /// The type at that index of the table. There are fewer than 65 536 (tested), so nothing is truncated.
    #[allow(clippy::cast_possible_truncation, reason = "the table's size is tested")]
    fn at(index: usize) -> Self {
        Self(index as u16)
    }

    fn index(self) -> usize {
        usize::from(self.0)
    }

    fn entry(self) -> &'static TypeEntry {
        &table().types[self.index()]
    }

    /// Full name, e.g. `io.k8s.api.core.v1.Pod`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.entry().name
    }

    /// Name without the package, e.g. `Pod`.
    #[must_use]
    pub fn short_name(self) -> &'static str {
        let name = self.name();
        name.rsplit_once('.').map_or(name, |(_, short)| short)
    }

    /// Name in Go, e.g. `v1.Pod`, as in messages of Kubernetes.
    #[must_use]
    pub fn go_name(self) -> &'static str {
        let name = self.name();
        let mut dots = name.rmatch_indices('.').map(|(position, _)| position).skip(1);
        dots.next().map_or(name, |position| &name[position + 1..])
    }

    /// The definition of the type.
    #[must_use]
    pub fn definition(self) -> TypeDefinition {
        match self.entry().scalar {
            Some(scalar) => TypeDefinition::Scalar(scalar),
            None => TypeDefinition::Struct(self.fields()),
        }
    }

    /// The fields, sorted by name; none for a scalar.
    #[must_use]
    pub fn fields(self) -> &'static [Field] {
        let facts = self.entry();
        &table().fields[facts.fields.clone()]
    }

    /// The field of that name.
    #[must_use]
    pub fn field(self, name: &str) -> Option<&'static Field> {
        table().find_field(self, name.as_bytes())
    }

    /// The kinds with this type: usually one or none.
    #[must_use]
    pub fn kinds(self) -> &'static [Gvk] {
        &self.entry().kinds
    }

    /// Merge behaviour of this type's objects in server-side apply, if declared.
    #[must_use]
    pub fn map_type(self) -> Option<MapType> {
        self.entry().map
    }
}

impl fmt::Debug for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests;
