//! The names that the definitions of a group have taken. They are indexed, because a definition with its schemas can be a
//! megabyte of JSON.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{of_group, split_name};
use crate::json;
use crate::record::{DecodeError, Record};
use crate::view::View;

/// Indexed field with the accepted names, such as `ships,ship,sh;Ship,ShipList`. It is not for clients.
const NAMES_FIELD: &str = "accepted-names";
/// Indexed field with the status of the condition `NamesAccepted`. It is not for clients.
const CONDITION_FIELD: &str = "names-accepted";

/// Names that no two definitions of a group share: plurals, singulars and short names in one set, kinds and the kinds
/// of lists in another.
#[derive(Clone, Debug, Default)]
pub struct NamesInUse {
    pub(super) resources: BTreeSet<String>,
    pub(super) kinds: BTreeSet<String>,
}

impl NamesInUse {
    /// Collects the accepted names of all other definitions in the group of this one, whose name is `PLURAL.GROUP`.
    ///
    /// # Errors
    /// If a stored definition is damaged.
    pub fn by_others(view: &View, name: &str) -> Result<Self, DecodeError> {
        let group = split_name(name).map_or("", |(_, group)| group);
        let mut in_use = Self::default();
        for other in of_group(view, group).filter(|other| other.key.name() != name) {
            in_use.add(&other.field_or_decode(NAMES_FIELD, name_fields)?);
        }
        Ok(in_use)
    }

    /// Adds the names in a value of [`NAMES_FIELD`].
    pub(super) fn add(&mut self, field: &str) {
        let (resources, kinds) = field.split_once(';').unwrap_or_default();
        for (set, names) in [(&mut self.resources, resources), (&mut self.kinds, kinds)] {
            set.extend(names.split(',').filter(|name| !name.is_empty()).map(str::to_owned));
        }
    }
}

/// Returns the indexed fields about the names of a definition.
#[must_use]
pub fn name_fields(definition: &Value) -> Vec<(&'static str, String)> {
    let names = &definition["status"]["acceptedNames"];
    let name = |pointer| json::text(names, pointer);
    let short_names = json::items(names, "/shortNames").iter().filter_map(Value::as_str);
    let resources: Vec<&str> = [name("/plural"), name("/singular")].into_iter().chain(short_names).collect();
    let accepted = format!("{};{},{}", resources.join(","), name("/kind"), name("/listKind"));

    let mut conditions = json::items(definition, "/status/conditions").iter();
    let condition = conditions.find(|condition| condition["type"] == "NamesAccepted");
    let status = condition.map_or("", |condition| json::text(condition, "/status"));
    vec![(NAMES_FIELD, accepted), (CONDITION_FIELD, status.to_owned())]
}

/// Whether a definition may want a name that another one has.
#[must_use]
pub fn may_wait_for_name(definition: &Record) -> bool {
    definition.field(CONDITION_FIELD) != Some("True")
}
