//! ReplicationController: keeps a number of equal pods running; the predecessor of ReplicaSet.

use api::field::Field;
use api::field_error::FieldError;
use api::json;
use api::kind::{Column, Flags, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::selector::{LabelSelector, required_label};
use serde_json::{Value, json};

use crate::kinds::apps::status;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::pod_spec;

const COLUMNS: &[Column] = &[
    NAME,
    column("Desired", "integer", "Desired number of pods."),
    column("Current", "integer", "Number of pods that exist."),
    column("Ready", "integer", "Number of pods that are ready."),
    AGE,
    wide("Containers", "string", "Names of the template's containers."),
    wide("Images", "string", "Images of the template's containers."),
    wide("Selector", "string", "Labels of its pods."),
];

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["rc"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status, Subresource::Scale],
        columns: COLUMNS.into(),
        selectable_fields: names(&["status.replicas"]),
        flags: Flags { orphans_dependents: true, ..Flags::default() },
        schema: "io.k8s.api.core.v1.ReplicationController",
        ..base("", "ReplicationController", "replicationcontrollers", ReplicationController)
    }
}

#[derive(Debug)]
struct ReplicationController;

impl Strategy for ReplicationController {
    fn set_defaults(&self, object: &mut Value) {
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "replicas", 1);
        if spec["template"].is_object() {
            pod_spec::default_template(spec);
        }
        let labels = spec.pointer("/template/metadata/labels").filter(|labels| labels.is_object()).cloned();
        let Some(labels) = labels else { return };
        if json::is_empty(&spec["selector"]) {
            json::set(spec, "selector", labels.clone());
        }
        if json::is_empty(&object["metadata"]["labels"])
            && let Some(meta) = json::object_entry(object, "metadata")
        {
            meta.insert("labels".into(), labels);
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({"replicas": 0}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let selector = spec.at("selector");
        let template = spec.at("template");
        let mut errors = spec.none_negative(&["minReadySeconds"]);
        errors.extend(selector.must_be_set());
        errors.extend(spec.at("replicas").not_negative());
        if !template.is_set() {
            errors.push(template.required(""));
            return errors;
        }
        let labels = template.at("metadata").at("labels");
        if !selector.is_empty() && !LabelSelector::from_labels(selector.value).matches_labels(labels.value) {
            errors.push(labels.invalid("`selector` does not match template `labels`"));
        }
        errors.extend(pod_spec::validate_template(&template));
        errors.extend(pod_spec::validate_runs_forever(&template, "ReplicationController"));
        errors
    }

    fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        let names = [&["replicas"][..], &parts, &["observedGeneration"]].concat();
        status::validate_counts(object, old, &names, &parts, "cannot be greater than readyReplicas")
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        pod_spec::workload_warnings(object)
    }

    fn update_warnings(&self, object: &Value, old: &Value) -> Vec<String> {
        pod_spec::workload_update_warnings(object, old)
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let [containers, images, _] = cells::template_cells(object);
        vec![
            cells::name(object),
            json::integer(object, "/spec/replicas").into(),
            json::integer(object, "/status/replicas").into(),
            json::integer(object, "/status/readyReplicas").into(),
            cells::age(object, now),
            containers,
            images,
            object.pointer("/spec/selector").map_or_else(|| cells::NONE.to_owned(), cells::key_values).into(),
        ]
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        let replicas = ("status.replicas", json::integer(object, "/status/replicas").to_string());
        [replicas].into_iter().chain(required_label::field(object)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults};
    use expect_test::expect;

    fn valid_object() -> Value {
        json!({"metadata": {"name": "r", "namespace": "default", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {
            "template": {"metadata": {"labels": {"app": "r"}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}}})
    }

    #[test]
    fn selector_and_labels_default_to_those_of_the_template() {
        let object = with_defaults(&ReplicationController, valid_object());
        assert_eq!(error_lines(&ReplicationController.validate(&object)), "");
        let labels = json!({"app": "r"});
        assert_eq!((&object["spec"]["selector"], &object["metadata"]["labels"]), (&labels, &labels));
        assert_eq!(object["spec"]["replicas"], 1);
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &ReplicationController,
            &json!({"metadata": {"name": "r"}}),
            &expect![[r#"
            spec.selector: Required value
            spec.template: Required value"#]],
        );
        let mut bad = valid_object();
        bad["spec"]["replicas"] = (-1).into();
        bad["spec"]["minReadySeconds"] = (-1).into();
        bad["spec"]["selector"] = json!({"a b": "c"});
        bad["spec"]["template"]["spec"] = json!({"restartPolicy": "Never", "activeDeadlineSeconds": 1});
        check(
            &ReplicationController,
            &bad,
            &expect![[r#"
            spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0
            spec.replicas: Invalid value: -1: must be greater than or equal to 0
            spec.template.metadata.labels: Invalid value: {"app":"r"}: `selector` does not match template `labels`
            spec.template.spec.containers: Required value
            spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always"
            spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicationController is not Supported"#]],
        );
    }

    #[test]
    fn a_row_counts_pods() {
        let mut object = with_defaults(&ReplicationController, valid_object());
        object["status"] = json!({"replicas": 1, "readyReplicas": 0});
        let row = Value::from(ReplicationController.cells(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(row, json!(["r", 1, 1, 0, "0s", "c", "i:1", "app=r"]));
    }
}
