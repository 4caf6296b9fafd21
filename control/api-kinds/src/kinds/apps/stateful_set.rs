//! StatefulSet: runs pods with stable names and storage of their own.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::kind::{Column, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::selector::{LabelSelector, required_label};
use api::{json, name};
use serde_json::{Map, Value, json};

use crate::int_or_percent::IntOrPercent;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::{int_or_percent, pod_spec, volume_claim_spec};

use super::status;

const COLUMNS: &[Column] = &[
    NAME,
    column("Ready", "string", "Number of ready pods of those desired."),
    AGE,
    wide("Containers", "string", "Names of the template's containers."),
    wide("Images", "string", "Images of the template's containers."),
];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["sts"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status, Subresource::Scale],
        columns: COLUMNS.into(),
        schema: "io.k8s.api.apps.v1.StatefulSet",
        ..base("apps", "StatefulSet", "statefulsets", StatefulSet)
    }
}

#[derive(Debug)]
struct StatefulSet;

/// Mutable fields of the spec.
const MUTABLE: &[&str] = &[
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

impl Strategy for StatefulSet {
    /// The name is part of the host name of every pod.
    fn validate_name(&self, name: &str) -> Vec<String> {
        name::label(name)
    }

    fn set_defaults(&self, object: &mut Value) {
        if let Some(status) = object.get_mut("status") {
            json::set_default(status, "availableReplicas", 0);
        }
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "podManagementPolicy", "OrderedReady");
        if let Some(strategy) = json::value_entry(spec, "updateStrategy") {
            if json::is_empty(&strategy["type"]) {
                json::set(strategy, "type", "RollingUpdate");
                json::object_entry(strategy, "rollingUpdate");
            }
            if strategy["type"] == "RollingUpdate"
                && let Some(rolling) = strategy.get_mut("rollingUpdate")
            {
                json::set_default(rolling, "partition", 0);
                json::set_default(rolling, "maxUnavailable", 1);
            }
        }
        if let Some(retention) = json::value_entry(spec, "persistentVolumeClaimRetentionPolicy") {
            json::set_default(retention, "whenDeleted", "Retain");
            json::set_default(retention, "whenScaled", "Retain");
        }
        json::set_default(spec, "replicas", 1);
        json::set_default(spec, "revisionHistoryLimit", 10);
        json::items_mut(spec, "volumeClaimTemplates").iter_mut().for_each(volume_claim_spec::default_template);
        pod_spec::default_template(spec);
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({"replicas": 0, "availableReplicas": 0}));
    }

    /// Kubernetes writes this number even if it is zero.
    fn prepare_status(&self, object: &mut Value, _old: &Value) {
        if let Some(status) = object.get_mut("status") {
            json::set_default(status, "availableReplicas", 0);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let mut errors = Errors::new();
        errors.extend(validate_either(&spec.at("podManagementPolicy"), "OrderedReady", "Parallel"));
        errors.extend(validate_update_strategy(&spec.at("updateStrategy")));
        let retention = spec.at("persistentVolumeClaimRetentionPolicy");
        let policies = ["whenDeleted", "whenScaled"].map(|name| retention.at(name));
        errors.extend(policies.iter().filter_map(|policy| policy.one_of(&["Retain", "Delete"])));
        errors.extend(spec.none_negative(&["replicas", "minReadySeconds"]));
        let start = spec.at("ordinals").at("start");
        errors.extend(start.not_negative());
        let selector = spec.at("selector");
        let template = spec.at("template");
        errors.extend(pod_spec::validate_selector(&selector, "empty selector is invalid for statefulset"));
        if LabelSelector::from_value(selector.value).is_err() {
            errors.push(selector.invalid(""));
        }
        errors.extend(pod_spec::validate_selector_matches(selector.value, &template));
        errors.extend(pod_spec::validate_template_with_claims(
            &template,
            json::items(spec.value, "/volumeClaimTemplates"),
        ));
        errors.extend(
            spec.at("volumeClaimTemplates").items().flat_map(|claim| volume_claim_spec::validate_template(&claim)),
        );
        errors.extend(pod_spec::validate_runs_forever(&template, "StatefulSet"));
        errors
    }

    fn validate_create(&self, object: &Value) -> Vec<FieldError> {
        Field::root(object).at("spec").at("serviceName").check_format(name::label)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        if immutable_fields(spec.value) == immutable_fields(&old["spec"]) {
            return Vec::new();
        }
        let last = MUTABLE.last();
        let names = MUTABLE.len().saturating_sub(1);
        let names: Vec<String> = MUTABLE.iter().take(names).map(|name| format!("'{name}'")).collect();
        let names = format!("{} and '{}'", names.join(", "), last.copied().unwrap_or_default());
        vec![spec.forbidden(format!("updates to statefulset spec for fields other than {names} are forbidden"))]
    }

    fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let parts = ["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];
        let names = [&["replicas"][..], &parts, &["observedGeneration", "collisionCount"]].concat();
        status::validate_counts(object, old, &names, &parts, "cannot be greater than status.readyReplicas")
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        let mut warnings = pod_spec::template_warnings(&Field::root(object).at("spec").at("template"));
        warnings.extend(own_warnings(object));
        warnings
    }

    fn update_warnings(&self, object: &Value, old: &Value) -> Vec<String> {
        let mut warnings = pod_spec::workload_update_warnings(object, old);
        warnings.extend(own_warnings(object));
        warnings
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        required_label::field(object).into_iter().collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let ready = json::integer(object, "/status/readyReplicas");
        let desired = json::integer(object, "/spec/replicas");
        let [containers, images, _] = cells::template_cells(object);
        vec![cells::name(object), format!("{ready}/{desired}").into(), cells::age(object, now), containers, images]
    }
}

