//! The representations `Table` (for people) and `PartialObjectMetadata` (for controllers that need little).

use api::kind::{Column, Kind};
use api::meta::{Revision, Timestamp};
use api::record::{Record, revision_member};
use api::schema::{Schema, with_zero_values};
use api::status::Status;
use serde_json::{Value, json};

use crate::core::{decode_record, set_revision, to_served_version};
use crate::negotiate::MetaVersion;
use crate::query::Query;
use crate::revision;

/// Content of a table row besides its cells (`includeObject`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum IncludeObject {
    /// Nothing.
    Nothing,
    /// The object's metadata.
    #[default]
    Metadata,
    /// The object.
    Object,
}

impl IncludeObject {
    /// Reads `includeObject`.
    pub(crate) fn of(query: &Query) -> Result<Self, Status> {
        match query.get("includeObject") {
            None | Some("Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::Nothing),
            Some("Object") => Ok(Self::Object),
            Some(unknown) => {
                let allowed = ["None", "Metadata", "Object"];
                let error = api::field_error::FieldError::not_supported("includeObject", unknown, &allowed);
                Err(revision::invalid(&[error]))
            }
        }
    }
}

/// The form of a table that a client has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TableOptions {
    pub(crate) version: MetaVersion,
    pub(crate) include: IncludeObject,
}

impl TableOptions {
    /// Reads the options from the query.
    pub(crate) fn of(version: MetaVersion, query: &Query) -> Result<Self, Status> {
        Ok(Self { version, include: IncludeObject::of(query)? })
    }
}

/// The start of a table for a page of a list, up to its rows.
pub(crate) fn list_head(metadata: &Value, kind: &Kind, version: MetaVersion) -> String {
    let version = version.api_version();
    let columns = json!(column_definitions(&kind.columns));
    format!(
        "{{\"kind\":\"Table\",\"apiVersion\":\"{version}\",\"metadata\":{metadata},\"columnDefinitions\":{columns},\
         \"rows\":["
    )
}

/// Appends a stored object as a table row.
pub(crate) fn write_row(
    record: &Record,
    kind: &Kind,
    options: TableOptions,
    now: Timestamp,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    out.extend_from_slice(row(decode_record(record)?, kind, options, now).to_string().as_bytes());
    Ok(())
}

/// A table with one object, which is given in the storage version. In a watch, only the first event has column
/// definitions.
pub(crate) fn object_table(
    object: Value,
    kind: &Kind,
    options: TableOptions,
    with_columns: bool,
    now: Timestamp,
) -> Value {
    table(
        options.version,
        &table_metadata(&object),
        with_columns.then_some(&*kind.columns),
        &[row(object, kind, options, now)],
    )
}

/// A table with one Scale.
pub(crate) fn scale_table(scale: Value, options: TableOptions, now: Timestamp) -> Value {
    let meta = table_metadata(&scale);
    let cells = api::scale::cells(&scale, now);
    let object = match options.include {
        IncludeObject::Nothing => Value::Null,
        IncludeObject::Metadata => partial_metadata(scale, options.version),
        IncludeObject::Object => scale,
    };
    table(options.version, &meta, Some(api::scale::COLUMNS), &[json!({"cells": cells, "object": object})])
}

/// The metadata of a table with one object.
fn table_metadata(object: &Value) -> Value {
    let revision = object["metadata"]["resourceVersion"].as_str();
    revision.map_or_else(|| json!({}), |revision| json!({"resourceVersion": revision}))
}

fn table(version: MetaVersion, meta: &Value, columns: Option<&[Column]>, rows: &[Value]) -> Value {
    json!({
        "kind": "Table", "apiVersion": version.api_version(), "metadata": meta,
        "columnDefinitions": columns.map(column_definitions), "rows": rows,
    })
}

fn column_definitions(columns: &[Column]) -> Vec<Value> {
    let definition = |column: &Column| {
        json!({
            "name": column.name, "type": column.kind, "format": column.format, "description": column.description,
            "priority": column.priority,
        })
    };
    columns.iter().map(definition).collect()
}

fn row(object: Value, kind: &Kind, options: TableOptions, now: Timestamp) -> Value {
    let cells = kind.strategy.cells(&object, now);
    let mut row = json!({"cells": cells});
    if let Some(condition) = completed_condition(&object) {
        row["conditions"] = json!([condition]);
    }
    match options.include {
        IncludeObject::Nothing => row["object"] = Value::Null,
        IncludeObject::Metadata => row["object"] = partial_metadata(to_served_version(kind, object), options.version),
        IncludeObject::Object => {
            row["object"] = with_zero_values(to_served_version(kind, object), Schema::find_type(kind.schema));
        }
    }
    row
}

/// The condition of a finished pod, by which clients may hide it.
fn completed_condition(object: &Value) -> Option<Value> {
    let phase = object["status"]["phase"].as_str().filter(|_| object["kind"] == "Pod")?;
    let (reason, message) = match phase {
        "Succeeded" => ("Succeeded", "The pod has completed successfully."),
        "Failed" => ("Failed", "The pod failed."),
        _ => return None,
    };
    Some(json!({"type": "Completed", "status": "True", "reason": reason, "message": message}))
}

/// An object with nothing but the metadata of another one.
pub(crate) fn partial_metadata(mut object: Value, version: MetaVersion) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": version.api_version(), "metadata": object["metadata"].take()})
}

/// Appends the metadata of a stored object at a revision. In the storage version this needs no parsing.
pub(crate) fn write_partial(
    kind: &Kind,
    record: &Record,
    revision: Revision,
    version: MetaVersion,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    if !kind.is_current(record.revision) {
        let mut object = decode_record(record)?;
        set_revision(&mut object, revision);
        out.extend_from_slice(partial_metadata(to_served_version(kind, object), version).to_string().as_bytes());
        return Ok(());
    }
    let metadata = record.body.metadata();
    let metadata =
        metadata.ok_or_else(|| Status::internal(format!("the stored object {} is corrupted", record.key)))?;
    out.extend_from_slice(b"{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"");
    out.extend_from_slice(version.api_version().as_bytes());
    out.extend_from_slice(b"\",\"metadata\":{");
    out.extend_from_slice(revision_member(revision).as_bytes());
    out.extend_from_slice(metadata);
    out.extend_from_slice(b"}}");
    Ok(())
}
