//! SpinApps: each gets a Deployment, a Service, and a Secret with its runtime configuration, unless SpinKube's operator
//! is responsible for it.

mod apply;
mod operator;
mod runtime_config;
mod status;
mod workload;

use api::change::Change;
use api::json;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::spin_app::{APPS, DEFAULT_EXECUTOR, EXECUTORS, GROUP, VERSION};
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{controller_reference, delete, managed_by, patch};

/// Label of all objects of an application.
const NAME_LABEL: &str = "core.spinkube.dev/app-name";

/// A SpinApp whose spec cannot be applied. Its existing objects stay as they are.
#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error("spec.executor: SpinAppExecutor {0:?} is not in this namespace; create it, or use containerd-shim-spin")]
    MissingExecutor(String),
    #[error("spec.runtimeConfig: key {key:?} of {plural}/{name} is missing or is not text")]
    MissingValue { plural: &'static str, name: String, key: String },
    #[error("{0} is not supported; remove it")]
    Unsupported(String),
    #[error("{field}: {why}")]
    Invalid { field: String, why: &'static str },
    #[error("{plural}/{name} does not belong to this SpinApp; delete it, or rename the SpinApp")]
    NameConflict { plural: String, name: String },
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// A SpinApp in a view.
struct App<'a> {
    view: &'a View,
    record: &'a Record,
    object: Value,
}

impl<'a> App<'a> {
    fn name(&self) -> &'a str {
        self.record.key.name()
    }

    fn spec(&self) -> &Value {
        &self.object["spec"]
    }

    /// Finds an object in the application's namespace.
    fn find(&self, group: &str, plural: &str, name: &str) -> Option<&'a Record> {
        self.view.find(group, plural, self.record.key.namespace(), name).map(|record| &**record)
    }

    fn owns(&self, record: &Record) -> bool {
        record.controller().is_some_and(|owner| owner.uid == self.record.header.uid)
    }

    fn deployment(&self) -> Option<&'a Record> {
        self.find("apps", "deployments", self.name()).filter(|record| self.owns(record))
    }

    fn service(&self) -> Option<&'a Record> {
        self.find("", "services", self.name()).filter(|record| self.owns(record))
    }

    /// Returns the metadata of an object that the application owns.
    fn metadata(&self, name: &str, annotations: &Value) -> Value {
        json!({
            "name": name,
            "namespace": self.record.key.namespace(),
            "labels": {NAME_LABEL: self.name()},
            "annotations": annotations.as_object().cloned().unwrap_or_default(),
            "ownerReferences": [controller_reference(self.record, &format!("{GROUP}/{VERSION}"), "SpinApp")],
        })
    }

    /// Returns the spec of its executor.
    fn executor(&self) -> Result<Value, AppError> {
        let name = self.spec()["executor"].as_str().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_EXECUTOR);
        match self.find(GROUP, EXECUTORS, name) {
            Some(executor) => Ok(executor.decode::<Value>()?["spec"].take()),
            None if name == DEFAULT_EXECUTOR => Ok(json!({"createDeployment": true})),
            None => Err(AppError::MissingExecutor(name.to_owned())),
        }
    }
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    apps(view, None)
}

fn apps(view: &View, namespace: Option<&str>) -> Vec<Key> {
    view.list(&Resource::new(GROUP, APPS), namespace).map(|app| app.key.clone()).collect()
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    match (key.group(), key.plural()) {
        (GROUP, APPS) | ("apps", "deployments") | ("", "services") => {
            view.find(GROUP, APPS, key.namespace(), key.name()).map(|app| app.key.clone()).into_iter().collect()
        }
        ("autoscaling", "horizontalpodautoscalers") => {
            let target = event.after.as_deref().and_then(autoscaled_app);
            target
                .and_then(|name| Key::new(&Resource::new(GROUP, APPS), key.namespace(), &name).ok())
                .into_iter()
                .collect()
        }
        ("", "namespaces") => apps(view, Some(key.name())),
        (GROUP, EXECUTORS) => apps(view, Some(key.namespace())),
        ("", "secrets" | "configmaps") => possible_users(view, key),
        ("node.k8s.io", "runtimeclasses") | operator::WEBHOOKS => all(view),
        _ => Vec::new(),
    }
}

