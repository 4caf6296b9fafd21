//! Validation of `topologySpreadConstraints`.

use api::field::{Errors, Field};
use api::field_error::FieldError;

use super::affinity::{validate_label_selector, validate_match_label_keys};

/// Values of `whenUnsatisfiable`, in the order of error messages.
const ACTIONS: &[&str] = &["DoNotSchedule", "ScheduleAnyway"];

/// Validates `topologySpreadConstraints`.
pub(super) fn validate_constraints(constraints: &Field<'_>) -> Errors {
    let mut errors = Errors::new();
    for (nth, constraint) in constraints.items().enumerate() {
        let skew = constraint.at("maxSkew");
        let topology = constraint.at("topologyKey");
        let action = constraint.at("whenUnsatisfiable");
        let number = skew.integer().unwrap_or_default();
        if number <= 0 {
            errors.push(skew.invalid_part(number, "must be greater than zero"));
        }
        if topology.is_empty() {
            errors.push(topology.required("can not be empty"));
        }
        if !ACTIONS.contains(&action.text()) {
            errors.push(FieldError::not_supported(action.path(), action.text(), ACTIONS));
        }
        let same = |other: &Field<'_>| {
            other.at("topologyKey").text() == topology.text() && other.at("whenUnsatisfiable").text() == action.text()
        };
        if constraints.items().skip(nth + 1).any(|other| same(&other)) {
            let pair = format!("{{{}, {}}}", topology.text(), action.text());
            errors.push(constraint.at("{topologyKey, whenUnsatisfiable}").duplicate_of(&pair.into()));
        }
        errors.extend(validate_min_domains(&constraint.at("minDomains"), action.text()));
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            errors.extend(constraint.at(policy).one_of(&["Honor", "Ignore"]));
        }
        errors.extend(validate_match_label_keys(&constraint, &constraint.at("labelSelector")));
        errors.extend(validate_label_selector(&constraint.at("labelSelector")));
    }
    errors
}

fn validate_min_domains(min: &Field<'_>, action: &str) -> Errors {
    let mut errors = Errors::new();
    let Some(number) = min.integer() else { return errors };
    if number <= 0 {
        errors.push(min.invalid("must be greater than zero"));
    }
    if action != "DoNotSchedule" {
        let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
        errors.push(min.invalid(detail));
    }
    errors
}
