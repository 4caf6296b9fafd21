//! Turns saved objects into new ones, for `volume restore --objects` and for prepared clusters.

use api::json::{items, text};
use api::storage::{STORE_STARTED_ANNOTATION, STORE_VOLUME_ANNOTATION};
use serde_json::{Value, json};

/// Resources that pods need in order to start. They are restored even if a controller owns them: an operator would generate
/// new passwords, which do not match the restored data.
pub const PREREQUISITES: [&str; 6] =
    ["serviceaccounts", "secrets", "configmaps", "roles", "rolebindings", "persistentvolumeclaims"];
/// Resources that lead traffic from outside the cluster to a namespace.
const ROUTES: [&str; 8] =
    ["ingresses", "gateways", "listenersets", "httproutes", "grpcroutes", "tlsroutes", "tcproutes", "udproutes"];
/// Resources that describe a moment, and that the cluster creates again.
const TRANSIENT: [&str; 3] = ["events", "leases", "podcertificaterequests"];

/// The point of a restore at which an object is created. Restrictions come before everything that they restrict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Before the volumes, because pods that exist may start as soon as their volumes are back.
    Isolation,
    /// Objects that only hold data. They precede the quotas, which they may exceed as they did before.
    Data,
    /// Quotas and other limits on new objects.
    Limits,
    /// The access of users.
    Access,
    /// Everything else.
    Workloads,
}

impl Stage {
    pub(super) fn of(resource: &str) -> Self {
        match resource {
            "serviceaccounts" | "networkpolicies" => Self::Isolation,
            "secrets" | "configmaps" | "persistentvolumeclaims" => Self::Data,
            "limitranges" | "resourcequotas" => Self::Limits,
            // Such as those of Kyverno, Cilium and Istio.
            _ if resource.ends_with("policies") => Self::Limits,
            "roles" | "rolebindings" => Self::Access,
            _ => Self::Workloads,
        }
    }
}

/// Whether a restore creates an object, as opposed to its controller or nobody.
pub(super) fn is_restored(resource: &str, object: &Value) -> bool {
    let owners = items(object, "/metadata/ownerReferences");
    let is_controlled = owners.iter().any(|owner| owner["controller"] == true);
    !is_obsolete(resource, object) && (!is_controlled || Stage::of(resource) != Stage::Workloads)
}

/// Whether an object has ended, or has a meaning only in the cluster that had it.
pub fn is_obsolete(resource: &str, object: &Value) -> bool {
    let owners = items(object, "/metadata/ownerReferences");
    let is_done = |it: &Value| matches!(text(it, "/type"), "Complete" | "Failed") && it["status"] == "True";

    let is_obsolete = match resource {
        "pods" => matches!(text(object, "/status/phase"), "Succeeded" | "Failed"),
        "jobs" => items(object, "/status/conditions").iter().any(is_done),
        "persistentvolumeclaims" => owners.iter().any(|owner| owner["kind"] == "Pod"),
        "endpoints" => !object["metadata"]["labels"]["endpoints.kubernetes.io/managed-by"].is_null(),
        _ => TRANSIENT.contains(&resource),
    };
    is_obsolete || !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns a saved object without its status, and without the metadata that the server assigns.
pub(super) fn as_new(saved: &Value) -> Value {
    let mut object = saved.clone();
    remove(&mut object, "", &["status"]);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|name, _| matches!(name.as_str(), "name" | "namespace" | "labels" | "annotations"));
    }
    object
}

