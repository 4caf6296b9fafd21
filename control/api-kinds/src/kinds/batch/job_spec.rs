//! Spec of a Job: defaults and validation, shared with the templates of CronJobs.

use api::field::{Errors, Field};
use api::{json, name};
use serde_json::Value;

use super::pod_policies;
use crate::pod_spec;

/// Default `backoffLimit`.
const BACKOFF: i64 = 6;
/// Maximum parallelism of an indexed Job, and maximum failed indexes, so that their list in the status stays short.
const INDEXED_MAX: i64 = 100_000;
/// Number of completions above which the limits below apply to Jobs with `backoffLimitPerIndex` (KEP-3850).
const MANY_COMPLETIONS: i64 = 100_000;
const PARALLELISM_OF_MANY: i64 = 10_000;
const FAILURES_OF_MANY: i64 = 10_000;
/// Maximum length of `managedBy`.
const MANAGER_MAX: usize = 63;

/// Sets the defaults of a Job's `spec`.
pub(super) fn default(spec: &mut Value) {
    default_parts(spec);
    if spec["completions"].is_null() && spec["parallelism"].is_null() {
        json::set_default(spec, "completions", 1);
    }
    json::set_default(spec, "parallelism", 1);
    let backoff = if spec["backoffLimitPerIndex"].is_null() { BACKOFF } else { i64::from(i32::MAX) };
    json::set_default(spec, "backoffLimit", backoff);
    json::set_default(spec, "suspend", false);
    json::set_default(spec, "manualSelector", false);
    let replacement = if spec["podFailurePolicy"].is_null() { "TerminatingOrFailed" } else { "Failed" };
    for (name, value) in [("completionMode", "NonIndexed"), ("podReplacementPolicy", replacement)] {
        // An empty text is no omission here, but an invalid value.
        if spec[name].is_null() {
            json::set_default(spec, name, value);
        }
    }
}

/// Sets the defaults that the template of a CronJob also gets: those of the pod and of the failure policy.
pub(super) fn default_parts(spec: &mut Value) {
    pod_spec::default_template(spec);
    let rules = spec.pointer_mut("/podFailurePolicy/rules").and_then(Value::as_array_mut);
    for condition in rules.into_iter().flatten().flat_map(|rule| json::items_mut(rule, "onPodConditions")) {
        json::set_default(condition, "status", "True");
    }
}

/// Warnings about a Job's `spec`.
pub(super) fn warnings(spec: &Field<'_>) -> Vec<String> {
    let number = |name: &str| spec.at(name).integer().unwrap_or_default();
    let is_indexed = spec.at("completionMode").text() == "Indexed";
    let mut warnings = Vec::new();
    if is_indexed && number("completions") > MANY_COMPLETIONS && number("parallelism") > PARALLELISM_OF_MANY {
        let detail = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, \
                      Kubernetes might not be able to track completedIndexes when a big number of indexes fail";
        warnings.push(format!("{}: {detail}", spec.path()));
    }
    warnings.extend(pod_spec::template_warnings(&spec.at("template")));
    warnings
}

/// Validates a `spec` without its selector.
pub(super) fn validate(spec: &Field<'_>) -> Errors {
    let mut errors = spec.none_negative(&[
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ]);
    let per_index = spec.at("backoffLimitPerIndex");
    let failures = spec.at("maxFailedIndexes");
    if failures.is_set() && !per_index.is_set() {
        errors.push(per_index.required("when maxFailedIndexes is specified"));
    }
    errors.extend(validate_managed_by(&spec.at("managedBy")));
    let mode = spec.at("completionMode");
    errors.extend(mode.one_of(&["NonIndexed", "Indexed"]));
    let indexed = mode.text() == "Indexed";
    if indexed {
        errors.extend(validate_indexed(spec));
    } else if matches!(mode.text(), "" | "NonIndexed") {
        let set = [&per_index, &failures].into_iter().filter(|field| field.is_set());
        errors.extend(set.map(|field| field.invalid("requires indexed completion mode")));
    }
    let on_failure = spec.at("podFailurePolicy");
    let on_success = spec.at("successPolicy");
    if on_failure.is_set() {
        errors.extend(pod_policies::validate_failure_policy(spec));
    }
    match (on_success.is_set(), indexed) {
        (true, true) => errors.extend(pod_policies::validate_success_policy(spec)),
        (true, false) => errors.push(on_success.invalid("requires indexed completion mode")),
        (false, _) => {}
    }
    let replacements: &[&str] = if on_failure.is_set() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    errors.extend(spec.at("podReplacementPolicy").one_of(replacements));
    errors.extend(pod_spec::validate_template(&spec.at("template")));
    errors.extend(validate_restart_policy(spec));
    errors
}

