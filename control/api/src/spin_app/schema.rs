//! OpenAPI schemas of SpinApp and SpinAppExecutor.

use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::DEFAULT_EXECUTOR;
use crate::schema::{Scalar, Schema, Shape};

/// Maximum length of a name, which is part of the label key `app.NAME.status`.
const NAME_MAX: usize = 52;

pub(super) fn app() -> Value {
    let status = json!({
        "activeScheduler": string(), "deploymentName": string(), "serviceName": string(), "selector": string(),
        "replicas": count(), "readyReplicas": count(),
        "conditions": list(&built_in("io.k8s.apimachinery.pkg.apis.meta.v1.Condition")),
    });
    let metadata = object(&[], &json!({"name": {"type": "string", "maxLength": NAME_MAX}}));
    let mut app = object(&["spec"], &json!({"metadata": metadata, "spec": app_spec(), "status": object(&[], &status)}));
    app["description"] = "A Spin application, which runs as a Deployment and a Service of the same name.".into();
    app
}

pub(super) fn app_spec() -> Value {
    let quantities = map(&of_shape(&Shape::Scalar(Scalar::Quantity)));
    let fields = json!({
        "image": string(),
        "imagePullSecrets": list(&core("LocalObjectReference")),
        "executor": {"type": "string", "default": DEFAULT_EXECUTOR},
        "replicas": count(),
        "enableAutoscaling": {"type": "boolean", "default": false},
        "components": {"type": "array", "items": string(), "minItems": 1},
        "variables": list(&object(&["name"], &core("EnvVar")["properties"])),
        "runtimeConfig": runtime_config(),
        "checks": object(&[], &json!({"readiness": probe(), "liveness": probe()})),
        "resources": object(&[], &json!({"limits": quantities, "requests": quantities})),
        "invocationLimits": map(&string()),
        "serviceAccountName": string(),
        "volumes": list(&core("Volume")),
        "volumeMounts": list(&core("VolumeMount")),
        "podLabels": map(&string()),
        "podAnnotations": map(&string()),
        "deploymentAnnotations": map(&string()),
        "serviceAnnotations": map(&string()),
    });
    object(&["image"], &fields)
}

fn runtime_config() -> Value {
    let source = json!({"configMapKeyRef": core("ConfigMapKeySelector"), "secretKeyRef": core("SecretKeySelector")});
    let options =
        list(&object(&["name"], &json!({"name": string(), "value": string(), "valueFrom": object(&[], &source)})));
    let stores = list(&object(&["name", "type"], &json!({"name": string(), "type": string(), "options": options})));
    let llm = object(&["type"], &json!({"type": string(), "options": options}));
    object(
        &[],
        &json!({"loadFromSecret": string(), "keyValueStores": stores, "sqliteDatabases": stores, "llmCompute": llm}),
    )
}

fn probe() -> Value {
    let mut fields =
        json!({"httpGet": object(&["path"], &json!({"path": string(), "httpHeaders": list(&core("HTTPHeader"))}))});
    for (name, default) in [
        ("initialDelaySeconds", 10),
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ] {
        fields[name] = count();
        fields[name]["default"] = default.into();
    }
    object(&["httpGet"], &fields)
}

pub(super) fn executor() -> Value {
    let signals = ["", "traces_", "metrics_", "logs_"].iter();
    let otel: Map<_, _> = signals.map(|signal| (format!("exporter_otlp_{signal}endpoint"), string())).collect_btree();
    let config = json!({
        "runtimeClassName": string(), "spinImage": string(), "caCertSecret": string(),
        "installDefaultCACerts": {"type": "boolean"}, "otel": object(&[], &Value::Object(otel)),
    });
    let spec = json!({"createDeployment": {"type": "boolean"}, "deploymentConfig": object(&[], &config)});
    let mut executor =
        object(&["spec"], &json!({"spec": object(&["createDeployment"], &spec), "status": {"type": "object"}}));
    executor["description"] = "Settings for the pods of the SpinApps that name this executor.".into();
    executor
}

/// Returns the path of the first field that a schema does not have.
pub(super) fn unknown_field(value: &Value, schema: &Value) -> Option<String> {
    if let Some(items) = value.as_array() {
        return items.iter().find_map(|item| unknown_field(item, &schema["items"]));
    }
    let known = schema["properties"].as_object()?;
    value.as_object()?.iter().find_map(|(name, field)| match known.get(name) {
        Some(schema) => unknown_field(field, schema).map(|path| format!("{name}.{path}")),
        None => Some(name.clone()),
    })
}

fn core(name: &str) -> Value {
    built_in(&format!("io.k8s.api.core.v1.{name}"))
}

fn built_in(name: &str) -> Value {
    of_shape(&Schema::find_type(name).map_or(Shape::Scalar(Scalar::Any), Shape::Type))
}

/// Describes a type of Kubernetes without references, which the schema of a CRD cannot have.
fn of_shape(shape: &Shape) -> Value {
    match (shape.scalar(), shape) {
        (Some(Scalar::String | Scalar::Bytes | Scalar::Time | Scalar::MicroTime), _) => string(),
        (Some(Scalar::Boolean), _) => json!({"type": "boolean"}),
        (Some(Scalar::Int32 | Scalar::Int64), _) => json!({"type": "integer"}),
        (Some(Scalar::Quantity | Scalar::IntOrString), _) => json!({"x-kubernetes-int-or-string": true}),
        (None, Shape::List(item)) => list(&of_shape(item)),
        (None, Shape::Map(value)) => map(&of_shape(value)),
        (None, Shape::Type(ty)) => {
            let fields = ty.fields().iter().map(|field| (field.name.to_owned(), of_shape(&field.shape)));
            object(&[], &Value::Object(fields.collect_btree()))
        }
        _ => json!({"x-kubernetes-preserve-unknown-fields": true}),
    }
}

fn object(required: &[&str], properties: &Value) -> Value {
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn list(item: &Value) -> Value {
    json!({"type": "array", "items": item})
}

fn map(value: &Value) -> Value {
    json!({"type": "object", "additionalProperties": value})
}

fn string() -> Value {
    json!({"type": "string"})
}

fn count() -> Value {
    json!({"type": "integer", "format": "int32", "minimum": 0})
}
