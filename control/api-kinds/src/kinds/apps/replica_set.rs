//! ReplicaSet: keeps a number of equal pods running.

use api::facts::{Facts, ReplicaSetFacts};
use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::json;
use api::kind::{Column, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::selector::required_label;
use serde_json::{Value, json};

use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::pod_spec;

use super::status;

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
        short_names: names(&["rs"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status, Subresource::Scale],
        columns: COLUMNS.into(),
        selectable_fields: names(&["status.replicas"]),
        schema: "io.k8s.api.apps.v1.ReplicaSet",
        ..base("apps", "ReplicaSet", "replicasets", ReplicaSet)
    }
}

#[derive(Debug)]
struct ReplicaSet;

impl Strategy for ReplicaSet {
    fn set_defaults(&self, object: &mut Value) {
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "replicas", 1);
        pod_spec::default_template(spec);
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({"replicas": 0}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let mut errors = Errors::new();
        errors.extend(spec.at("replicas").not_negative());
        errors.extend(spec.at("minReadySeconds").not_negative());
        errors.extend(pod_spec::validate_selector_and_template(&spec));
        errors
    }

    fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        let names = [&["replicas"][..], &parts, &["observedGeneration", "terminatingReplicas"]].concat();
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

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let [containers, images, selector] = cells::template_cells(object);
        vec![
            cells::name(object),
            json::integer(object, "/spec/replicas").into(),
            json::integer(object, "/status/replicas").into(),
            json::integer(object, "/status/readyReplicas").into(),
            cells::age(object, now),
            containers,
            images,
            selector,
        ]
    }

    fn selectable_values(&self, object: &Value) -> Vec<(&'static str, String)> {
        let replicas = ("status.replicas", json::integer(object, "/status/replicas").to_string());
        [replicas].into_iter().chain(required_label::field(object)).collect()
    }

    fn facts(&self, object: &Value) -> Facts {
        let count = |pointer| i32::try_from(json::integer(object, pointer)).unwrap_or(i32::MAX);
        let generation = json::integer(object, "/metadata/generation");
        Facts::ReplicaSet(ReplicaSetFacts {
            replicas: count("/spec/replicas"),
            current: count("/status/replicas"),
            ready: count("/status/readyReplicas"),
            available: count("/status/availableReplicas"),
            behind: generation.saturating_sub(json::integer(object, "/status/observedGeneration")),
        })
    }
}
