//! The kind that a request body must have.

use std::sync::Arc;

use api::kind::Kind;
use api::schema::{Schema, Type};
use api::structural::StructuralSchema;

/// The kind that a body must have: a [`Kind`], or one without an endpoint of its own, such as the bodies of
/// subresources and options.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// API group; empty for core.
    pub group: &'a str,
    /// Version, e.g. `v1`.
    pub version: &'a str,
    /// `Pod`.
    pub kind: &'a str,
    /// Type in the schema; `None` for a custom resource.
    pub schema: Option<Type>,
    /// Schema of a custom resource. Without one, only `metadata` is checked.
    pub custom: Option<&'a StructuralSchema>,
}

impl<'a> Target<'a> {
    /// Returns a kind of the schema table, e.g. `Target::of("autoscaling", "v1", "Scale")`.
    #[must_use]
    pub fn of(group: &'a str, version: &'a str, kind: &'a str) -> Self {
        Self { group, version, kind, schema: Schema::find_kind(group, version, kind), custom: None }
    }

    pub(crate) fn api_version(self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }
}

impl<'a> From<&'a Kind> for Target<'a> {
    fn from(kind: &'a Kind) -> Self {
        let Kind { group, version, kind, schema, custom, .. } = kind;
        let custom = custom.as_ref().map(|custom| &*custom.schema);
        Self { group, version, kind, schema: Schema::find_type(schema), custom }
    }
}

impl<'a> From<&'a Arc<Kind>> for Target<'a> {
    fn from(kind: &'a Arc<Kind>) -> Self {
        Self::from(&**kind)
    }
}
