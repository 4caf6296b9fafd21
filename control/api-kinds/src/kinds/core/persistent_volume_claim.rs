//! PersistentVolumeClaim: a request for storage, bound to a PersistentVolume.

use api::facts::{Facts, StorageFacts};
use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::kind::{Column, Flags, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::quantity::Quantity;
use api::storage::{CLASS_ANNOTATION, claim_fields};
use api::{json, name};
use serde_json::{Map, Value, json};

use super::storage;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::{pod_spec, volume_claim_spec};

const COLUMNS: &[Column] = &[
    NAME,
    column("Status", "string", "Phase of the claim."),
    column("Volume", "string", "Name of its volume."),
    column("Capacity", "string", "Size of its volume."),
    column("Access Modes", "string", "Access modes of the volume."),
    column("StorageClass", "string", "Storage class of the claim."),
    column("VolumeAttributesClass", "string", "Class of attributes that its volume should have."),
    AGE,
    wide("VolumeMode", "string", "Whether it is a file system or a block device."),
];

/// States of a volume expansion.
const RESIZE_STATES: &[&str] = &[
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["pvc"]),
        subresources: &[Subresource::Status],
        columns: COLUMNS.into(),
        flags: Flags { returns_deleted: true, ..Flags::default() },
        schema: "io.k8s.api.core.v1.PersistentVolumeClaim",
        ..base("", "PersistentVolumeClaim", "persistentvolumeclaims", PersistentVolumeClaim)
    }
}

#[derive(Debug)]
struct PersistentVolumeClaim;

impl Strategy for PersistentVolumeClaim {
    fn set_defaults(&self, object: &mut Value) {
        if let Some(spec) = json::value_entry(object, "spec") {
            volume_claim_spec::default(spec);
        }
        if let Some(status) = json::value_entry(object, "status") {
            json::set_default(status, "phase", "Pending");
            for list in ["capacity", "allocatedResources"] {
                if let Some(list) = status.get_mut(list) {
                    pod_spec::canonicalize_amounts(list);
                }
            }
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({"phase": "Pending"}));
        if let Some(spec) = object.get_mut("spec") {
            sync_data_sources(spec);
        }
    }

