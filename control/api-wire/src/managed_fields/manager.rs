//! Field managers: their identity, and the entries of `metadata.managedFields`.

use std::collections::BTreeMap;
use std::fmt;

use api::json as read;
use api::meta::Timestamp;
use api::time;
use serde_json::{Map, Value, json};

use super::fields_v1::InvalidFieldsV1;
use super::{FieldSet, ServedVersion};

/// The type of write by which a manager owns its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    /// Server-side apply.
    Apply,
    /// Any other write.
    Update,
}

/// The identity of a manager. Each has one entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    pub(super) name: String,
    pub(super) operation: Operation,
    /// `apiVersion` of the writes; empty for appliers, which stay the same manager when they change the version.
    pub(super) version: String,
    /// Empty for the main resource.
    pub(super) subresource: String,
}

/// The fields of a manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ManagerEntry {
    pub(super) fields: FieldSet,
    /// The `apiVersion` in which the fields are named.
    pub(super) version: String,
    /// Time of the last write that gave the manager a field.
    pub(super) time: Option<Timestamp>,
}

/// All managers of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Managers(pub(super) BTreeMap<Manager, ManagerEntry>);

/// A value that is not a valid `metadata.managedFields`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidManagedFields {
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    #[error("apiVersion must not be empty")]
    Version,
    #[error("missing fieldsType in managed fields entry {0}")]
    NoType(usize),
    #[error("invalid fieldsType \"{1}\" in managed fields entry {0}")]
    Type(usize, String),
    #[error("error decoding versioned set of managed fields entry {0}: {1}")]
    Fields(usize, #[source] InvalidFieldsV1),
}

impl Operation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        [Self::Apply, Self::Update].into_iter().find(|operation| operation.as_str() == word)
    }
}

impl Manager {
    /// Creates the identity of a manager.
    pub(super) fn new(name: &str, operation: Operation, version: &str, subresource: &str) -> Self {
        let name = if name.is_empty() { "unknown" } else { name };
        let version = if operation == Operation::Apply { "" } else { version };
        Self { name: name.into(), operation, version: version.into(), subresource: subresource.into() }
    }
}

/// Formats the manager as in messages about conflicts.
impl fmt::Display for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {:?}", self.subresource)?;
        }
        match self.operation {
            Operation::Apply => Ok(()),
            Operation::Update => write!(f, " using {}", self.version),
        }
    }
}

impl Managers {
    /// Parses `metadata.managedFields`; an absent one has no managers.
    ///
    /// # Errors
    /// See [`InvalidManagedFields`].
    pub(super) fn decode(entries: &Value) -> Result<Self, InvalidManagedFields> {
        let mut managers = BTreeMap::new();
        for (index, entry) in entries.as_array().into_iter().flatten().enumerate() {
            let text = |name: &str| entry[name].as_str().unwrap_or_default();
            let operation = Operation::parse(text("operation")).ok_or(InvalidManagedFields::Operation)?;
            let version = text("apiVersion");
            if version.is_empty() {
                return Err(InvalidManagedFields::Version);
            }
            match text("fieldsType") {
                "FieldsV1" => {}
                "" => return Err(InvalidManagedFields::NoType(index)),
                other => return Err(InvalidManagedFields::Type(index, other.to_owned())),
            }
            let fields = match &entry["fieldsV1"] {
                Value::Null => FieldSet::default(),
                fields => FieldSet::decode(fields).map_err(|error| InvalidManagedFields::Fields(index, error))?,
            };
            let manager = Manager {
                name: text("manager").to_owned(),
                operation,
                version: if operation == Operation::Apply { String::new() } else { version.to_owned() },
                subresource: text("subresource").to_owned(),
            };
            let time = time::at(entry, "/time");
            managers.insert(manager, ManagerEntry { fields, version: version.to_owned(), time });
        }
        Ok(Self(managers))
    }

    /// Formats `metadata.managedFields`: appliers first, then by time. `None` if there are no managers.
    pub(super) fn encode(&self) -> Option<Value> {
        let mut entries: Vec<_> = self.0.iter().collect();
        let seconds = |entry: &ManagerEntry| entry.time.map_or(0, Timestamp::as_second);
        entries.sort_by(|(a, x), (b, y)| {
            let order = a.operation.cmp(&b.operation).then_with(|| seconds(x).cmp(&seconds(y)));
            order.then_with(|| (&a.name, &x.version, &a.subresource).cmp(&(&b.name, &y.version, &b.subresource)))
        });
        let entries: Vec<_> = entries.into_iter().map(|(manager, entry)| encode_entry(manager, entry)).collect();
        (!entries.is_empty()).then_some(Value::Array(entries))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops managers of versions that are no longer served, since their fields cannot be interpreted.
    pub(super) fn retain_versions(&mut self, served: &[ServedVersion]) {
        self.0.retain(|_, entry| served.iter().any(|version| version.api_version() == entry.version));
    }
}

fn encode_entry(manager: &Manager, entry: &ManagerEntry) -> Value {
    let mut out = json!({
        "operation": manager.operation.as_str(),
        "apiVersion": entry.version,
        "fieldsType": "FieldsV1",
    });
    // The macro would copy it.
    read::set(&mut out, "fieldsV1", entry.fields.encode());
    let time = entry.time.map(time::format).unwrap_or_default();
    for (name, text) in [("manager", &manager.name), ("subresource", &manager.subresource), ("time", &time)] {
        if !text.is_empty() {
            read::set(&mut out, name, text.as_str());
        }
    }
    out
}

/// Whether a write asks to remove all managers: by an empty list, or a list with one empty entry.
pub(super) fn is_reset(entries: &Value) -> bool {
    match entries.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([one]) => one.as_object().is_some_and(Map::is_empty),
        _ => false,
    }
}
