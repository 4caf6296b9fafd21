//! Tests of the SpinApp controller.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::test_support::{NOW, at, key, put_custom};

/// Adds an object named `shop`.
fn add(view: &mut View, group: &str, plural: &str, mut object: Value) {
    object["metadata"]["name"] = "shop".into();
    object["metadata"]["namespace"] = "default".into();
    object["metadata"]["uid"] = plural.into();
    put_custom(view, group, plural, &object);
}

fn with_app(spec: &Value) -> View {
    let mut view = View::new();
    add(&mut view, GROUP, APPS, json!({"spec": spec}));
    view
}

/// Returns the new object or the patch for a resource, or null.
fn written(view: &View, plural: &str) -> Value {
    let decision = decide(view, &key(GROUP, APPS, "default", "shop"), at(NOW)).unwrap();
    let found = decision.steps.into_iter().find_map(|step| match step.change {
        Change::Create { resource, object } if &*resource.plural == plural => Some(object),
        Change::Patch { key, patch, .. } if key.plural() == plural => Some(patch),
        _ => None,
    });
    found.unwrap_or_default()
}

#[test]
fn replicas_are_restored_unless_another_controller_decides_them() {
    let on_demand = json!({"bireme.dev/scale-from-zero": "1m"});
    for (spec, scaled, expected) in [
        (json!({"replicas": 2}), 5, Some(2)),
        (json!({"enableAutoscaling": true}), 5, None),
        (json!({"replicas": 2, "enableAutoscaling": true}), 5, None),
        (json!({"replicas": 2, "deploymentAnnotations": on_demand}), 0, None),
        (json!({"replicas": 2, "deploymentAnnotations": on_demand}), 1, Some(2)),
        (json!({"replicas": 0, "deploymentAnnotations": on_demand}), 1, None),
    ] {
        let mut view = with_app(&spec);
        let mut deployment = written(&view, "deployments");
        deployment["spec"]["replicas"] = scaled.into();
        add(&mut view, "apps", "deployments", deployment);
        assert_eq!(written(&view, "deployments")["spec"]["replicas"].as_i64(), expected, "{spec}");

        let mut rescaled = spec.clone();
        rescaled["replicas"] = 3.into();
        add(&mut view, GROUP, APPS, json!({"spec": rescaled}));
        assert_eq!(written(&view, "deployments")["spec"]["replicas"], 3, "{spec}");
    }
}

#[test]
fn pods_get_a_security_context_only_in_a_restricted_namespace() {
    for (level, expected) in [("baseline", None), ("restricted", Some(true))] {
        let mut view = with_app(&json!({"image": "shop"}));
        let labels = json!({"pod-security.kubernetes.io/enforce": level});
        put_custom(
            &mut view,
            "",
            "namespaces",
            &json!({"metadata": {"name": "default", "uid": "n", "labels": labels}}),
        );
        let container = &written(&view, "deployments")["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["securityContext"]["runAsNonRoot"].as_bool(), expected, "{level}");
    }
}

#[test]
fn a_changed_secret_replaces_the_pods_and_stays_out_of_the_deployment() {
    let option = json!({"name": "url", "valueFrom": {"secretKeyRef": {"name": "shop", "key": "url"}}});
    let mut view = with_app(
        &json!({"runtimeConfig": {"keyValueStores": [{"name": "a.b", "type": "redis", "options": [option]}]}}),
    );
    assert!(written(&view, APPS).to_string().contains("of secrets/shop is missing"));

    let [first, second] = ["hunter", "\"\n[x]"].map(|url| {
        add(&mut view, "", "secrets", json!({"data": {"url": STANDARD.encode(url)}}));
        written(&view, "deployments")
    });
    assert_ne!(first["spec"]["template"], second["spec"]["template"]);
    assert!(!first.to_string().contains("hunter"));

    let file = STANDARD.decode(json::text(&written(&view, "secrets"), "/data/runtime-config.toml")).unwrap();
    let expected = [r#"[key_value_store."a.b"]"#, r#""type" = "redis""#, r#""url" = "\"\n[x]""#, ""];
    assert_eq!(String::from_utf8(file).unwrap(), expected.join("\n"));
}

#[test]
fn a_spec_that_cannot_work_is_refused_by_name() {
    let mut taken = with_app(&json!({}));
    add(&mut taken, "apps", "deployments", json!({}));
    for (view, words) in [
        (taken, "deployments/shop does not belong"),
        (with_app(&json!({"executor": "other"})), "spec.executor"),
        (with_app(&json!({"checks": {"startup": {}}})), "spec.checks.startup is not supported"),
        (with_app(&json!({"invocationLimits": {"cpu": "1"}})), "spec.invocationLimits.cpu is not supported"),
        (with_app(&json!({"invocationLimits": {"memory": "much"}})), "spec.invocationLimits.memory"),
        (with_app(&json!({"runtimeConfig": {"loadFromSecret": "s", "llmCompute": {}}})), "loadFromSecret"),
    ] {
        assert!(json::text(&written(&view, APPS), "/status/conditions/0/message").contains(words), "{words}");
        assert!(written(&view, "deployments").is_null(), "{words}");
    }
}

#[test]
fn the_executor_configures_the_pods() {
    let mut view = with_app(&json!({"executor": "shop", "image": "app"}));
    for (config, pointer, expected) in [
        (json!({"runtimeClassName": "wasmtime-spin-v2"}), "/runtimeClassName", "wasm"),
        (json!({"runtimeClassName": "isolated"}), "/runtimeClassName", "isolated"),
        (json!({"spinImage": "spin"}), "/containers/0/args/4", "app"),
        (json!({"caCertSecret": "ca"}), "/volumes/0/secret/secretName", "ca"),
        (json!({"otel": {"exporter_otlp_endpoint": "url"}}), "/containers/0/env/1/name", "OTEL_EXPORTER_OTLP_ENDPOINT"),
        (json!({"otel": {"exporter_otlp_logs_endpoint": "url"}}), "/containers/0/env/1/value", "url"),
    ] {
        add(&mut view, GROUP, EXECUTORS, json!({"spec": {"createDeployment": true, "deploymentConfig": config}}));
        assert_eq!(json::text(&written(&view, "deployments")["spec"]["template"]["spec"], pointer), expected);
    }

    add(&mut view, GROUP, EXECUTORS, json!({"spec": {"createDeployment": false}}));
    assert!(written(&view, "deployments").is_null() && !written(&view, "services").is_null());
}

#[test]
fn nothing_is_written_while_the_operator_is_installed() {
    let mut view = with_app(&json!({}));
    add(&mut view, operator::WEBHOOKS.0, operator::WEBHOOKS.1, json!({"webhooks": [{"name": "vspinapp.kb.io"}]}));
    assert!([APPS, "deployments", "services"].iter().all(|plural| written(&view, plural).is_null()));
}
