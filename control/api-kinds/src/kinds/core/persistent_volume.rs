//! PersistentVolume: storage that is independent of pods.

use api::facts::{Facts, StorageFacts};
use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::kind::{Column, Flags, Kind, Scope, Strategy, Subresource};
use api::meta::Timestamp;
use api::storage::volume_fields;
use api::storage::{DIRECTORY_PROVISIONER, PROVISIONED_BY, Transfer};
use api::{json, name};
use serde_json::{Map, Value, json};

use super::storage;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::volume::{self, PERSISTENT_VOLUME_SOURCES, VolumeOwner};
use crate::{node_labels, pod_spec, resource_name, volume_claim_spec};

const COLUMNS: &[Column] = &[
    NAME,
    column("Capacity", "string", "Size of the volume."),
    column("Access Modes", "string", "Access modes of the volume."),
    column("Reclaim Policy", "string", "Reclaim policy of the volume."),
    column("Status", "string", "Phase of the volume."),
    column("Claim", "string", "The claim that it is bound to."),
    column("StorageClass", "string", "Storage class of the volume."),
    column("VolumeAttributesClass", "string", "Class of attributes that it has."),
    column("Reason", "string", "Reason for the phase."),
    AGE,
    wide("VolumeMode", "string", "Whether it is a file system or a block device."),
];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["pv"]),
        scope: Scope::Cluster,
        subresources: &[Subresource::Status],
        columns: COLUMNS.into(),
        flags: Flags { returns_deleted: true, ..Flags::default() },
        schema: "io.k8s.api.core.v1.PersistentVolume",
        ..base("", "PersistentVolume", "persistentvolumes", PersistentVolume)
    }
}

#[derive(Debug)]
struct PersistentVolume;

