//! CEL expressions of admission policies and device selectors, and JSON paths.

use api_kinds::cel::{Bindings, CostBudget, Environment, Program, ReturnType};
use serde_json::json;

/// Most bytes of the errors for one expression: a hundred errors, each with two lines of at most 16 kB, besides the expression.
const ERRORS_MAX: usize = 100 * 2 * 17_000;

/// Errors for an expression have a limited length. An expression that is valid in a rule is valid in a variable.
pub(crate) fn policy(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let kind = api_kinds::find("admissionregistration.k8s.io", "v1", "validatingadmissionpolicies").unwrap();
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    let validate = |rule_text: &str, variable: &str| {
        let mut policy = json!({"metadata": {"name": "p"}, "spec": {
            "matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": rule_text}],
            "variables": [{"name": "v", "expression": variable}]}});
        kind.strategy.set_defaults(&mut policy);
        kind.strategy.validate(&policy)
    };
    let as_rule = validate(text, "1");
    let length: usize = as_rule.iter().map(|error| error.message().len()).sum();
    assert!(length <= ERRORS_MAX + 8 * text.len(), "{length} bytes of errors for {} bytes", text.len());
    if as_rule.is_empty() && !text.contains("variables") {
        let as_variable = validate("variables.v", text);
        assert!(as_variable.is_empty(), "{as_variable:?}");
    }
}

/// An expression that compiles has the same result and the same cost each time.
pub(crate) fn evaluation(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let schema = json!({"type": "object", "properties": {
        "count": {"type": "integer"}, "since": {"type": "string", "format": "date-time"},
        "names": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}}});
    let environment = Environment::new(&[("object", "dyn")], ReturnType::Any).with_schema("self", &schema, true);
    let Ok(program) = Program::compile(text, &environment) else { return };
    let object =
        json!({"spec": {"replicas": 3, "args": ["x", "y"], "labels": {"a": "b"}, "nothing": null, "ratio": 0.5}});
    let custom = json!({"kind": "Thing", "count": 5, "since": "2026-01-02T03:04:05Z", "names": ["a", "b"]});
    let bindings = Bindings::new().with("object", Some(&object)).with("self", Some(&custom));
    let evaluate = || {
        let mut budget = CostBudget::new(CostBudget::VALIDATION);
        (program.evaluate(&bindings, &mut budget), budget.remaining())
    };
    assert_eq!(evaluate(), evaluate());
}

/// The cost of any expression is estimated, and an invalid one has a single error.
pub(crate) fn selector(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let kind = api_kinds::find("resource.k8s.io", "v1", "deviceclasses").unwrap();
    let class = json!({"metadata": {"name": "c"}, "spec": {"selectors": [{"cel": {"expression": text}}]}});
    let errors = kind.strategy.validate(&class);
    assert!(errors.len() <= 1, "{errors:?}");
}

/// A valid path is valid in a filter of another one, unless it contains characters that would end the filter.
pub(crate) fn path(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let kind = api_kinds::find("admissionregistration.k8s.io", "v1", "validatingadmissionpolicies").unwrap();
    let is_valid = |path: &str| {
        let warning = json!({"warning": "w", "fieldRef": path});
        let policy = json!({"status": {"typeChecking": {"expressionWarnings": [warning]}}});
        kind.strategy.validate_status(&policy, &policy).is_empty()
    };
    if is_valid(text) && !text.contains(['\\', '{', '}', '(', ')', '"', '\'', '!', '<', '>', '=', '~']) {
        assert!(is_valid(&format!("items[?(@.{})]", text.trim().trim_start_matches(['.', '@', '$']))), "{text:?}");
    }
}
