//! DaemonSet: runs a pod on every matching node.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::json;
use api::kind::{Column, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::selector::required_label;
use serde_json::{Value, json};

use crate::int_or_percent::IntOrPercent;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::{int_or_percent, pod_spec};

use super::status;

const COLUMNS: &[Column] = &[
    NAME,
    column("Desired", "integer", "Number of nodes that should run its pod."),
    column("Current", "integer", "Number of those nodes that have a pod of it."),
    column("Ready", "integer", "Number of those nodes whose pod is ready."),
    column("Up-to-date", "integer", "Number of those nodes whose pod is of the current template."),
    column("Available", "integer", "Number of those nodes whose pod has been ready for minReadySeconds."),
    column("Node Selector", "string", "Labels of nodes that may run its pod."),
    AGE,
    wide("Containers", "string", "Names of the template's containers."),
    wide("Images", "string", "Images of the template's containers."),
    wide("Selector", "string", "Labels of its pods."),
];

/// Numbers in the status.
const COUNTS: &[&str] = &[
    "currentNumberScheduled",
    "numberMisscheduled",
    "desiredNumberScheduled",
    "numberReady",
    "observedGeneration",
    "updatedNumberScheduled",
    "numberAvailable",
    "numberUnavailable",
    "collisionCount",
];

/// Annotation that counts changes of the template. It replaces a removed field of the spec, which old clients still
/// expect.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["ds"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status],
        columns: COLUMNS.into(),
        schema: "io.k8s.api.apps.v1.DaemonSet",
        ..base("apps", "DaemonSet", "daemonsets", DaemonSet)
    }
}

#[derive(Debug)]
struct DaemonSet;

impl Strategy for DaemonSet {
    fn set_defaults(&self, object: &mut Value) {
        let Some(spec) = json::value_entry(object, "spec") else { return };
        if let Some(strategy) = json::value_entry(spec, "updateStrategy") {
            json::set_default(strategy, "type", "RollingUpdate");
            if strategy["type"] == "RollingUpdate"
                && let Some(rolling) = json::value_entry(strategy, "rollingUpdate")
            {
                json::set_default(rolling, "maxUnavailable", 1);
                json::set_default(rolling, "maxSurge", 0);
            }
        }
        json::set_default(spec, "revisionHistoryLimit", 10);
        pod_spec::default_template(spec);
    }

    fn prepare_create(&self, object: &mut Value) {
        let generation = template_generation(object).max(1);
        set_template_generation(object, generation);
        let none = json!({"currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0,
            "numberReady": 0});
        json::set(object, "status", none);
    }

    fn prepare_update(&self, object: &mut Value, old: &Value) {
        let changed = object["spec"]["template"] != old["spec"]["template"];
        set_template_generation(object, template_generation(old).saturating_add(i64::from(changed)));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let selector = spec.at("selector");
        let template = spec.at("template");
        let mut errors = pod_spec::validate_label_selector(&selector);
        errors.extend(pod_spec::validate_selector_matches(selector.value, &template));
        errors.extend(pod_spec::validate_selector_not_empty(&selector, "empty selector is invalid for daemonset"));
        errors.extend(pod_spec::validate_template(&template));
        errors.extend(pod_spec::validate_runs_forever(&template, "DaemonSet"));
        errors.extend(spec.at("minReadySeconds").not_negative());
        errors.extend(validate_update_strategy(&spec.at("updateStrategy")));
        errors.extend(spec.at("revisionHistoryLimit").not_negative());
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        Field::root(object).at("spec").at("selector").unchanged(&old["spec"]["selector"]).into_iter().collect()
    }

    fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        status::validate_counts(object, old, COUNTS, &[], "")
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        pod_spec::template_warnings(&Field::root(object).at("spec").at("template"))
    }

    fn update_warnings(&self, object: &Value, old: &Value) -> Vec<String> {
        if object["spec"]["template"] == old["spec"]["template"] { Vec::new() } else { self.warnings(object) }
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        required_label::field(object).into_iter().collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let status = |name: &str| Value::from(json::integer(object, &format!("/status/{name}")));
        let nodes = object.pointer("/spec/template/spec/nodeSelector");
        let [containers, images, selector] = cells::template_cells(object);
        vec![
            cells::name(object),
            status("desiredNumberScheduled"),
            status("currentNumberScheduled"),
            status("numberReady"),
            status("updatedNumberScheduled"),
            status("numberAvailable"),
            nodes.map_or_else(|| cells::NONE.to_owned(), cells::key_values).into(),
            cells::age(object, now),
            containers,
            images,
            selector,
        ]
    }
}

