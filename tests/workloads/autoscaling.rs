//! HorizontalPodAutoscalers with pods that run.
//!
//! The test mostly waits. Tests start in the order of their names, so under this name it overlaps with the others.

use serde_json::{Value, json};

use crate::support::fixture::fixture;
use crate::support::objects::{TIMEOUT, create, wait_for_field};
use crate::support::recorded_events::wait_for_event;
use crate::workloads::running_pods::workload;

#[test]
fn an_autoscaler_follows_the_usage_of_pods_as_fast_as_its_behavior_allows() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("scaled");
    // A Wasm pod counts like any other.
    let container = format!("image: '{}', ports: [{{containerPort: 8080}}]", fixture.images.guest("http-cases"));
    create(&kubectl, &workload("Deployment", &container, &["replicas: 1"]));
    kubectl.ok(&["rollout", "status", "deployment/web", TIMEOUT]);
    let metric = "{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1k}}}";
    let target = "{apiVersion: apps/v1, kind: Deployment, name: web}";
    create(
        &kubectl,
        &format!(
            "apiVersion: autoscaling/v2\nkind: HorizontalPodAutoscaler\nmetadata: {{name: web}}\n\
             spec: {{maxReplicas: 2, scaleTargetRef: {target}, metrics: [{metric}]}}\n"
        ),
    );
    wait_for_field(&fixture.cluster, &kubectl, "deployment/web", ".status.readyReplicas", "2");
    let rescaled = "Normal SuccessfulRescale New size: 2; reason: memory resource above target";
    let events = wait_for_event(&kubectl, "web", rescaled);
    assert_eq!(events.lines().filter(|line| line.contains("SuccessfulRescale")).collect::<Vec<_>>(), [rescaled]);
    let limited = ".status.conditions[?(@.type==\"ScalingLimited\")].reason";
    wait_for_field(&fixture.cluster, &kubectl, "hpa/web", limited, "TooManyReplicas");

    let change = |spec: Value| kubectl.api().patch("hpa/web", &json!({"spec": spec}), &kubectl.namespace).unwrap();
    let slowly = json!({"policies": [{"type": "Pods", "value": 1, "periodSeconds": 600}]});
    change(json!({"maxReplicas": 9, "behavior": {"scaleUp": slowly}}));
    wait_for_field(&fixture.cluster, &kubectl, "hpa/web", limited, "ScaleUpLimit");
    let target = json!({"type": "AverageValue", "averageValue": "100Gi"});
    change(json!({"metrics": [{"type": "Resource", "resource": {"name": "memory", "target": target}}]}));
    let able = ".status.conditions[?(@.type==\"AbleToScale\")].reason";
    wait_for_field(&fixture.cluster, &kubectl, "hpa/web", able, "ScaleDownStabilized");
    change(json!({"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}));
    wait_for_field(&fixture.cluster, &kubectl, "deployment/web", ".spec.replicas", "1");
}