/// Returns the applications that may read or own a Secret or ConfigMap.
fn possible_users(view: &View, key: &Key) -> Vec<Key> {
    let list = |plural: &str| view.list(&Resource::new(GROUP, plural), Some(key.namespace()));
    let users = list(APPS).filter(|app| {
        key.name().starts_with(app.key.name())
            || app.body.contains(key.name())
            || list(EXECUTORS).any(|executor| executor.body.contains(key.name()))
    });
    users.map(|app| app.key.clone()).collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else {
        return Ok(Decision::nothing());
    };
    let app = App { view, record, object: record.decode()? };
    if let Some(decision) = operator::hand_over(&app)? {
        return Ok(decision);
    }

    let deployment: Value = app.deployment().map(Record::decode).transpose()?.unwrap_or_default();
    match app.executor().and_then(|executor| changes(&app, &executor, &deployment)) {
        Err(AppError::Decode(error)) => Err(error),
        outcome => Ok(status::report(&app, &deployment, outcome, now)),
    }
}

/// Returns the changes that make the application's objects match its spec.
fn changes(app: &App<'_>, executor: &Value, deployment: &Value) -> Result<Vec<Change>, AppError> {
    let mut changes = Vec::from_iter(apply::apply(app, Resource::new("", "services"), workload::service(app))?);
    if executor["createDeployment"] != true {
        // Another controller runs the application behind the Service.
        changes.extend(app.deployment().map(delete));
        return Ok(changes);
    }
    if let Some(field) = api::spin_app::unknown_field(app.spec()) {
        return Err(AppError::Unsupported(field));
    }

    let generated = runtime_config::secret(app)?;
    let secret_name = match &generated {
        Some(secret) => json::text(secret, "/metadata/name"),
        None => json::text(app.spec(), "/runtimeConfig/loadFromSecret"),
    };
    if let Some(secret) = &generated {
        changes.extend(apply::apply_secret(app, secret)?);
    }
    let desired = workload::deployment(app, &executor["deploymentConfig"], secret_name)?;
    changes.extend(apply::apply(app, Resource::new("apps", "deployments"), desired)?);

    if changes.is_empty() && is_rolled_out(deployment) {
        let secrets = Resource::new("", "secrets");
        let generated = managed_by(app.view, app.record, &secrets).filter(|secret| secret.label(NAME_LABEL).is_some());
        changes.extend(generated.filter(|secret| secret.key.name() != secret_name).map(|secret| delete(secret)));
    }
    changes.extend(initial_scale(app, deployment));
    Ok(changes)
}

/// Whether no pod of an earlier template is left.
fn is_rolled_out(deployment: &Value) -> bool {
    let status = &deployment["status"];
    status["observedGeneration"] == deployment["metadata"]["generation"]
        && status["replicas"] == status["updatedReplicas"]
}

/// Sets `spec.replicas` for an autoscaler of the SpinApp itself, which cannot read the scale without it. The field has no
/// default, because SpinKube's operator refuses it together with `enableAutoscaling`.
fn initial_scale(app: &App<'_>, deployment: &Value) -> Option<Change> {
    let replicas = deployment["spec"]["replicas"].as_i64().filter(|_| app.spec()["replicas"].is_null())?;
    let resource = Resource::new("autoscaling", "horizontalpodautoscalers");
    let mut autoscalers = app.view.list(&resource, Some(app.record.key.namespace()));
    let is_target = autoscalers.any(|autoscaler| autoscaled_app(autoscaler).as_deref() == Some(app.name()));
    is_target.then(|| patch(app.record, None, json!({"spec": {"replicas": replicas.max(1)}})))
}

/// Returns the name of the SpinApp that a HorizontalPodAutoscaler scales.
fn autoscaled_app(autoscaler: &Record) -> Option<String> {
    if !autoscaler.body.contains(GROUP) {
        return None;
    }
    let autoscaler: Value = autoscaler.decode().ok()?;
    let target = &autoscaler["spec"]["scaleTargetRef"];
    (target["kind"] == "SpinApp").then(|| json::text(target, "/name").to_owned())
}

#[cfg(test)]
mod tests;