/// Warnings about the fields that only StatefulSets have.
fn own_warnings(object: &Value) -> Vec<String> {
    let spec = Field::root(object).at("spec");
    let claims = spec.at("volumeClaimTemplates").items().map(|claim| claim.at("spec"));
    let mut warnings: Vec<String> = claims.flat_map(|claim| volume_claim_spec::warnings(&claim)).collect();
    let history = spec.at("revisionHistoryLimit");
    if history.not_negative().is_some() {
        let detail = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("{}: {detail}", history.path()));
    }
    warnings
}

/// The immutable fields of a spec.
fn immutable_fields(spec: &Value) -> Map<String, Value> {
    let fields = json::entries(spec, "").filter(|(name, _)| !MUTABLE.contains(name));
    fields.map(|(name, value)| (name.to_owned(), value.clone())).collect()
}

fn validate_either(field: &Field<'_>, first: &str, second: &str) -> Option<FieldError> {
    let invalid = ![first, second].contains(&field.text());
    field.must_be_set().or_else(|| invalid.then(|| field.invalid(format!("must be '{first}' or '{second}'"))))
}

/// Validates `updateStrategy`.
fn validate_update_strategy(strategy: &Field<'_>) -> Errors {
    let rolling = strategy.at("rollingUpdate");
    let mut errors = Errors::new();
    match strategy.at("type").text() {
        "OnDelete" if rolling.is_set() => {
            errors.push(rolling.invalid("only allowed for updateStrategy 'RollingUpdate'"));
        }
        "OnDelete" => {}
        "RollingUpdate" => {
            errors.extend(rolling.at("partition").not_negative());
            let unavailable = rolling.at("maxUnavailable");
            errors.extend(int_or_percent::validate(&unavailable));
            if unavailable.is_set() && IntOrPercent::number(unavailable.value) == 0 {
                errors.push(unavailable.invalid("cannot be 0"));
            }
            errors.extend(int_or_percent::validate_at_most_100_percent(&unavailable));
        }
        _ => errors.push(strategy.invalid("must be 'RollingUpdate' or 'OnDelete'")),
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults, with_fields};
    use expect_test::expect;

    fn valid_object() -> Value {
        json!({"metadata": {"name": "s", "namespace": "default", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {
            "serviceName": "web", "selector": {"matchLabels": {"app": "s"}},
            "template": {"metadata": {"labels": {"app": "s"}}, "spec": {"containers": [
                {"name": "c", "image": "i:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1024Mi"}}}}]}})
    }

    #[test]
    fn a_stateful_set_gets_defaults() {
        let mut object = with_defaults(&StatefulSet, valid_object());
        StatefulSet.prepare_create(&mut object);
        assert_eq!(error_lines(&StatefulSet.validate(&object)), "");
        object["spec"]["template"] = Value::Null;
        let spec = json!({"podManagementPolicy": "OrderedReady", "serviceName": "web", "replicas": 1,
            "selector": {"matchLabels": {"app": "s"}}, "template": null, "revisionHistoryLimit": 10,
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "volumeClaimTemplates": [{"kind": "PersistentVolumeClaim", "apiVersion": "v1", "metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
                    "resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": "Pending"}}]});
        assert_eq!(object["spec"], spec);
        assert_eq!(object["status"], json!({"replicas": 0, "availableReplicas": 0}));
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &StatefulSet,
            &json!({"metadata": {"name": "s"}}),
            &expect![[r#"
            spec.selector: Required value
            spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`
            spec.template.spec.containers: Required value"#]],
        );
        let changes = json!({"podManagementPolicy": "Some", "updateStrategy": {"type": "OnDelete", "rollingUpdate": {}},
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Keep"}, "replicas": -1, "minReadySeconds": -1,
            "ordinals": {"start": -1}, "selector": {}, "volumeClaimTemplates": [{"metadata": {}, "spec": {}}]});
        check(
            &StatefulSet,
            &with_fields(valid_object(), "spec", &changes),
            &expect![[r#"
                spec.podManagementPolicy: Invalid value: "Some": must be 'OrderedReady' or 'Parallel'
                spec.updateStrategy.rollingUpdate: Invalid value: {}: only allowed for updateStrategy 'RollingUpdate'
                spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: "Keep": supported values: "Retain", "Delete"
                spec.replicas: Invalid value: -1: must be greater than or equal to 0
                spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0
                spec.ordinals.start: Invalid value: -1: must be greater than or equal to 0
                spec.selector: Invalid value: {}: empty selector is invalid for statefulset
                spec.template.spec.containers[0].volumeMounts[0].name: Not found: "data"
                spec.volumeClaimTemplates[0].metadata.name: Required value
                spec.volumeClaimTemplates[0].spec.accessModes: Required value: at least 1 access mode is required
                spec.volumeClaimTemplates[0].spec.resources[storage]: Required value"#]],
        );
        let rolling =
            |value: Value| with_fields(valid_object(), "spec", &json!({"updateStrategy": {"rollingUpdate": value}}));
        check(
            &StatefulSet,
            &rolling(json!({"partition": -1, "maxUnavailable": "0%"})),
            &expect![[r#"
            spec.updateStrategy.rollingUpdate.partition: Invalid value: -1: must be greater than or equal to 0
            spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: "0%": cannot be 0"#]],
        );
        check(
            &StatefulSet,
            &rolling(json!({"maxUnavailable": "101%"})),
            &expect![[
                r#"spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: "101%": must not be greater than 100%"#
            ]],
        );
        let bad = json!({"updateStrategy": {"type": "Slowly"}, "serviceName": "a.b", "template": {"spec": {
            "restartPolicy": "Never", "activeDeadlineSeconds": 1, "containers": [{"name": "c", "image": "i"}]}}});
        check(
            &StatefulSet,
            &with_fields(valid_object(), "spec", &bad),
            &expect![[r#"
                spec.updateStrategy: Invalid value: {"type":"Slowly"}: must be 'RollingUpdate' or 'OnDelete'
                spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`
                spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always"
                spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in StatefulSet is not Supported
                spec.serviceName: Invalid value: "a.b": must not contain dots"#]],
        );
    }

    #[test]
    fn only_listed_fields_are_mutable() {
        let old = with_defaults(&StatefulSet, valid_object());
        let mut new = with_fields(old.clone(), "spec", &json!({"replicas": 3, "template": {}, "minReadySeconds": 1}));
        assert_eq!(StatefulSet.validate_update(&new, &old), []);
        new["spec"]["serviceName"] = "other".into();
        expect!["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"].assert_eq(&error_lines(&StatefulSet.validate_update(&new, &old)));
    }

    #[test]
    fn status_counts_are_consistent() {
        let old = json!({"status": {"collisionCount": 2}});
        let new = json!({"status": {"replicas": 1, "readyReplicas": 2, "availableReplicas": 3, "currentReplicas": -1}});
        expect![[r#"
            status.currentReplicas: Invalid value: -1: must be greater than or equal to 0
            status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas
            status.availableReplicas: Invalid value: 3: cannot be greater than status.replicas
            status.availableReplicas: Invalid value: 3: cannot be greater than status.readyReplicas
            status.collisionCount: Invalid value: 0: cannot be decremented"#]]
        .assert_eq(&error_lines(&StatefulSet.validate_status(&new, &old)));
    }

    #[test]
    fn a_row_counts_ready_pods() {
        let object = with_fields(with_defaults(&StatefulSet, valid_object()), "status", &json!({"readyReplicas": 1}));
        let row = Value::from(StatefulSet.cells(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(row, json!(["s", "1/1", "0s", "c", "i:1"]));
    }
}
