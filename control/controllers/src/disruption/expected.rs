//! The number of pods a budget expects, and how many must be healthy, based on the sizes of their controllers.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::kind::{Kind, Scope, Subresource};
use api::meta::{Key, Resource, Uid};
use api::record::{OwnerRef, Record};
use api::view::View;
use api::{custom_definition, json, scale};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::Value;

use crate::decision::DecodeError;
use crate::objects::{find_kind, scaled_value};

/// Expected numbers of pods for a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExpectedPods {
    /// Number of expected pods.
    pub(super) pods: i64,
    /// Number of pods that must be healthy.
    pub(super) healthy: i64,
}

/// Computes the numbers for a budget. The inner error says why that is impossible.
pub(super) fn expected_pods(
    view: &View,
    kinds: &[Arc<Kind>],
    budget: &Value,
    pods: &[&Arc<Record>],
) -> Result<Result<ExpectedPods, String>, DecodeError> {
    let amount = |field: &str| serde_json::from_value::<IntOrString>(budget["spec"][field].clone()).ok();
    let pod_count = i64::try_from(pods.len()).unwrap_or(i64::MAX);
    Ok(match (amount("maxUnavailable"), amount("minAvailable")) {
        (Some(max_unavailable), _) => total_replicas(view, kinds, pods)?.map(|pods| {
            let disrupted = scaled_value(&max_unavailable, to_i32(pods), true);
            ExpectedPods { pods, healthy: (pods - i64::from(disrupted)).max(0) }
        }),
        (None, Some(IntOrString::Int(min_available))) => {
            Ok(ExpectedPods { pods: pod_count, healthy: min_available.into() })
        }
        (None, Some(min_available)) => total_replicas(view, kinds, pods)?
            .map(|pods| ExpectedPods { pods, healthy: scaled_value(&min_available, to_i32(pods), true).into() }),
        (None, None) => Ok(ExpectedPods { pods: 0, healthy: 0 }),
    })
}

/// Whether the numbers of a budget follow from the sizes of controllers, so that pods without one are not counted.
pub(super) fn needs_controllers(budget: &Value) -> bool {
    !budget["spec"]["maxUnavailable"].is_null() || budget["spec"]["minAvailable"].is_string()
}

fn to_i32(pods: i64) -> i32 {
    i32::try_from(pods).unwrap_or(i32::MAX)
}

/// Sum of the desired replicas of all controllers of the pods. Pods without a controller don't count.
fn total_replicas(view: &View, kinds: &[Arc<Kind>], pods: &[&Arc<Record>]) -> Result<Result<i64, String>, DecodeError> {
    let mut replicas: BTreeMap<Uid, i64> = BTreeMap::new();
    for pod in pods {
        let Some(controller) = pod.controller() else { continue };
        if replicas.contains_key(&controller.uid) {
            continue;
        }
        match controller_replicas(view, kinds, pod, controller)? {
            Ok(Some((uid, count))) => replicas.insert(uid, count),
            Ok(None) => return Ok(Err(format!("found no controllers for pod {:?}", pod.key.name()))),
            Err(reason) => return Ok(Err(reason)),
        };
    }
    Ok(Ok(replicas.values().sum()))
}

type ControllerReplicas = Result<Option<(Uid, i64)>, String>;

/// Desired replicas of a controller. For a Deployment's ReplicaSet, those of the Deployment.
fn controller_replicas(
    view: &View,
    kinds: &[Arc<Kind>],
    dependent: &Record,
    controller: &OwnerRef,
) -> Result<ControllerReplicas, DecodeError> {
    let Some(kind) = find_kind(kinds, controller) else { return custom_replicas(view, dependent, controller) };
    if !kind.serves(Subresource::Scale) {
        return Ok(Err(no_scale(&kind.resource())));
    }
    let Some(owner) = find_owner(view, &kind.resource(), dependent.key.namespace(), controller) else {
        return Ok(Ok(None));
    };
    if let Some(parent) = owner.controller().filter(|parent| &*parent.kind == "Deployment") {
        return controller_replicas(view, kinds, owner, parent);
    }
    let object: Value = owner.decode()?;
    let replicas = object.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or_default();
    Ok(Ok(Some((owner.header.uid.clone(), replicas))))
}

/// Desired replicas of a custom resource, at the path that its definition gives for its scale.
fn custom_replicas(view: &View, dependent: &Record, controller: &OwnerRef) -> Result<ControllerReplicas, DecodeError> {
    let group = controller.api_version.split_once('/').map_or("", |(group, _)| group);
    let Some((resource, scope)) = custom_definition::find_by_kind(view, group, &controller.kind) else {
        return Ok(Err(format!("no matches for kind {:?} in version {:?}", controller.kind, controller.api_version)));
    };
    let namespace = if scope == Scope::Cluster { "" } else { dependent.key.namespace() };
    let Some(owner) = find_owner(view, &resource, namespace, controller) else { return Ok(Ok(None)) };
    let Some(definition) = custom_definition::find(view, &resource) else { return Ok(Ok(None)) };
    let (mut object, definition): (Value, Value) = (owner.decode()?, definition.decode()?);
    // The object has the fields of the version in which it was written.
    let written = json::text(&object, "/apiVersion").rsplit('/').next().unwrap_or_default().to_owned();
    let Some(paths) = api_kinds::custom::scale_of(&definition, &written) else { return Ok(Err(no_scale(&resource))) };
    // Its default may be younger than the object.
    api_kinds::custom::set_defaults(&definition, &written, &mut object);
    Ok(match scale::from_workload(&object, Some(&paths)) {
        Ok(scale) => Ok(Some((owner.header.uid.clone(), scale["spec"]["replicas"].as_i64().unwrap_or_default()))),
        Err(path) => Err(format!("the spec replicas field {path:?} does not exist")),
    })
}

fn find_owner<'v>(
    view: &'v View,
    resource: &Resource,
    namespace: &str,
    controller: &OwnerRef,
) -> Option<&'v Arc<Record>> {
    let key = Key::new(resource, namespace, &controller.name).ok()?;
    view.get(&key).filter(|owner| owner.header.uid == controller.uid)
}

fn no_scale(resource: &Resource) -> String {
    format!("{resource} does not implement the scale subresource")
}