/// The value of the annotation; 0 if it is missing or malformed.
fn template_generation(object: &Value) -> i64 {
    let text = object["metadata"]["annotations"][TEMPLATE_GENERATION].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn set_template_generation(object: &mut Value, generation: i64) {
    let Some(meta) = json::value_entry(object, "metadata") else { return };
    if let Some(annotations) = json::object_entry(meta, "annotations") {
        annotations.insert(TEMPLATE_GENERATION.into(), generation.to_string().into());
    }
}

/// Validates `updateStrategy`.
fn validate_update_strategy(strategy: &Field<'_>) -> Errors {
    let kind = strategy.at("type");
    let rolling = strategy.at("rollingUpdate");
    match kind.text() {
        "RollingUpdate" => {}
        "OnDelete" => return Errors::new(),
        _ => {
            return vec![FieldError::not_supported_value(
                strategy.path(),
                strategy.value,
                &["RollingUpdate", "OnDelete"],
            )];
        }
    }
    let mut errors = Errors::new();
    let unavailable = rolling.at("maxUnavailable");
    let surge = rolling.at("maxSurge");
    errors.extend([&unavailable, &surge].into_iter().flat_map(int_or_percent::validate));
    errors.extend([&unavailable, &surge].into_iter().filter_map(int_or_percent::validate_at_most_100_percent));
    match (IntOrPercent::number(unavailable.value), IntOrPercent::number(surge.value)) {
        (0, 0) => errors.push(unavailable.required("cannot be 0 when maxSurge is 0")),
        (0, _) | (_, 0) => {}
        _ => errors.push(surge.invalid("may not be set when maxUnavailable is non-zero")),
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults, with_fields};
    use expect_test::expect;

    fn valid_object() -> Value {
        json!({"metadata": {"name": "d", "namespace": "default", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {
            "selector": {"matchLabels": {"app": "d"}}, "template": {"metadata": {"labels": {"app": "d"}},
                "spec": {"nodeSelector": {"disk": "ssd"}, "containers": [{"name": "c", "image": "i:1"}]}}}})
    }

    #[test]
    fn a_daemon_set_gets_defaults() {
        let object = with_defaults(&DaemonSet, valid_object());
        assert_eq!(error_lines(&DaemonSet.validate(&object)), "");
        assert_eq!(object["spec"]["revisionHistoryLimit"], 10);
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}});
        assert_eq!(object["spec"]["updateStrategy"], strategy);
    }

    #[test]
    fn changes_of_the_template_are_counted() {
        let mut old = with_defaults(&DaemonSet, valid_object());
        DaemonSet.prepare_create(&mut old);
        assert_eq!(template_generation(&old), 1);
        let mut same = with_defaults(&DaemonSet, valid_object());
        DaemonSet.prepare_update(&mut same, &old);
        assert_eq!(template_generation(&same), 1);
        same["spec"]["template"]["spec"]["hostname"] = "x".into();
        DaemonSet.prepare_update(&mut same, &old);
        assert_eq!(same["metadata"]["annotations"][TEMPLATE_GENERATION], "2");
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &DaemonSet,
            &json!({"metadata": {"name": "d"}}),
            &expect![[r#"
            spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`
            spec.template.spec.containers: Required value"#]],
        );
        let changes = json!({"selector": {}, "minReadySeconds": -1, "revisionHistoryLimit": -1,
            "updateStrategy": {"rollingUpdate": {"maxUnavailable": "x", "maxSurge": "200%"}}});
        check(
            &DaemonSet,
            &with_fields(valid_object(), "spec", &changes),
            &expect![[r#"
            spec.selector: Invalid value: {}: empty selector is invalid for daemonset
            spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0
            spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: "x": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')
            spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: "200%": must not be greater than 100%
            spec.revisionHistoryLimit: Invalid value: -1: must be greater than or equal to 0"#]],
        );
        for (rolling, expected) in [
            (
                json!({"maxUnavailable": 0}),
                expect![
                    "spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0"
                ],
            ),
            (
                json!({"maxSurge": 1}),
                expect![
                    "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero"
                ],
            ),
        ] {
            let changes = json!({"updateStrategy": {"rollingUpdate": rolling}});
            check(&DaemonSet, &with_fields(valid_object(), "spec", &changes), &expected);
        }
        check(
            &DaemonSet,
            &with_fields(valid_object(), "spec", &json!({"updateStrategy": {"type": "x"}})),
            &expect![[
                r#"spec.updateStrategy: Unsupported value: {"type":"x"}: supported values: "RollingUpdate", "OnDelete""#
            ]],
        );
    }

    #[test]
    fn a_row_counts_nodes() {
        let status = json!({"desiredNumberScheduled": 5, "currentNumberScheduled": 4, "numberReady": 3,
            "updatedNumberScheduled": 2, "numberAvailable": 1});
        let object = with_fields(with_defaults(&DaemonSet, valid_object()), "status", &status);
        let row = Value::from(DaemonSet.cells(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(row, json!(["d", 5, 4, 3, 2, 1, "disk=ssd", "0s", "c", "i:1", "app=d"]));
    }
}
