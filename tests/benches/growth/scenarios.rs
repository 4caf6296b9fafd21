//! The objects of one application in each scenario.

use std::time::Duration;

use serde_json::{Value, json};

/// The path of a collection, and an object to create in it.
type Creation = (String, Value);

/// Time after which a load balancer without an address gets a condition and an event.
const MISSING_POOLS_DELAY: Duration = Duration::from_secs(5);

/// A kind of application.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// Returns the objects of the application with this name.
    pub(super) objects: fn(&str) -> Vec<Creation>,
    /// Time after a creation at which the server does more work for it.
    pub(super) delay: Duration,
}

impl Scenario {
    const fn new(name: &'static str, objects: fn(&str) -> Vec<Creation>) -> Self {
        Self { name, objects, delay: Duration::ZERO }
    }
}

pub(super) const SCENARIOS: [Scenario; 8] = [
    Scenario::new("deployments", |name| vec![deployment(name), service(name, "ClusterIP")]),
    Scenario::new("autoscalers", |name| vec![deployment(name), autoscaler(name)]),
    Scenario::new("scale-from-zero", |name| vec![idle_deployment(name), service(name, "ClusterIP")]),
    Scenario::new("node-ports", |name| vec![service(name, "NodePort")]),
    Scenario {
        delay: MISSING_POOLS_DELAY,
        ..Scenario::new("load-balancers", |name| vec![service(name, "LoadBalancer")])
    },
    Scenario::new("volumes", |name| vec![volume(name), volume(&format!("{name}-spare")), claim(name)]),
    Scenario::new("cluster-roles", |name| vec![cluster_role(name)]),
    Scenario::new("crds", |name| vec![definition(name)]),
];

fn namespaced(group: &str, plural: &str, name: &str, spec: &Value) -> Creation {
    (format!("/{group}/namespaces/default/{plural}"), json!({"metadata": {"name": name}, "spec": spec}))
}

fn deployment(name: &str) -> Creation {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "app"}]}});
    namespaced("apis/apps/v1", "deployments", name, &json!({"selector": {"matchLabels": labels}, "template": template}))
}

fn idle_deployment(name: &str) -> Creation {
    let (path, mut object) = deployment(name);
    object["metadata"]["annotations"] = json!({api::scale_from_zero::ANNOTATION: "5m"});
    object["spec"]["replicas"] = 0.into();
    (path, object)
}

fn service(name: &str, service_type: &str) -> Creation {
    namespaced(
        "api/v1",
        "services",
        name,
        &json!({"type": service_type, "selector": {"app": name}, "ports": [{"port": 80}]}),
    )
}

fn autoscaler(name: &str) -> Creation {
    let spec =
        json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}, "maxReplicas": 3});
    namespaced("apis/autoscaling/v2", "horizontalpodautoscalers", name, &spec)
}

fn volume(name: &str) -> Creation {
    let spec = json!({"storageClassName": "manual", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "hostPath": {"path": format!("/data/{name}")}});
    ("/api/v1/persistentvolumes".to_owned(), json!({"metadata": {"name": name}, "spec": spec}))
}

fn claim(name: &str) -> Creation {
    let spec = json!({"storageClassName": "manual", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    namespaced("api/v1", "persistentvolumeclaims", name, &spec)
}

fn cluster_role(name: &str) -> Creation {
    let rule = json!({"apiGroups": [name], "resources": ["*"], "verbs": ["get"]});
    ("/apis/rbac.authorization.k8s.io/v1/clusterroles".to_owned(), json!({"metadata": {"name": name}, "rules": [rule]}))
}

/// All definitions are in one group, where their names must differ.
fn definition(name: &str) -> Creation {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "versions": [version],
        "names": {"plural": format!("{name}s"), "kind": name.to_uppercase()}});
    let object = json!({"metadata": {"name": format!("{name}s.example.com")}, "spec": spec});
    ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions".to_owned(), object)
}
