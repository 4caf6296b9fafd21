//! The names that the definitions of a group have taken. They are indexed, because a definition with its schemas can be a
//! megabyte of JSON.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::split_name;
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
    /// Collects the accepted names of the other definitions in the group that have a name which this one requests.
    ///
    /// # Errors
    /// If a stored definition is damaged.
    pub fn by_others(view: &View, definition: &Value) -> Result<Self, DecodeError> {
        let own = json::text(definition, "/metadata/name");
        let group = split_name(own).map_or("", |(_, group)| group);
        let requested = format_names(&definition["spec"]["names"]);
        let terms = name_terms(group, &requested).chain([unindexed_term(group)]);

        let mut in_use = Self::default();
        for other in terms.flat_map(|term| view.with_term(term)).filter(|other| other.key.name() != own) {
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
    let accepted = format_names(&definition["status"]["acceptedNames"]);

    let mut conditions = json::items(definition, "/status/conditions").iter();
    let condition = conditions.find(|condition| condition["type"] == "NamesAccepted");
    let status = condition.map_or("", |condition| json::text(condition, "/status"));
    vec![(NAMES_FIELD, accepted), (CONDITION_FIELD, status.to_owned())]
}

/// Formats `spec.names` or `status.acceptedNames` as a value of [`NAMES_FIELD`].
fn format_names(names: &Value) -> String {
    let name = |pointer| json::text(names, pointer);
    let short_names = json::items(names, "/shortNames").iter().filter_map(Value::as_str);
    let resources: Vec<&str> = [name("/plural"), name("/singular")].into_iter().chain(short_names).collect();
    format!("{};{},{}", resources.join(","), name("/kind"), name("/listKind"))
}

/// Returns the plural of the definition that has taken a name in a group, such as a singular or a short name.
#[must_use]
pub fn plural_of<'a>(view: &'a View, group: &str, name: &str) -> Option<&'a str> {
    let definition = view.with_term(name_terms(group, name).next()?).next()?;
    split_name(definition.key.name()).map(|(plural, _)| plural)
}

/// Returns the definitions of a group that may want a name that another one has.
pub fn waiting_for_names<'a>(view: &'a View, group: &str) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
    view.with_term(waiting_term(group))
}

/// Returns the index terms about the names of a definition in a group.
pub(super) fn terms(definition: &Record, group: &str) -> Vec<Arc<str>> {
    let mut terms = match definition.field(NAMES_FIELD) {
        Some(accepted) => name_terms(group, accepted).collect(),
        None => vec![unindexed_term(group)],
    };
    if definition.field(CONDITION_FIELD) != Some("True") {
        terms.push(waiting_term(group));
    }
    terms
}

/// Returns an index term for each name in a value of [`NAMES_FIELD`].
fn name_terms(group: &str, field: &str) -> impl Iterator<Item = Arc<str>> {
    let names = field.split([',', ';']).filter(|name| !name.is_empty());
    names.map(move |name| [NAMES_FIELD, group, name].join("/").into())
}

/// Returns the index term of the definitions that a release before 0.1.2 stored without [`NAMES_FIELD`].
fn unindexed_term(group: &str) -> Arc<str> {
    ["names-unindexed", group].join("/").into()
}

fn waiting_term(group: &str) -> Arc<str> {
    ["names-waiting", group].join("/").into()
}
