//! Deserializers for documents that Go programs write. Go writes `null` for an unset slice, map or pointer, and reads `null`
//! as the zero value of any type.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use std_ext::CollectBTree;

/// Reads a value, or `null` as its default.
///
/// # Errors
/// When the value has another type.
pub fn null_or<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a map that may be `null`, as may its values.
///
/// # Errors
/// When the map or a value has another type.
pub fn nullable_map<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<BTreeMap<String, T>, D::Error> {
    let map: BTreeMap<String, Option<T>> = null_or(deserializer)?;
    Ok(map.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect_btree())
}