/// Validates a `spec` of an indexed Job.
fn validate_indexed(spec: &Field<'_>) -> Errors {
    let completions = spec.at("completions");
    let parallelism = spec.at("parallelism");
    let failures = spec.at("maxFailedIndexes");
    let number = |field: &Field<'_>| field.integer().unwrap_or_default();
    let mut errors = Errors::new();
    if !completions.is_set() {
        errors.push(completions.required("when completion mode is Indexed"));
    }
    if number(&parallelism) > INDEXED_MAX {
        let detail = format!("must be less than or equal to {INDEXED_MAX} when completion mode is Indexed");
        errors.push(parallelism.invalid(detail));
    }
    if completions.is_set() && number(&failures) > number(&completions) {
        errors.push(failures.invalid("must be less than or equal to completions"));
    }
    if number(&failures) > INDEXED_MAX {
        errors.push(failures.invalid(format!("must be less than or equal to {INDEXED_MAX}")));
    }
    if number(&completions) <= MANY_COMPLETIONS || !spec.at("backoffLimitPerIndex").is_set() {
        return errors;
    }
    if !failures.is_set() {
        errors.push(failures.required(&format!("must be specified when completions is above {MANY_COMPLETIONS}")));
    }
    for (field, max) in [(&parallelism, PARALLELISM_OF_MANY), (&failures, FAILURES_OF_MANY)] {
        if number(field) > max {
            errors.push(field.invalid(format!(
                "must be less than or equal to {max} when completions are above {MANY_COMPLETIONS} and used with backoff limit per index"
            )));
        }
    }
    errors
}

/// Validates `managedBy`: a domain, a slash and a path.
fn validate_managed_by(manager: &Field<'_>) -> Errors {
    if !manager.is_set() {
        return Errors::new();
    }
    let text = manager.text();
    let mut errors = match text.split_once('/') {
        _ if text.is_empty() => vec![manager.required("")],
        Some((host, path)) if !host.is_empty() && !path.is_empty() => {
            let mut errors: Errors =
                name::subdomain(host).into_iter().map(|detail| manager.invalid_part(host, detail)).collect();
            errors.extend(name::http_path(path).into_iter().map(|detail| manager.invalid_part(path, detail)));
            errors
        }
        _ => vec![manager.invalid("must be a domain-prefixed path (such as \"acme.io/foo\")")],
    };
    if text.len() > MANAGER_MAX {
        errors.push(manager.too_long(MANAGER_MAX));
    }
    errors
}

/// Pods of a Job must terminate, so `Always` is refused.
fn validate_restart_policy(spec: &Field<'_>) -> Errors {
    let policy = spec.at("template").at("spec").at("restartPolicy");
    match policy.text() {
        "" | "Always" => vec![policy.required("valid values: \"OnFailure\", \"Never\"")],
        "OnFailure" if spec.at("podFailurePolicy").is_set() => {
            vec![policy.invalid("only \"Never\" is supported when podFailurePolicy is specified")]
        }
        _ => policy.one_of(&["OnFailure", "Never"]).into_iter().collect(),
    }
}
