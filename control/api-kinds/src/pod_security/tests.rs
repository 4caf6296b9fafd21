//! The recorded answers of Kubernetes 1.34 to pods in namespaces of each level and version.

use serde_json::{Value, json};

use super::*;

/// Newest version that the answers are about.
const RECORDED_MINOR: u32 = 34;

/// The answers to a pod. Each applies from a minor version on; it is empty if the pod was accepted.
type Answers = Vec<(u32, String)>;

#[test]
fn pods_get_the_answers_of_kubernetes_in_every_level_and_version() {
    // The name of each pod, and the answers of the levels baseline and restricted, if recorded.
    let recorded: Vec<(String, Value, Answers, Answers)> = serde_json::from_str(include_str!("answers.json")).unwrap();
    assert!(recorded.len() > 100);
    let mut differences = Vec::new();
    for (name, mut pod, baseline, restricted) in recorded {
        let pods = &crate::find("", "v1", "pods").unwrap().strategy;
        pods.set_defaults(&mut pod);
        pods.prepare_create(&mut pod);
        for (level, answers) in [(Level::Baseline, baseline), (Level::Restricted, restricted)] {
            for minor in (0..=RECORDED_MINOR).filter(|_| !answers.is_empty()) {
                let standard = Standard { level, version: Version::Minor(minor) };
                let (_, expected) = answers.iter().rfind(|(since, _)| *since <= minor).unwrap();
                let answer = describe(&violations(standard, &pod));
                if answer != *expected {
                    differences.push(format!("{name} {standard}\n  Kubernetes: {expected}\n  here:       {answer}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn newer_versions_take_the_own_users_of_a_pod_into_account() {
    let count = |level: Level, minor: u32| {
        let root = json!({"runAsUser": 0, "runAsNonRoot": false, "procMount": "Unmasked"});
        let pod = json!({"spec": {"hostUsers": false, "containers": [{"name": "a", "securityContext": root}]}});
        let found = violations(Standard { level, version: Version::Minor(minor) }, &pod);
        let reasons = found.into_iter().map(|violation| violation.reason);
        reasons.filter(|reason| reason.starts_with("runAs") || reason == "procMount").count()
    };
    assert_eq!((count(Level::Baseline, 34), count(Level::Restricted, 34)), (1, 3));
    assert_eq!((count(Level::Baseline, 35), count(Level::Restricted, 35)), (0, 1));
}

fn policy(labels: &Value) -> (String, Vec<String>) {
    let labels: Vec<_> =
        api::json::entries(labels, "").map(|(name, value)| (format!("{LABEL_PREFIX}{name}"), value)).collect();
    let (policy, errors) = Policy::of_labels(labels.iter().map(|(key, value)| (key.as_str(), value.as_str().unwrap())));
    let Policy { enforce, audit, warn } = policy;
    (format!("{enforce} {audit} {warn}"), errors.iter().map(ToString::to_string).collect())
}

#[test]
fn an_enforced_level_is_also_warned_of() {
    let check = |labels: Value, expected: &str| assert_eq!(policy(&labels), (expected.to_owned(), Vec::new()));
    check(json!({}), "privileged:latest privileged:latest privileged:latest");
    check(json!({"enforce": "baseline"}), "baseline:latest privileged:latest baseline:latest");
    check(
        json!({"enforce": "baseline", "enforce-version": "v1.30"}),
        "baseline:v1.30 privileged:latest baseline:v1.30",
    );
    check(
        json!({"enforce": "baseline", "enforce-version": "v1.30", "warn-version": "v1.31"}),
        "baseline:v1.30 privileged:latest baseline:v1.31",
    );
    check(
        json!({"enforce": "restricted", "warn": "privileged", "audit": "baseline"}),
        "restricted:latest baseline:latest privileged:latest",
    );
}

/// The messages are those of Kubernetes 1.34.
#[test]
fn invalid_labels_enforce_the_strictest_level() {
    let labels = json!({"enforce": "x", "warn-version": "1.3", "audit": "", "audit-version": "v1.03"});
    let (standards, errors) = policy(&labels);
    assert_eq!(standards, "restricted:latest privileged:latest privileged:latest");
    assert_eq!(
        errors,
        [
            r#"metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: "x": must be one of privileged, baseline, restricted"#,
            r#"metadata.labels[pod-security.kubernetes.io/audit]: Invalid value: "": must be one of privileged, baseline, restricted"#,
            r#"metadata.labels[pod-security.kubernetes.io/audit-version]: Invalid value: "v1.03": must be "latest" or "v1.x""#,
            r#"metadata.labels[pod-security.kubernetes.io/warn-version]: Invalid value: "1.3": must be "latest" or "v1.x""#,
        ]
    );
}

/// The warnings of Kubernetes 1.34 about these pods.
#[test]
fn pods_that_violate_a_new_level_are_grouped() {
    let standard = Standard { level: Level::Baseline, version: Version::Latest };
    let mut existing = ExistingViolations::default();
    let pods = [
        ("zeta", true, false),
        ("alpha", true, false),
        ("mid", true, false),
        ("host", false, true),
        ("both", true, true),
        ("fine", false, false),
    ];
    for (name, privileged, host) in pods {
        let container = json!({"name": "a", "securityContext": {"privileged": privileged}});
        let pod = json!({"spec": {"hostPID": host, "containers": [container]}});
        existing.add(name, &violations(standard, &pod));
    }
    assert_eq!(
        existing.warnings("team", standard),
        [
            "existing pods in namespace \"team\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "alpha (and 2 other pods): privileged",
            "both: host namespaces, privileged",
            "host: host namespaces",
        ]
    );
}
