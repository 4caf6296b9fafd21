//! Metrics of an autoscaler and their targets.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::name;
use api::quantity::Quantity;
use serde_json::Value;

use super::horizontal_pod_autoscaler::{validate_reference, validate_version};
use crate::{pod_spec, resource_name};

/// Types of metrics, in the order of error messages.
const TYPES: &[&str] = &["ContainerResource", "External", "Object", "Pods", "Resource"];
/// Fields of the metric types. Only the first one that is set is validated.
const FIELDS: [&str; 5] = ["object", "external", "pods", "resource", "containerResource"];

/// Converts quantities to their canonical form.
pub(super) fn default(metric: &mut Value) {
    for target in FIELDS.iter().map(|field| format!("/{field}/target")) {
        if let Some(target) = metric.pointer_mut(&target) {
            for amount in ["value", "averageValue"] {
                pod_spec::canonicalize_amount(target, amount);
            }
        }
    }
}

/// Validates an item of `metrics`.
pub(super) fn validate(metric: &Field<'_>) -> Errors {
    let kind = metric.at("type");
    let mut errors = Errors::new();
    if kind.is_empty() {
        errors.push(kind.required("must specify a metric source type"));
    }
    let unknown = || FieldError::not_supported(kind.path(), kind.text(), TYPES);
    let expected_field = field_of(kind.text());
    errors.extend(expected_field.is_none().then(unknown));
    let sources: Vec<Field<'_>> = FIELDS.iter().map(|field| metric.at(field)).filter(Field::is_set).collect();
    errors.extend(sources.first().into_iter().flat_map(validate_source));
    match expected_field {
        Some(name) if !metric.at(name).is_set() => {
            errors.push(metric.at(name).required("must populate information for the given metric source"));
        }
        Some(_) => {}
        None => errors.push(unknown()),
    }
    if sources.len() > 1 {
        let expected_path = expected_field.map(|name| metric.at(name).path().to_owned()).unwrap_or_default();
        let others = sources.iter().filter(|source| source.path() != expected_path);
        errors.extend(others.map(|source| source.forbidden("must populate the given metric source only")));
    }
    errors
}

fn field_of(kind: &str) -> Option<&'static str> {
    FIELDS.into_iter().find(|field| TYPES.contains(&kind) && field.eq_ignore_ascii_case(kind))
}

/// Validates the source of a metric.
fn validate_source(source: &Field<'_>) -> Errors {
    let target = source.at("target");
    let name = source.at("name");
    let value = target.at("value");
    let average = target.at("averageValue");
    let percent = target.at("averageUtilization");
    let kind = source.path().rsplit('.').next().unwrap_or_default();
    let mut errors = Errors::new();
    match kind {
        "object" => {
            errors.extend(validate_reference(&source.at("describedObject")));
            errors.extend(validate_version(&source.at("describedObject").at("apiVersion")));
            errors.extend(validate_identifier(&source.at("metric")));
        }
        "external" | "pods" => errors.extend(validate_identifier(&source.at("metric"))),
        _ => errors.extend(name.is_empty().then(|| name.required("must specify a resource name"))),
    }
    if kind == "containerResource" {
        if !name.is_empty() {
            errors.extend(resource_name::validate_for_container(&name, name.text()));
        }
        let container = source.at("container");
        if container.is_empty() {
            errors.push(container.required("must specify a container"));
        }
        errors.extend(container.check_format(name::label));
    }
    errors.extend(validate_target(&target));
    let neither = |left: &Field<'_>, right: &Field<'_>| !left.is_set() && !right.is_set();
    match kind {
        "object" if neither(&value, &average) => {
            errors.push(average.required("must set either a target value or averageValue"));
        }
        "external" if neither(&value, &average) => {
            errors.push(average.required("must set either a target value for metric or a per-pod target"));
        }
        "external" if value.is_set() && average.is_set() => {
            errors.push(value.forbidden("may not set both a target value for metric and a per-pod target"));
        }
        "pods" if !average.is_set() => {
            errors.push(average.required("must specify a positive target averageValue"));
        }
        "resource" | "containerResource" if neither(&percent, &average) => {
            errors.push(percent.required("must set either a target raw value or a target utilization"));
        }
        "resource" | "containerResource" if percent.is_set() && average.is_set() => {
            errors.push(average.forbidden("may not set both a target raw value and a target utilization"));
        }
        _ => {}
    }
    errors
}

fn validate_identifier(metric: &Field<'_>) -> Errors {
    let name = metric.at("name");
    if name.is_empty() {
        vec![name.required("must specify a metric name")]
    } else {
        name.check_format(name::path_segment)
    }
}

fn validate_target(target: &Field<'_>) -> Errors {
    let kind = target.at("type");
    let mut errors = Errors::new();
    if kind.is_empty() {
        errors.push(kind.required("must specify a metric target type"));
    }
    if !["Utilization", "Value", "AverageValue"].contains(&kind.text()) {
        errors.push(kind.invalid_part(kind.text(), "must be either Utilization, Value, or AverageValue"));
    }
    for amount in ["value", "averageValue"].map(|name| target.at(name)) {
        if amount.is_set() && Quantity::from_value(amount.value).is_ok_and(|amount| amount <= Quantity::ZERO) {
            errors.push(amount.invalid("must be positive"));
        }
    }
    let percent = target.at("averageUtilization");
    if percent.integer().is_some_and(|number| number < 1) {
        errors.push(percent.invalid("must be greater than 0"));
    }
    errors
}