    fn prepare_update(&self, object: &mut Value, _old: &Value) {
        if let Some(spec) = object.get_mut("spec") {
            sync_data_sources(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        volume_claim_spec::validate(&Field::root(object).at("spec"))
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let mut errors = Errors::new();
        let class = |object: &Value| object["metadata"]["annotations"][CLASS_ANNOTATION].clone();
        if class(object) != class(old) && !class_moved_to_field(object, old) {
            let annotation = Field::root(object).at("metadata").at("annotations").at(CLASS_ANNOTATION);
            errors.push(annotation.invalid_part(annotation.text(), "field is immutable"));
        }
        let (before, after) = immutable_fields(old, object);
        if before != after {
            let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound \
                       claims";
            errors.push(spec.forbidden(format!("{detail}\n{}", storage::difference(&before, &after))));
        }
        errors.extend(validate_not_shrunk(&spec, old));
        errors.extend(storage::validate_volume_mode_kept(object, old));
        let class = spec.at("volumeAttributesClassName");
        let before = &old["spec"]["volumeAttributesClassName"];
        if !before.is_null() && !class.is_set() {
            errors.push(class.forbidden("update from non-nil value to nil is forbidden"));
        } else if !before.is_null() && class.is_empty() && !json::is_empty(before) {
            errors.push(class.forbidden("update from non-nil value to an empty string is forbidden"));
        }
        errors
    }

    fn validate_status(&self, object: &Value, _old: &Value) -> Vec<FieldError> {
        let status = Field::root(object).at("status");
        let mut errors = Errors::new();
        for list in ["capacity", "allocatedResources"] {
            errors.extend(status.at(list).entries().flat_map(|(_, amount)| pod_spec::validate_not_negative(&amount)));
        }
        let states = status.at("allocatedResourceStatuses");
        let reported = status.at("allocatedResourceStatus");
        for (resource, state) in states.entries() {
            errors.extend(name::qualified(resource).into_iter().map(|detail| reported.invalid_part(resource, detail)));
            if !RESIZE_STATES.contains(&state.text()) {
                errors.push(FieldError::not_supported(reported.path(), resource, RESIZE_STATES));
            }
        }
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        let mut warnings = storage::annotation_warnings(object, &[storage::OLD_CLASS_ANNOTATION]);
        warnings.extend(volume_claim_spec::warnings(&Field::root(object).at("spec")));
        warnings
    }

    fn facts(&self, object: &Value) -> Facts {
        let volume = json::text(object, "/spec/volumeName");
        Facts::Storage(StorageFacts { other: (!volume.is_empty()).then(|| volume.into()) })
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        claim_fields(object)
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let volume = json::text(object, "/spec/volumeName");
        let bound = |text: String| if volume.is_empty() { String::new() } else { text };
        vec![
            cells::name(object),
            storage::phase(object).into(),
            volume.into(),
            bound(json::text(object, "/status/capacity/storage").to_owned()).into(),
            bound(storage::access_modes(json::items(object, "/status/accessModes"))).into(),
            storage::storage_class(object).into(),
            cells::or_placeholder(json::text(object, "/spec/volumeAttributesClassName"), cells::UNSET).into(),
            cells::age(object, now),
            cells::or_placeholder(json::text(object, "/spec/volumeMode"), cells::UNSET).into(),
        ]
    }
}

/// Copies `dataSource` to `dataSourceRef` and vice versa. `dataSource` supports only claims and snapshots (KEP-1495).
fn sync_data_sources(spec: &mut Value) {
    let is_supported = |source: &Value| {
        matches!(
            (source["apiGroup"].as_str().unwrap_or_default(), source["kind"].as_str().unwrap_or_default()),
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
        )
    };
    if !spec["dataSource"].is_null() && !is_supported(&spec["dataSource"]) {
        json::set(spec, "dataSource", Value::Null);
    }
    let old = spec["dataSource"].clone();
    let new = spec["dataSourceRef"].clone();
    if new.is_null() && !old.is_null() {
        json::set(spec, "dataSourceRef", old);
    } else if old.is_null() && !new.is_null() && json::is_empty(&new["namespace"]) && is_supported(&new) {
        json::set(spec, "dataSource", new);
    }
    if spec["dataSource"].is_null()
        && let Some(fields) = spec.as_object_mut()
    {
        fields.remove("dataSource");
    }
}

/// Whether the storage class moved from the annotation to the field.
fn class_moved_to_field(object: &Value, old: &Value) -> bool {
    let before = &old["metadata"]["annotations"][CLASS_ANNOTATION];
    let after = &object["metadata"]["annotations"][CLASS_ANNOTATION];
    !before.is_null()
        && old["spec"]["storageClassName"].is_null()
        && object["spec"]["storageClassName"] == *before
        && (after.is_null() || after == before)
}

/// The immutable fields of the old and the new spec.
fn immutable_fields(old: &Value, new: &Value) -> (Map<String, Value>, Map<String, Value>) {
    let fields = |object: &Value| -> Map<String, Value> {
        let fields = json::entries(object, "/spec").filter(|(_, value)| !value.is_null());
        fields.map(|(name, value)| (name.to_owned(), value.clone())).collect()
    };
    let mut before = fields(old);
    let mut after = fields(new);
    if before.get("volumeName").is_none_or(json::is_empty) {
        before.remove("volumeName");
        after.remove("volumeName");
    }
    let annotated = &old["metadata"]["annotations"][CLASS_ANNOTATION];
    if !before.contains_key("storageClassName")
        && (annotated.is_null() || after.get("storageClassName") == Some(annotated))
    {
        after.remove("storageClassName");
    }
    if new["status"]["phase"] == "Bound" {
        for fields in [&mut before, &mut after] {
            fields.remove("volumeAttributesClassName");
        }
        let size = &old["spec"]["resources"]["requests"]["storage"];
        if let Some(requests) = after.get_mut("resources").and_then(|all| all.get_mut("requests")) {
            json::set(requests, "storage", size.clone());
        }
    }
    (before, after)
}

/// Returns an error if the request shrinks to the current capacity or below.
fn validate_not_shrunk(spec: &Field<'_>, old: &Value) -> Option<FieldError> {
    let size = |value: &Value| Quantity::from_value(value).unwrap_or(Quantity::ZERO);
    let field = spec.at("resources").at("requests").at("storage");
    let now = size(field.value);
    let before = size(&old["spec"]["resources"]["requests"]["storage"]);
    let capacity = size(&old["status"]["capacity"]["storage"]);
    (now < before && now <= capacity).then(|| field.forbidden("field can not be less than status.capacity"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults, with_fields};
    use expect_test::expect;

    fn valid_object() -> Value {
        json!({"metadata": {"name": "c", "namespace": "default", "creationTimestamp": "1970-01-01T00:00:00Z"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1024Mi"}}}})
    }

    #[test]
    fn a_claim_gets_defaults() {
        let snapshot = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"});
        let mut object = with_defaults(
            &PersistentVolumeClaim,
            with_fields(valid_object(), "spec", &json!({"dataSource": snapshot})),
        );
        PersistentVolumeClaim.prepare_create(&mut object);
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
            "volumeMode": "Filesystem", "dataSource": snapshot, "dataSourceRef": snapshot});
        assert_eq!((&object["spec"], &object["status"]), (&spec, &json!({"phase": "Pending"})));
        assert_eq!(error_lines(&PersistentVolumeClaim.validate(&object)), "");
        let reference = json!({"apiGroup": "a.io", "kind": "X", "name": "x"});
        let mut object = with_defaults(
            &PersistentVolumeClaim,
            with_fields(valid_object(), "spec", &json!({"dataSourceRef": reference})),
        );
        PersistentVolumeClaim.prepare_create(&mut object);
        assert!(object["spec"].get("dataSource").is_none());
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &PersistentVolumeClaim,
            &json!({"metadata": {"name": "c"}}),
            &expect![[r#"
            spec.accessModes: Required value: at least 1 access mode is required
            spec.resources[storage]: Required value"#]],
        );
        let bad = json!({"accessModes": ["ReadWriteOncePod", "ReadWriteMany", "Often"], "volumeMode": "Tape",
            "resources": {"requests": {"storage": "0"}}, "storageClassName": "A", "volumeAttributesClassName": "B",
            "selector": {"matchExpressions": [{"key": "a", "operator": "In"}]},
            "dataSource": {"kind": "Secret", "name": ""},
            "dataSourceRef": {"apiGroup": "a_b", "kind": "X", "name": "y", "namespace": "Z"}});
        check(
            &PersistentVolumeClaim,
            &with_fields(valid_object(), "spec", &bad),
            &expect![[r#"
            spec.selector.matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'
            spec.accessModes: Unsupported value: "Often": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"
            spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes
            spec.resources[storage]: Invalid value: "0": must be greater than zero
            spec.storageClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')
            spec.volumeMode: Unsupported value: "Tape": supported values: "Block", "Filesystem"
            spec.dataSource.name: Required value
            spec.dataSource: Invalid value: "Secret": must be 'PersistentVolumeClaim' when referencing the default apiGroup
            spec.dataSourceRef.apiGroup: Invalid value: "a_b": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')
            spec.dataSourceRef.namespace: Invalid value: "Z": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')
            spec: Invalid value: {}: may not be specified when dataSourceRef.namespace is specified
            spec.volumeAttributesClassName: Invalid value: "B": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"#]],
        );
    }

    fn update(old: &Value, new: &Value) -> String {
        let bound = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        let [old, new] = [old, new].map(|spec| {
            with_defaults(
                &PersistentVolumeClaim,
                with_fields(with_fields(valid_object(), "spec", spec), "status", &bound),
            )
        });
        error_lines(&PersistentVolumeClaim.validate_update(&new, &old))
    }

    #[test]
    fn a_claim_may_be_bound_and_grow() {
        let requesting = |size: &str| json!({"resources": {"requests": {"storage": size}}});
        assert_eq!(update(&json!({}), &json!({"volumeName": "v", "storageClassName": "s"})), "");
        assert_eq!(update(&json!({"volumeAttributesClassName": "a"}), &json!({"volumeAttributesClassName": "b"})), "");
        assert_eq!(update(&requesting("1Gi"), &requesting("2Gi")), "");
        expect!["spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"]
            .assert_eq(&update(&requesting("2Gi"), &requesting("1Gi")));
        expect![[r#"
            spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims
            - volumeMode: "Filesystem"
            + volumeMode: "Block"
            - volumeName: "v"
            + volumeName: "w"
            volumeMode: Invalid value: "Block": field is immutable"#]].assert_eq(&update(&json!({"volumeName": "v"}), &json!({"volumeName": "w", "volumeMode": "Block"})));
        expect!["spec.volumeAttributesClassName: Forbidden: update from non-nil value to nil is forbidden"]
            .assert_eq(&update(&json!({"volumeAttributesClassName": "a"}), &json!({})));
    }

    #[test]
    fn a_row_shows_the_bound_volume() {
        let row = |object: &Value| Value::from(PersistentVolumeClaim.cells(object, Timestamp::UNIX_EPOCH));
        let mut object = with_fields(
            with_defaults(&PersistentVolumeClaim, valid_object()),
            "spec",
            &json!({"storageClassName": "std"}),
        );
        object["status"] = json!({"phase": "Pending"});
        assert_eq!(row(&object), json!(["c", "Pending", "", "", "", "std", "<unset>", "0s", "Filesystem"]));
        object["spec"]["volumeName"] = "pv1".into();
        object["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteMany", "ReadWriteOnce"]});
        assert_eq!(row(&object), json!(["c", "Bound", "pv1", "1Gi", "RWO,RWX", "std", "<unset>", "0s", "Filesystem"]));
    }
}
