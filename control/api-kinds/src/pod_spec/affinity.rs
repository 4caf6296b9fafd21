//! Validation of `affinity` and of selectors.

use std::collections::BTreeSet;

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::name;

use crate::metadata;

/// Validates `affinity`.
pub(super) fn validate_affinity(affinity: &Field<'_>) -> Errors {
    let mut errors = Errors::new();
    let node = affinity.at("nodeAffinity");
    let required = node.at("requiredDuringSchedulingIgnoredDuringExecution");
    if required.is_set() {
        errors.extend(validate_node_selector(&required));
    }
    for preferred in node.at("preferredDuringSchedulingIgnoredDuringExecution").items() {
        errors.extend(validate_weight(&preferred));
        // Values are not validated if they are only preferred.
        errors.extend(validate_node_term(&preferred.at("preference"), false));
    }
    for pods in ["podAffinity", "podAntiAffinity"].map(|name| affinity.at(name)) {
        let required = pods.at("requiredDuringSchedulingIgnoredDuringExecution");
        errors.extend(required.items().flat_map(|term| validate_pod_term(&term)));
        for preferred in pods.at("preferredDuringSchedulingIgnoredDuringExecution").items() {
            errors.extend(validate_weight(&preferred));
            errors.extend(validate_pod_term(&preferred.at("podAffinityTerm")));
        }
    }
    errors
}

/// Validates a `NodeSelector`.
pub(crate) fn validate_node_selector(selector: &Field<'_>) -> Errors {
    let terms = selector.at("nodeSelectorTerms");
    if terms.is_empty() {
        return vec![terms.required("must have at least one node selector term")];
    }
    terms.items().flat_map(|term| validate_node_term(&term, true)).collect()
}

/// Validates a `metav1.LabelSelector`.
pub(crate) fn validate_label_selector(selector: &Field<'_>) -> Errors {
    let mut errors = metadata::validate_labels(&selector.at("matchLabels"));
    for expression in selector.at("matchExpressions").items() {
        let key = expression.at("key");
        let operator = expression.at("operator");
        let values = expression.at("values");
        errors.extend(validate_operator(&operator, &values));
        errors.extend(validate_label_key(&key));
        errors.extend(values.items().flat_map(|value| value.check_format(name::label_value)));
    }
    errors
}

/// Validates a label key, which is required.
pub(super) fn validate_label_key(key: &Field<'_>) -> Errors {
    name::qualified(key.text()).into_iter().map(|detail| key.invalid_part(key.text(), detail)).collect()
}

/// Returns an error if the operator is unknown or does not match its values.
fn validate_operator(operator: &Field<'_>, values: &Field<'_>) -> Option<FieldError> {
    match (operator.text(), values.is_empty()) {
        ("In" | "NotIn", true) => Some(values.required("must be specified when `operator` is 'In' or 'NotIn'")),
        ("Exists" | "DoesNotExist", false) => {
            Some(values.forbidden("may not be specified when `operator` is 'Exists' or 'DoesNotExist'"))
        }
        ("In" | "NotIn" | "Exists" | "DoesNotExist", _) => None,
        (text, _) => Some(operator.invalid_part(text, "not a valid selector operator")),
    }
}

fn validate_weight(preferred: &Field<'_>) -> Option<FieldError> {
    let weight = preferred.at("weight");
    let number = weight.integer().unwrap_or_default();
    (!(1..=100).contains(&number)).then(|| weight.invalid_part(number, "must be in the range 1-100"))
}

fn validate_pod_term(term: &Field<'_>) -> Errors {
    let selector = term.at("labelSelector");
    let topology = term.at("topologyKey");
    let mut errors = validate_label_selector(&selector);
    errors.extend(validate_label_selector(&term.at("namespaceSelector")));
    // Kubernetes reports them without the index.
    for namespace in term.at("namespaces").items().map(|namespace| namespace.reported_at(&term.at("namespace"))) {
        let details = name::label(namespace.text());
        errors.extend(details.into_iter().map(|detail| namespace.invalid_part(namespace.text(), detail)));
    }
    errors.extend(validate_match_label_keys(term, &selector));
    if topology.is_empty() {
        errors.push(topology.required("can not be empty"));
    }
    errors.extend(validate_label_key(&topology));
    errors
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys` of an affinity term or a spread constraint (KEP-3633, KEP-3243).
pub(super) fn validate_match_label_keys(term: &Field<'_>, selector: &Field<'_>) -> Errors {
    let same = term.at("matchLabelKeys");
    let different = term.at("mismatchLabelKeys");
    let mut errors = Errors::new();
    for keys in [&same, &different].into_iter().filter(|keys| !keys.is_empty()) {
        if selector.is_set() {
            errors.extend(keys.items().flat_map(|key| validate_label_key(&key)));
        } else {
            errors.push(keys.forbidden("must not be specified when labelSelector is not set"));
        }
    }
    let others: BTreeSet<&str> = different.items().map(|key| key.text()).collect();
    // The server adds each of these keys to the selector once, so only a second occurrence is the user's.
    let mut seen: BTreeSet<&str> = selector.at("matchLabels").entries().map(|(key, _)| key).collect();
    for key in selector.at("matchExpressions").items().map(|expression| expression.at("key").text()) {
        let nth = same.items().position(|candidate| candidate.text() == key);
        if let Some(nth) = nth.filter(|_| seen.contains(key)) {
            let reported = same.nth(nth).reported_at(&term.nth(nth));
            errors.push(reported.invalid("exists in both matchLabelKeys and labelSelector"));
        }
        seen.insert(key);
    }
    for key in same.items().filter(|key| others.contains(key.text())) {
        errors.push(key.invalid("exists in both matchLabelKeys and mismatchLabelKeys"));
    }
    errors
}

fn validate_node_term(term: &Field<'_>, strict: bool) -> Errors {
    let mut errors = Errors::new();
    for expression in term.at("matchExpressions").items() {
        let operator = expression.at("operator");
        let values = expression.at("values");
        if matches!(operator.text(), "Gt" | "Lt") {
            if values.items().count() != 1 {
                errors.push(values.required("must be specified single value when `operator` is 'Lt' or 'Gt'"));
            }
        } else {
            errors.extend(validate_operator(&operator, &values));
        }
        errors.extend(validate_label_key(&expression.at("key")));
        if strict {
            errors.extend(values.items().flat_map(|value| value.check_format(name::label_value)));
        }
    }
    errors.extend(term.at("matchFields").items().flat_map(|field| validate_node_field(&field)));
    errors
}

/// Validates a requirement on a node field. Only `metadata.name` is supported.
fn validate_node_field(field: &Field<'_>) -> Errors {
    let key = field.at("key");
    let operator = field.at("operator");
    let values = field.at("values");
    let mut errors = Errors::new();
    if !matches!(operator.text(), "In" | "NotIn") {
        errors.push(operator.invalid_part(operator.text(), "not a valid selector operator"));
    } else if values.items().count() != 1 {
        let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
        errors.push(values.required(detail));
    }
    if key.text() == "metadata.name" {
        for value in values.items() {
            errors.extend(name::subdomain(value.text()).into_iter().map(|detail| value.invalid(detail)));
        }
    } else {
        errors.push(key.invalid_part(key.text(), "not a valid field selector key"));
    }
    errors
}
