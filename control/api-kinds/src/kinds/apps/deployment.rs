//! Deployment: runs equal pods and replaces them gradually when the template changes.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::json;
use api::kind::{Column, Flags, Kind, PreservedMetadata, Strategy, Subresource};
use api::meta::Timestamp;
use api::selector::required_label;
use serde_json::{Value, json};

use crate::int_or_percent::IntOrPercent;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::{int_or_percent, pod_spec};

use super::status;

const COLUMNS: &[Column] = &[
    NAME,
    column("Ready", "string", "Number of ready pods of those desired."),
    column("Up-to-date", "string", "Number of pods of the current template."),
    column("Available", "string", "Number of pods that have been ready for minReadySeconds."),
    AGE,
    wide("Containers", "string", "Names of the template's containers."),
    wide("Images", "string", "Images of the template's containers."),
    wide("Selector", "string", "Labels of its pods."),
];

/// Values of `strategy.type`.
const STRATEGIES: &[&str] = &["Recreate", "RollingUpdate"];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["deploy"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status, Subresource::Scale],
        columns: COLUMNS.into(),
        flags: Flags { preserved_by_status: PreservedMetadata::Labels, ..Flags::default() },
        schema: "io.k8s.api.apps.v1.Deployment",
        ..base("apps", "Deployment", "deployments", Deployment)
    }
}

#[derive(Debug)]
struct Deployment;

impl Strategy for Deployment {
    fn set_defaults(&self, object: &mut Value) {
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "replicas", 1);
        json::set_default(spec, "revisionHistoryLimit", 10);
        json::set_default(spec, "progressDeadlineSeconds", 600);
        json::set_default(spec, "strategy", json!({}));
        if let Some(strategy) = spec.get_mut("strategy") {
            json::set_default(strategy, "type", "RollingUpdate");
            if strategy["type"] == "RollingUpdate" {
                json::set_default(strategy, "rollingUpdate", json!({}));
            }
            if let Some(rolling) = strategy.get_mut("rollingUpdate") {
                json::set_default(rolling, "maxUnavailable", "25%");
                json::set_default(rolling, "maxSurge", "25%");
            }
        }
        pod_spec::default_template(spec);
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({}));
    }

    /// Annotations are copied to the ReplicaSets, so clients have to be able to wait until new ones were observed.
    fn prepare_update(&self, object: &mut Value, old: &Value) {
        if !json::entries(object, "/metadata/annotations").eq(json::entries(old, "/metadata/annotations"))
            && let Some(metadata) = object.get_mut("metadata")
        {
            json::set(metadata, "generation", json::integer(old, "/metadata/generation").saturating_add(1));
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let mut errors = Errors::new();
        errors.extend(spec.at("replicas").not_negative());
        errors.extend(pod_spec::validate_selector_and_template(&spec));
        errors.extend(validate_strategy(&spec.at("strategy")));
        errors.extend(spec.at("minReadySeconds").not_negative());
        errors.extend(spec.at("revisionHistoryLimit").not_negative());
        let deadline = spec.at("progressDeadlineSeconds");
        let ready = spec.at("minReadySeconds");
        errors.extend(deadline.not_negative());
        if deadline.integer().is_some_and(|seconds| seconds <= ready.integer().unwrap_or_default()) {
            errors.push(deadline.invalid("must be greater than minReadySeconds"));
        }
        errors
    }

    fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let parts = ["updatedReplicas", "readyReplicas", "availableReplicas"];
        let others = ["unavailableReplicas", "terminatingReplicas", "collisionCount"];
        let names = [&["observedGeneration", "replicas"][..], &parts, &others].concat();
        status::validate_counts(object, old, &names, &parts, "cannot be greater than readyReplicas")
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        pod_spec::workload_warnings(object)
    }

    fn update_warnings(&self, object: &Value, old: &Value) -> Vec<String> {
        pod_spec::workload_update_warnings(object, old)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        Field::root(object).at("spec").at("selector").unchanged(&old["spec"]["selector"]).into_iter().collect()
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        required_label::field(object).into_iter().chain([api::scale_from_zero::field(object)]).collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let count = |name: &str| json::integer(object, &format!("/status/{name}"));
        let [containers, images, selector] = cells::template_cells(object);
        vec![
            cells::name(object),
            format!("{}/{}", count("readyReplicas"), json::integer(object, "/spec/replicas")).into(),
            count("updatedReplicas").into(),
            count("availableReplicas").into(),
            cells::age(object, now),
            containers,
            images,
            selector,
        ]
    }
}

