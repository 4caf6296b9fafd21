//! Type checks of policies, from plain objects.

use serde_json::{Value, json};

use crate::test_support::{NOW, at, key, lines, view};

fn policy(status: &Value) -> Value {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "object.x == 1"}]});
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": "p", "generation": 2}, "spec": spec, "status": status})
}

#[test]
fn a_policy_is_checked_once_for_each_generation() {
    let decide = |status: Value| {
        let view = view(vec![policy(&status)]);
        lines(&super::decide(&view, &key(super::GROUP, super::PLURAL, "", "p"), at(NOW)).unwrap())
    };
    let changes = decide(json!({"observedGeneration": 1}));
    assert!(changes[0].starts_with("patch validatingadmissionpolicies/status p "), "{changes:?}");
    assert!(changes[0].contains("undefined field 'x'"), "{changes:?}");
    assert_eq!(decide(json!({"observedGeneration": 2})), [] as [&str; 0]);
}

#[test]
fn warnings_are_removed_when_the_expression_is_fixed() {
    let mut fixed =
        policy(&json!({"observedGeneration": 1, "typeChecking": {"expressionWarnings": [{"warning": "old"}]}}));
    fixed["spec"]["validations"] = json!([{"expression": "true"}]);
    let decision = super::decide(&view(vec![fixed]), &key(super::GROUP, super::PLURAL, "", "p"), at(NOW)).unwrap();
    assert!(lines(&decision)[0].contains(r#""typeChecking":{"expressionWarnings":null}"#), "{decision:?}");
}
