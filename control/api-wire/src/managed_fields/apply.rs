//! Server-side apply: merges a configuration into the live object and updates the managers of its fields.

use api::status::Status;
use serde_json::{Map, Value};
use std_ext::CollectBTree;

use super::compare::compare;
use super::conflict::Conflicts;
use super::extract::to_field_set;
use super::manager::{Manager, ManagerEntry, Managers, Operation};
use super::merge::merge;
use super::prune::prune;
use super::update::set_managers;
use super::versioned_comparison::VersionedComparison;
use super::write::{ManagedWrite, without_unowned};
use super::{check, last_applied};

/// Manager of the existing fields of an object without managers when it is first applied to.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The manager whose applies keep the annotation of client-side apply up to date.
const KUBECTL: &str = "kubectl";

/// Applies a configuration, in the version of the write, to the live object, or creates one if there is none. The live
/// object and the result, which includes the managers, are in the stored version. The result still has to be defaulted
/// and validated. `force` takes fields from other managers.
///
/// # Errors
/// 409 with every conflict; 400 if the configuration is of another kind or sets managers; 500, as in Kubernetes, if it
/// does not fit the schema.
pub fn apply(write: &ManagedWrite<'_>, live: Option<&Value>, config: &Value, force: bool) -> Result<Value, Status> {
    validate_config(write, config)?;
    let managers = live.map_or(&Value::Null, |live| &live["metadata"]["managedFields"]);
    let mut managers = Managers::decode(managers)
        .map_err(|error| internal_error(format!("failed to decode managed fields: {error}")))?;
    let empty = Value::Object(Map::new());
    let stored = live.unwrap_or(&empty);
    let before = write.version.convert_stored(stored);
    if managers.is_empty() && live.is_some() {
        managers.0.extend(manager_of_existing_fields(write, &before)?);
    }
    managers.retain_versions(write.served_versions);
    let attempt = Attempt { write, stored, live: &before, config };
    let mut outcome = attempt.run(managers.clone(), force)?;
    if let Err(conflicts) = outcome {
        let allowed =
            if write.manager == KUBECTL { last_applied::allowed_conflicts(write.version, &before) } else { None };
        let conflicts = allowed.map_or_else(|| conflicts.clone(), |allowed| conflicts.clone().outside(&allowed));
        if !conflicts.is_empty() {
            return Err(conflicts.to_status());
        }
        outcome = attempt.run(managers, true)?;
    }
    let (mut object, managers) = outcome.map_err(|conflicts| conflicts.to_status())?;
    if write.manager == KUBECTL {
        last_applied::update_annotation(&mut object, config);
    }
    set_managers(&mut object, managers.encode());
    Ok(object)
}

/// Checks that a configuration fits this write.
///
/// # Errors
/// 400 if it is of another kind or sets managers; 500, as in Kubernetes, if it does not fit the schema.
fn validate_config(write: &ManagedWrite<'_>, config: &Value) -> Result<(), Status> {
    let text = |name: &str| config[name].as_str().unwrap_or_default();
    let version = text("apiVersion");
    let kind = text("kind");
    if version != write.version.api_version() || kind != write.kind {
        return Err(Status::bad_request(format!("invalid object type: {}", gvk(version, kind))));
    }
    if !config["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    match check::schema_problems(write.version.merge_schema(), config) {
        None => Ok(()),
        Some(problems) => {
            let meta = |name: &str| config["metadata"][name].as_str().unwrap_or_default();
            let object_name = format!("{}/{}; {}", meta("namespace"), meta("name"), gvk(version, kind));
            Err(internal_error(format!("failed to create typed patch object ({object_name}): {problems}")))
        }
    }
}

/// Formats a version and kind as Go does; core versions begin with a slash.
fn gvk(version: &str, kind: &str) -> String {
    let slash = if version.contains('/') { "" } else { "/" };
    format!("{slash}{version}, Kind={kind}")
}

/// Kubernetes returns 500 without a reason for the errors here.
fn internal_error(message: impl Into<String>) -> Status {
    Status::new(500, "", message)
}

/// Returns a manager that owns all fields of an object without managers.
fn manager_of_existing_fields(
    write: &ManagedWrite<'_>,
    live: &Value,
) -> Result<Option<(Manager, ManagerEntry)>, Status> {
    let everything = compare(write.version.merge_schema(), &Value::Object(Map::new()), live)
        .map_err(|error| internal_error(format!("failed to create manager for existing fields: {error}")))?;
    let fields = without_unowned(&write.scope.filter(&everything.assigned()));
    let version = write.version.api_version();
    let manager = Manager::new(BEFORE_FIRST_APPLY, Operation::Update, version, write.subresource);
    let entry = ManagerEntry { fields, version: version.to_owned(), time: Some(write.now) };
    Ok((!entry.fields.is_empty()).then_some((manager, entry)))
}

/// One attempt to apply a configuration.
struct Attempt<'a> {
    write: &'a ManagedWrite<'a>,
    /// The live object as it is stored.
    stored: &'a Value,
    /// The live object in the version of the write.
    live: &'a Value,
    config: &'a Value,
}

impl Attempt<'_> {
    fn run(&self, mut managers: Managers, force: bool) -> Result<Result<(Value, Managers), Conflicts>, Status> {
        let (write, version) = (self.write, self.write.version);
        let merged = merge(version.merge_schema(), self.live, self.config)
            .map_err(|error| internal_error(format!("failed to merge config: {error}")))?;
        let mut object = version.to_stored(merged);
        let applier = write.manager(Operation::Apply);
        let fields = write.scope.filter(&to_field_set(version.merge_schema(), self.config));
        let last = managers.0.remove(&applier);
        let time = last.as_ref().and_then(|last| last.time);
        managers.0.insert(applier.clone(), ManagerEntry { fields, version: version.api_version().to_owned(), time });
        if let Some(last) = last.filter(|last| !last.fields.is_empty()) {
            object = prune(write, object, &last, &managers);
        }
        let change = VersionedComparison::compare(write, self.stored, &object, &managers)
            .map_err(|error| internal_error(format!("failed to compare objects: {error}")))?;
        let others = || managers.0.iter().filter(|(manager, _)| **manager != applier);
        let assigned_fields = |entry: &ManagerEntry| entry.fields.intersection(&change.assigned(&entry.version));
        let conflicts = others().map(|(manager, entry)| (manager.clone(), assigned_fields(entry)));
        let conflicts = Conflicts(conflicts.filter(|(_, set)| !set.is_empty()).collect_btree());
        if !force && !conflicts.is_empty() {
            return Ok(Err(conflicts));
        }
        for (manager, entry) in &mut managers.0 {
            if *manager == applier {
                entry.fields = without_unowned(&entry.fields);
                if object != *self.stored {
                    entry.time = Some(write.now);
                }
            } else {
                entry.fields = entry.fields.difference(&change.assigned_or_removed(&entry.version));
            }
        }
        managers.0.retain(|_, entry| !entry.fields.is_empty());
        Ok(Ok((object, managers)))
    }
}