/// Validates `strategy`.
fn validate_strategy(strategy: &Field<'_>) -> Errors {
    let kind = strategy.at("type");
    let rolling = strategy.at("rollingUpdate");
    let mut errors = Errors::new();
    if !STRATEGIES.contains(&kind.text()) {
        errors.push(FieldError::not_supported_value(strategy.path(), strategy.value, STRATEGIES));
    }
    if kind.text() == "Recreate" && rolling.is_set() {
        errors.push(rolling.forbidden("may not be specified when strategy `type` is 'Recreate'"));
    }
    if kind.text() != "RollingUpdate" {
        return errors;
    }
    let unavailable = rolling.at("maxUnavailable");
    let surge = rolling.at("maxSurge");
    errors.extend(int_or_percent::validate(&unavailable));
    errors.extend(int_or_percent::validate(&surge));
    if IntOrPercent::number(unavailable.value) == 0 && IntOrPercent::number(surge.value) == 0 {
        errors.push(unavailable.invalid("may not be 0 when `maxSurge` is 0"));
    }
    errors.extend(int_or_percent::validate_at_most_100_percent(&unavailable));
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{error_lines, with_defaults};
    use expect_test::expect;

    fn deployment(spec: &Value) -> Value {
        let mut object = json!({"metadata": {"name": "d", "namespace": "default"}, "spec": {
            "selector": {"matchLabels": {"app": "d1"}}, "template": {"metadata": {"labels": {"app": "d1"}},
                "spec": {"containers": [{"name": "c", "image": "nginx:1.0"}]}}}});
        for (name, value) in spec.as_object().unwrap() {
            object["spec"][name] = value.clone();
        }
        with_defaults(&Deployment, object)
    }

    #[test]
    fn defaults_match_a_recorded_server() {
        let spec = deployment(&json!({}))["spec"].clone();
        let template = json!({"metadata": {"labels": {"app": "d1"}}, "spec": {
            "containers": [{"name": "c", "image": "nginx:1.0", "resources": {}, "imagePullPolicy": "IfNotPresent",
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"}],
            "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst",
            "securityContext": {}, "schedulerName": "default-scheduler"}});
        let rolling = json!({"maxUnavailable": "25%", "maxSurge": "25%"});
        let recorded = json!({"replicas": 1, "selector": {"matchLabels": {"app": "d1"}}, "template": template,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": rolling}, "revisionHistoryLimit": 10,
            "progressDeadlineSeconds": 600});
        assert_eq!(spec, recorded);
    }

    #[test]
    fn a_row_matches_a_recorded_server() {
        let mut object = deployment(&json!({}));
        object["metadata"]["creationTimestamp"] = "1970-01-01T00:00:00Z".into();
        let row = Value::from(Deployment.cells(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(row, json!(["d", "0/1", 0, 0, "0s", "c", "nginx:1.0", "app=d1"]));
    }

    #[test]
    fn invalid_fields_are_reported() {
        expect![[
            r#"spec.template.metadata.labels: Invalid value: {"app":"d1"}: `selector` does not match template `labels`"#
        ]]
        .assert_eq(&error_lines(
            &Deployment.validate(&deployment(&json!({"selector": {"matchLabels": {"app": "x"}}}))),
        ));
        let template =
            json!({"metadata": {}, "spec": {"restartPolicy": "Never", "activeDeadlineSeconds": 1, "containers": []}});
        let bad = json!({"replicas": -1, "selector": {}, "template": template, "progressDeadlineSeconds": 5,
            "minReadySeconds": 5,
            "strategy": {"rollingUpdate": {"maxUnavailable": "x%", "maxSurge": -1}}});
        expect![[r#"
            spec.replicas: Invalid value: -1: must be greater than or equal to 0
            spec.selector: Invalid value: {}: empty selector is invalid for deployment
            spec.template.spec.containers: Required value
            spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always"
            spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicaSet is not Supported
            spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "x%": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')
            spec.strategy.rollingUpdate.maxSurge: Invalid value: -1: must be greater than or equal to 0
            spec.progressDeadlineSeconds: Invalid value: 5: must be greater than minReadySeconds"#]].assert_eq(&error_lines(&Deployment.validate(&deployment(&bad))));
        let recreate = json!({"strategy": {"type": "Recreate", "rollingUpdate": {"maxSurge": 1}}});
        expect!["spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'"]
            .assert_eq(&error_lines(&Deployment.validate(&deployment(&recreate))));
        let no_progress = json!({"strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": "0%"}}});
        expect!["spec.strategy.rollingUpdate.maxUnavailable: Invalid value: 0: may not be 0 when `maxSurge` is 0"]
            .assert_eq(&error_lines(&Deployment.validate(&deployment(&no_progress))));
    }

    #[test]
    fn the_selector_is_immutable() {
        let new = deployment(&json!({"selector": {"matchLabels": {"app": "zz"}}}));
        let old = deployment(&json!({}));
        expect![[r#"spec.selector: Invalid value: {"matchLabels":{"app":"zz"}}: field is immutable"#]]
            .assert_eq(&error_lines(&Deployment.validate_update(&new, &old)));
    }
}
