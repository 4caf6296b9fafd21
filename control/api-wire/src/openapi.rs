//! OpenAPI documents: for version 3 one per group-version and an index; for version 2 a single one, see [`v2`].
//!
//! They are generated from the served kinds and the schema table. kubectl reads a document before every `apply` (does
//! PATCH accept `fieldValidation`? how do lists merge?) and for `explain`. Building one takes milliseconds; callers
//! keep the bytes until the served kinds change.

mod custom;
mod defaults;
mod downgrade;
mod gnostic;
mod parameters;
mod paths;
mod schemas;
pub mod v2;

use api::kind::Kind;
use api::schema::{Descriptions, kubernetes_version};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha512};
use std_ext::CollectBTree;

pub use custom::DefinedSchema;

/// Path of a group-version, without the leading slash: `api/v1` or `apis/apps/v1`.
#[must_use]
pub fn group_version_path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// Builds the document of one group-version from all of its kinds, with the schemas of custom resources as they were
/// written.
#[must_use]
pub fn document(kinds: &[&Kind], descriptions: &Descriptions, defined: DefinedSchema<'_>) -> Value {
    let mut paths = Map::new();
    for kind in kinds {
        paths::add(kind, &mut paths);
    }
    let custom = custom::schemas(kinds, descriptions, defined, custom::Version::V3);
    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": format!("v{}", kubernetes_version())},
        "paths": paths,
        "components": {"schemas": schemas::reachable(kinds, descriptions).chain(custom).collect_btree::<Map<_, _>>()},
    })
}

/// The hash of a document's bytes, which is part of its URL and `ETag`.
#[must_use]
pub fn hash(document: &[u8]) -> String {
    Sha512::digest(document).iter().map(|byte| format!("{byte:02X}")).collect()
}

/// Builds the index `/openapi/v3` from [`group_version_path`] and [`hash`] of each document. The URL of a document
/// changes with its content, so that clients can cache it for ever.
#[must_use]
pub fn index<'a>(documents: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    let entries = documents
        .into_iter()
        .map(|(root, hash)| (root.to_owned(), json!({"serverRelativeURL": format!("/openapi/v3/{root}?hash={hash}")})));
    json!({"paths": entries.collect_btree::<Map<_, _>>()})
}

/// Returns a reference to a schema of the same document.
fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Returns group, version and kind as in the extension `x-kubernetes-group-version-kind`.
fn gvk(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

#[cfg(test)]
mod tests;