fn remove(object: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the object to create, without the values that were allocated for the saved one.
pub fn prepare(resource: &str, saved: &Value) -> Value {
    let mut object = as_new(saved);
    match resource {
        // It keeps the name of its volume, and so waits for that one instead of getting an empty one.
        "persistentvolumeclaims" => return super::claims::unbound_claim(saved),
        "pods" => remove(&mut object, "/spec", &["nodeName", "ephemeralContainers"]),
        // The old token names the former ServiceAccount, so the cluster issues a new one.
        "secrets" if saved["type"] == "kubernetes.io/service-account-token" => {
            remove(&mut object, "/data", &["token", "ca.crt", "namespace"]);
            remove(&mut object, "/metadata/annotations", &["kubernetes.io/service-account.uid"]);
        }
        "secrets" => remove(&mut object, "/metadata/annotations", &[STORE_VOLUME_ANNOTATION, STORE_STARTED_ANNOTATION]),
        "services" if saved["spec"]["clusterIP"] != "None" => {
            remove(&mut object, "/spec", &["clusterIP", "clusterIPs"]);
        }
        "jobs" if saved["spec"]["manualSelector"] != true => {
            remove(&mut object, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(&mut object, labels, &["controller-uid", "batch.kubernetes.io/controller-uid"]);
            }
        }
        _ => {}
    }
    object
}

/// Returns the path at which an object is created.
pub fn collection_path(resource: &str, object: &Value) -> String {
    let version = text(object, "/apiVersion");
    let root = if version.contains('/') { "apis" } else { "api" };
    match text(object, "/metadata/namespace") {
        "" => format!("/{root}/{version}/{resource}"),
        namespace => format!("/{root}/{version}/namespaces/{namespace}/{resource}"),
    }
}

/// Whether a copy of an object in another namespace would compete with the original for its traffic.
pub(super) fn is_route(resource: &str) -> bool {
    ROUTES.contains(&resource)
}

/// Changes a saved object so that it works in another namespace, beside the original. Returns a note for the user if the
/// copy differs in more than that.
pub(super) fn move_to_namespace(resource: &str, object: &mut Value, namespace: &str) -> Option<&'static str> {
    let former = std::mem::replace(&mut object["metadata"]["namespace"], json!(namespace));
    match resource {
        "rolebindings" => {
            let subjects = api::json::items_mut(object, "subjects").iter_mut();
            subjects.filter(|it| it["namespace"] == former).for_each(|it| it["namespace"] = json!(namespace));
        }
        "cronjobs" if object["spec"]["suspend"] != true => {
            object["spec"]["suspend"] = json!(true);
            return Some("is suspended");
        }
        "services" if is_exposed(object) => {
            let external =
                ["externalIPs", "externalTrafficPolicy", "healthCheckNodePort", "allocateLoadBalancerNodePorts"];
            remove(object, "/spec", &external);
            remove(object, "/spec", &["type", "loadBalancerIP", "loadBalancerClass", "loadBalancerSourceRanges"]);
            api::json::items_mut(&mut object["spec"], "ports").iter_mut().for_each(|it| remove(it, "", &["nodePort"]));
            return Some("has the type ClusterIP");
        }
        _ => {}
    }
    None
}

fn is_exposed(service: &Value) -> bool {
    matches!(text(service, "/spec/type"), "NodePort" | "LoadBalancer")
        || !items(service, "/spec/externalIPs").is_empty()
}

/// Returns the merge patch that gives an object the labels, annotations and ServiceAccount settings of a saved one that it
/// lacks, if there are any.
pub(super) fn missing_settings(existing: &Value, saved: &Value) -> Option<Value> {
    let mut patch = json!({});
    for field in ["labels", "annotations"] {
        for (name, value) in saved["metadata"][field].as_object().into_iter().flatten() {
            if existing["metadata"][field][name].is_null() {
                patch["metadata"][field][name] = value.clone();
            }
        }
    }

    for field in ["imagePullSecrets", "secrets"] {
        let [present, saved] = [existing, saved].map(|it| it[field].as_array().cloned().unwrap_or_default());
        let missing: Vec<Value> = saved.into_iter().filter(|entry| !present.contains(entry)).collect();
        if !missing.is_empty() {
            patch[field] = [present, missing].concat().into();
        }
    }
    let automount = "automountServiceAccountToken";
    if existing[automount].is_null() && !saved[automount].is_null() {
        patch[automount] = saved[automount].clone();
    }
    (patch != json!({})).then_some(patch)
}
