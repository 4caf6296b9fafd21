//! Managed fields and server-side apply.

use api::meta::Timestamp;
use api_wire::decode::{self, MediaType};
use api_wire::managed_fields::{self, FieldSet, ManagedWrite, ServedVersion, WriteScope};
use serde_json::Value;

/// A set of fields survives a round trip.
pub(crate) fn fields(data: &[u8]) {
    let Ok(value) = serde_json::from_slice::<Value>(data) else { return };
    let Ok(set) = FieldSet::decode(&value) else { return };
    let encoded = set.encode();
    let decoded = FieldSet::decode(&encoded).unwrap_or_else(|error| panic!("{encoded}: {error}"));
    assert_eq!(decoded.encode(), encoded);
}

/// Applying a configuration to a Pod twice changes nothing the second time, unless the Pod has no managed fields after the
/// first: then, as in Kubernetes, all its fields get the manager `before-first-apply`.
pub(crate) fn apply(data: &[u8]) {
    let Some((live, config)) = crate::split_first_line(data) else { return };
    let kind = api_kinds::find("", "v1", "pods").unwrap();
    let Ok(config) = decode::decode(config.as_bytes(), MediaType::Yaml, kind) else { return };
    let live = decode::decode(live.as_bytes(), MediaType::Json, kind).ok();
    let version = ServedVersion::of(kind);
    let write = ManagedWrite {
        version: &version,
        kind: "Pod",
        manager: "m",
        subresource: "",
        scope: WriteScope::All,
        served_versions: std::slice::from_ref(&version),
        now: Timestamp::UNIX_EPOCH,
    };
    let apply = |live: Option<&Value>| managed_fields::apply(&write, live, &config.object, true);
    let Ok(once) = apply(live.as_ref().map(|live| &live.object)) else { return };
    if once["metadata"]["managedFields"].as_array().is_none_or(Vec::is_empty) {
        return;
    }
    let twice = apply(Some(&once)).unwrap_or_else(|error| panic!("{once}: {error}"));
    assert_eq!(twice, once);
}