impl Strategy for PersistentVolume {
    fn set_defaults(&self, object: &mut Value) {
        if let Some(status) = json::value_entry(object, "status") {
            json::set_default(status, "phase", "Pending");
        }
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "persistentVolumeReclaimPolicy", "Retain");
        json::set_default(spec, "volumeMode", "Filesystem");
        pod_spec::default_sources(spec);
        if let Some(capacity) = spec.get_mut("capacity") {
            pod_spec::canonicalize_amounts(capacity);
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        let created_at = json::text(object, "/metadata/creationTimestamp").to_owned();
        json::set(object, "status", json!({"phase": "Pending", "lastPhaseTransitionTime": created_at}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let modes = spec.at("accessModes");
        let mut errors: Errors = modes.must_be_set().into_iter().collect();
        errors.extend(volume_claim_spec::validate_access_modes(&modes));
        errors.extend(validate_capacity(&spec.at("capacity")));
        let policy = spec.at("persistentVolumeReclaimPolicy");
        errors.extend(policy.one_of(&["Delete", "Recycle", "Retain"]));
        errors.extend(validate_node_affinity(&spec.at("nodeAffinity")));
        let owner = VolumeOwner::PersistentVolume(json::text(object, "/metadata/name"));
        errors.extend(volume::validate_single_source(&spec, PERSISTENT_VOLUME_SOURCES, |name, source| {
            let mut errors = volume::validate_source(name, source, owner);
            if name == "local" && !spec.at("nodeAffinity").is_set() {
                errors.push(spec.at("nodeAffinity").required("Local volume requires node affinity"));
            }
            errors
        }));
        let whole_host = is_root(spec.at("hostPath").at("path").text());
        if whole_host && policy.text() == "Recycle" {
            errors.push(policy.forbidden("may not be 'recycle' for a hostPath mount of '/'"));
        }
        errors.extend(spec.at("storageClassName").check_format(name::subdomain));
        errors.extend(volume_claim_spec::validate_volume_mode(&spec.at("volumeMode")));
        let class = spec.at("volumeAttributesClassName");
        if class.is_set() {
            if class.is_empty() {
                errors.push(class.required("an empty string is disallowed"));
            }
            errors.extend(class.check_format(name::subdomain));
            let driver = spec.at("csi");
            let detail = "has to be specified when using volumeAttributesClassName";
            if !driver.is_set() {
                errors.push(driver.required(detail));
            }
        }
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let mut errors = Errors::new();
        let before = sources(&old["spec"]);
        let mut after = sources(spec.value);
        // This secret may be added later.
        let expand = "controllerExpandSecretRef";
        if before.get("csi").is_some_and(|driver| driver[expand].is_null())
            && let Some(driver) = after.get_mut("csi").and_then(Value::as_object_mut)
        {
            driver.remove(expand);
        }
        let is_transfer = completes_transfer(object, old);
        if before != after && !is_transfer {
            let detail = "spec.persistentvolumesource is immutable after creation";
            let difference = storage::difference(&before, &after);
            errors.push(spec.at("persistentvolumesource").forbidden(format!("{detail}\n{difference}")));
        }
        errors.extend(storage::validate_volume_mode_kept(object, old));
        let affinity = spec.at("nodeAffinity");
        if !old["spec"]["nodeAffinity"].is_null() && !is_transfer {
            errors.extend(affinity.unchanged(&old["spec"]["nodeAffinity"]));
        }
        let class = spec.at("volumeAttributesClassName");
        if !class.is_set() && !old["spec"]["volumeAttributesClassName"].is_null() {
            errors.push(class.forbidden("update from non-nil value to nil is forbidden"));
        }
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        let spec = Field::root(object).at("spec");
        let mut warnings = storage::annotation_warnings(object, storage::OLD_VOLUME_ANNOTATIONS);
        if spec.at("persistentVolumeReclaimPolicy").text() == "Recycle" {
            let detail = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic \
                       provisioning.";
            warnings.push(format!("spec.persistentVolumeReclaimPolicy: {detail}"));
        }
        let terms = spec.at("nodeAffinity").at("required").at("nodeSelectorTerms");
        warnings.extend(terms.items().flat_map(|term| node_labels::expression_warnings(&term)));
        warnings.extend(volume::deprecation_warnings(&spec));
        warnings
    }

    fn facts(&self, object: &Value) -> Facts {
        let claim = &object["spec"]["claimRef"];
        let path = format!("{}/{}", json::text(claim, "/namespace"), json::text(claim, "/name"));
        Facts::Storage(StorageFacts { other: (!claim.is_null()).then(|| path.into()) })
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        volume_fields(object)
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let text = |pointer| json::text(object, pointer);
        let claim = match (text("/spec/claimRef/namespace"), text("/spec/claimRef/name")) {
            ("", "") => String::new(),
            (namespace, name) => format!("{namespace}/{name}"),
        };
        vec![
            cells::name(object),
            text("/spec/capacity/storage").into(),
            storage::access_modes(json::items(object, "/spec/accessModes")).into(),
            text("/spec/persistentVolumeReclaimPolicy").into(),
            storage::phase(object).into(),
            claim.into(),
            storage::storage_class(object).into(),
            cells::or_placeholder(text("/spec/volumeAttributesClassName"), cells::UNSET).into(),
            text("/status/reason").into(),
            cells::age(object, now),
            cells::or_placeholder(text("/spec/volumeMode"), cells::UNSET).into(),
        ]
    }
}

/// The volume source of a spec.
fn sources(spec: &Value) -> Map<String, Value> {
    let sources =
        json::entries(spec, "").filter(|(name, value)| PERSISTENT_VOLUME_SOURCES.contains(name) && !value.is_null());
    sources.map(|(name, value)| (name.to_owned(), value.clone())).collect()
}

fn is_root(path: &str) -> bool {
    path.starts_with('/') && path.split('/').all(|part| part.is_empty() || part == ".")
}

/// Validates `capacity`, which holds `storage` only.
fn validate_capacity(capacity: &Field<'_>) -> Errors {
    let mut errors: Errors = capacity.must_be_set().into_iter().collect();
    if !capacity.entry("storage").is_set() || capacity.entries().count() > 1 {
        errors.push(FieldError::not_supported_value(capacity.path(), capacity.value, &["storage"]));
    }
    for (name, entry) in capacity.entries() {
        errors.extend(resource_name::validate_positive_amount(&entry, name));
    }
    errors
}

fn validate_node_affinity(affinity: &Field<'_>) -> Errors {
    if !affinity.is_set() {
        return Errors::new();
    }
    let required = affinity.at("required");
    if required.is_set() {
        return pod_spec::validate_node_selector(&required);
    }
    vec![required.required("must specify required node constraints")]
}

/// Whether an update points a provisioned volume at the directory of its transfer. Unlike in Kubernetes, its path and node
/// affinity can then change, so that a move takes effect in one write.
fn completes_transfer(object: &Value, old: &Value) -> bool {
    let is_provisioned = old["metadata"]["annotations"][PROVISIONED_BY] == DIRECTORY_PROVISIONER;
    let transfer = Transfer::of(old).filter(|_| is_provisioned && old["spec"]["local"].is_object());
    transfer.is_some_and(|transfer| object["spec"]["local"]["path"] == *transfer.to.path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults, with_fields};
    use expect_test::{Expect, expect};

    fn valid_object() -> Value {
        json!({"metadata": {"name": "v", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {
            "capacity": {"storage": "1024Mi"}, "accessModes": ["ReadOnlyMany", "ReadWriteOnce"],
            "storageClassName": "std", "hostPath": {"path": "/data"}}})
    }

    #[test]
    fn a_volume_gets_defaults() {
        let mut object = with_defaults(&PersistentVolume, valid_object());
        PersistentVolume.prepare_create(&mut object);
        assert_eq!(error_lines(&PersistentVolume.validate(&object)), "");
        let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadOnlyMany", "ReadWriteOnce"],
            "storageClassName": "std", "hostPath": {"path": "/data", "type": ""}, "volumeMode": "Filesystem",
            "persistentVolumeReclaimPolicy": "Retain"});
        assert_eq!(object["spec"], spec);
        assert_eq!(object["status"]["phase"], "Pending");
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &PersistentVolume,
            &json!({"metadata": {"name": "v"}}),
            &expect![[r#"
            spec.accessModes: Required value
            spec.capacity: Required value
            spec.capacity: Unsupported value: null: supported values: "storage"
            spec: Required value: must specify a volume type"#]],
        );
        let bad = json!({"capacity": {"storage": "0", "cpu": "1"}, "accessModes": ["Often"], "volumeMode": "Tape",
            "persistentVolumeReclaimPolicy": "Burn", "hostPath": {"path": "../x", "type": "Cat"}, "local": {},
            "nodeAffinity": {}, "storageClassName": "A", "volumeAttributesClassName": ""});
        check(
            &PersistentVolume,
            &with_fields(valid_object(), "spec", &bad),
            &expect![[r#"
            spec.accessModes: Unsupported value: "Often": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"
            spec.capacity: Unsupported value: {"cpu":"1","storage":"0"}: supported values: "storage"
            spec.capacity[storage]: Invalid value: "0": must be greater than zero
            spec.persistentVolumeReclaimPolicy: Unsupported value: "Burn": supported values: "Delete", "Recycle", "Retain"
            spec.nodeAffinity.required: Required value: must specify required node constraints
            spec.hostPath.path: Invalid value: "../x": must not contain '..'
            spec.hostPath.type: Unsupported value: "Cat": supported values: "", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"
            spec.local: Forbidden: may not specify more than 1 volume type
            spec.storageClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')
            spec.volumeMode: Unsupported value: "Tape": supported values: "Block", "Filesystem"
            spec.volumeAttributesClassName: Required value: an empty string is disallowed
            spec.csi: Required value: has to be specified when using volumeAttributesClassName"#]],
        );
        let recycled = json!({"persistentVolumeReclaimPolicy": "Recycle", "hostPath": {"path": "//"}});
        check(
            &PersistentVolume,
            &with_fields(valid_object(), "spec", &recycled),
            &expect!["spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath mount of '/'"],
        );
    }

    fn check_sources(sources: impl IntoIterator<Item = (&'static str, Value, Expect)>) {
        for (name, source, expected) in sources {
            let mut object = valid_object();
            object["spec"]["hostPath"] = Value::Null;
            object["spec"][name] = source;
            check(&PersistentVolume, &object, &expected);
        }
    }

    #[test]
    fn each_source_has_required_fields() {
        let initiator =
            json!({"iqn": "iqn.2001-04.com.example", "initiatorName": "x", "lun": 300, "chapAuthSession": true});
        check_sources([
            (
                "local",
                json!({"path": ""}),
                expect![[r#"
                spec.local.path: Required value
                spec.nodeAffinity: Required value: Local volume requires node affinity"#]],
            ),
            (
                "nfs",
                json!({"path": "a"}),
                expect![[r#"
                spec.nfs.server: Required value
                spec.nfs.path: Invalid value: "a": must be an absolute path"#]],
            ),
            (
                "csi",
                json!({"driver": "a_b", "nodeExpandSecretRef": {}}),
                expect![[r#"
                spec.csi.driver: Invalid value: "a_b": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')
                spec.csi.volumeHandle: Required value
                spec.csi.nodeExpandSecretRef.name: Required value
                spec.csi.nodeExpandSecretRef.namespace: Required value"#]],
            ),
            (
                "iscsi",
                initiator,
                expect![[r#"
                spec.iscsi.targetPortal: Required value
                spec.iscsi.iqn: Invalid value: "iqn.2001-04.com.example": must be valid format
                spec.iscsi.lun: Invalid value: 300: must be between 0 and 255, inclusive
                spec.iscsi.secretRef: Required value
                spec.iscsi.initiatorname: Invalid value: "x": must be valid format"#]],
            ),
            (
                "fc",
                json!({"targetWWNs": ["a"], "wwids": ["b"]}),
                expect![[r#"
                spec.fc.targetWWNs: Invalid value: ["a"]: targetWWNs and wwids can not be specified simultaneously
                spec.fc.lun: Required value: lun is required if targetWWNs is specified"#]],
            ),
        ]);
    }

    #[test]
    fn each_vendor_source_has_required_fields() {
        check_sources([
            (
                "gcePersistentDisk",
                json!({"partition": 300}),
                expect![[r#"
                spec.persistentDisk.pdName: Required value
                spec.persistentDisk.partition: Invalid value: 300: must be between 1 and 255, inclusive"#]],
            ),
            (
                "azureDisk",
                json!({"diskName": "d", "diskURI": "x", "kind": "Managed"}),
                expect![[
                    r#"spec.azureDisk.diskURI: Unsupported value: "x": supported values: "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}""#
                ]],
            ),
            (
                "flexVolume",
                json!({"driver": "d", "options": {"x.k8s.io/a": "b"}}),
                expect![[
                    r#"spec.flexVolume.options[x.k8s.io/a]: Invalid value: "x.k8s.io/a": kubernetes.io and k8s.io namespaces are reserved"#
                ]],
            ),
            (
                "quobyte",
                json!({"registry": "a", "volume": "v"}),
                expect![[
                    r#"spec.quobyte.registry: Invalid value: "a": must be a host:port pair or multiple pairs separated by commas"#
                ]],
            ),
            (
                "flocker",
                json!({"datasetName": "a/b", "datasetUUID": "u"}),
                expect![[r#"
                spec.flocker: Invalid value: "resource": datasetName and datasetUUID can not be specified simultaneously
                spec.flocker.datasetName: Invalid value: "a/b": must not contain '/'"#]],
            ),
            (
                "storageos",
                json!({"secretRef": {}}),
                expect![[r#"
                spec.storageos.volumeName: Required value
                spec.storageos.secretRef.name: Required value
                spec.storageos.secretRef.namespace: Required value"#]],
            ),
            (
                "cinder",
                json!({"secretRef": {"name": "a"}}),
                expect![[r#"
                spec.cinder.volumeID: Required value
                spec.cinder.secretRef.namespace: Required value"#]],
            ),
        ]);
    }

    #[test]
    fn only_a_transfer_changes_the_directory_and_node_of_a_provisioned_volume() {
        let volume = |annotations: Value, node: &str, path: &str| {
            let spec = json!({"local": {"path": path}, "nodeAffinity": api::storage::host_affinity(node)});
            json!({"metadata": {"annotations": annotations}, "spec": spec})
        };
        let transfer = json!({"kind": "move", "to": {"node": "b", "path": "/new"}}).to_string();
        let errors = |provisioner: &str, transfer: Option<&str>, path: &str| {
            let annotations = json!({PROVISIONED_BY: provisioner, api::storage::TRANSFER_ANNOTATION: transfer});
            PersistentVolume.validate_update(&volume(json!({}), "b", path), &volume(annotations, "a", "/old")).len()
        };

        assert_eq!(errors(DIRECTORY_PROVISIONER, Some(&transfer), "/new"), 0);
        assert_eq!(errors(DIRECTORY_PROVISIONER, Some(&transfer), "/other"), 2);
        assert_eq!(errors(DIRECTORY_PROVISIONER, None, "/new"), 2);
        assert_eq!(errors("example.com/other", Some(&transfer), "/new"), 2);
    }

    #[test]
    fn the_source_is_immutable() {
        let old = with_defaults(&PersistentVolume, valid_object());
        let moved = json!({"hostPath": {"path": "/other", "type": ""}, "volumeMode": "Block"});
        let errors = PersistentVolume.validate_update(&with_fields(old.clone(), "spec", &moved), &old);
        expect![[r#"
            spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation
            - hostPath: {"path":"/data","type":""}
            + hostPath: {"path":"/other","type":""}
            volumeMode: Invalid value: "Block": field is immutable"#]]
        .assert_eq(&error_lines(&errors));
    }

    #[test]
    fn a_row_shows_size_and_claim() {
        let mut object = with_defaults(&PersistentVolume, valid_object());
        let row = |object: &Value| Value::from(PersistentVolume.cells(object, Timestamp::UNIX_EPOCH));
        let expected =
            json!(["v", "1Gi", "RWO,ROX", "Retain", "Pending", "", "std", "<unset>", "", "0s", "Filesystem"]);
        assert_eq!(row(&object), expected);
        object["spec"]["claimRef"] = json!({"namespace": "n", "name": "c"});
        assert_eq!(row(&object)[5], "n/c");
    }
}
