//! The Deployment and Service of a SpinApp.
//!
//! Names, labels and ports are those of SpinKube: users' Ingresses and autoscalers refer to them, and its operator could not
//! take over a Deployment with another selector.

use api::quantity::Quantity;
use api::{json, runtime_class, scale_from_zero};
use serde_json::{Value, json};

use super::{App, AppError, NAME_LABEL, runtime_config};

const PORT: u16 = 80;
const PORT_NAME: &str = "http-app";
/// The RuntimeClass of SpinKube's shim, which need not exist.
const SHIM_CLASS: &str = "wasmtime-spin-v2";
/// The label of a namespace with its enforced level of Pod Security.
const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// Returns the key of the label by which the Service selects pods.
fn ready_label(app: &App<'_>) -> String {
    format!("core.spinkube.dev/app.{}.status", app.name())
}

pub(super) fn service(app: &App<'_>) -> Value {
    json!({
        "metadata": app.metadata(app.name(), &app.spec()["serviceAnnotations"]),
        "spec": {"selector": {ready_label(app): "ready"}, "ports": [{"port": PORT, "targetPort": PORT_NAME}]},
    })
}

/// `config` is the executor's `deploymentConfig`. `secret` names the Secret with the runtime configuration, or is empty.
pub(super) fn deployment(app: &App<'_>, config: &Value, secret: &str) -> Result<Value, AppError> {
    let spec = app.spec();
    let mut metadata = app.metadata(app.name(), &spec["deploymentAnnotations"]);
    if let Some(idle_time) = app.object["metadata"]["annotations"].get(scale_from_zero::ANNOTATION) {
        metadata["annotations"][scale_from_zero::ANNOTATION] = idle_time.clone();
    }

    let selector = json!({NAME_LABEL: app.name(), ready_label(app): "ready"});
    let [mut labels, annotations] =
        ["podLabels", "podAnnotations"].map(|field| spec[field].as_object().cloned().unwrap_or_default());
    labels.extend(selector.as_object().cloned().unwrap_or_default());
    let template =
        json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": pod_spec(app, config, secret)?});

    Ok(json!({
        "metadata": metadata,
        "spec": {"replicas": spec["replicas"], "selector": {"matchLabels": selector}, "template": template},
    }))
}

fn pod_spec(app: &App<'_>, config: &Value, secret: &str) -> Result<Value, AppError> {
    let spec = app.spec();
    let (volumes, mounts) = volumes(app, config, secret);
    let mut container = json!({
        "name": app.name(),
        "image": spec["image"],
        "ports": [{"name": PORT_NAME, "containerPort": PORT}],
        "env": environment(spec, config)?,
        "resources": spec["resources"],
        "volumeMounts": mounts,
    });
    for (check, probe) in json::entries(spec, "/checks") {
        let mut probe = probe.clone();
        if let Some(request) = probe.get_mut("httpGet") {
            json::set(request, "port", PORT);
        }
        container[format!("{check}Probe")] = probe;
    }

    if is_restricted(app)? {
        container["securityContext"] = json!({
            "runAsNonRoot": true,
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        });
    }

    let has_shim_class = app.view.find("node.k8s.io", "runtimeclasses", "", SHIM_CLASS).is_some();
    let class = match (config["runtimeClassName"].as_str(), config.get("spinImage")) {
        (Some(_), Some(_)) => {
            let field = "deploymentConfig.spinImage of the executor".to_owned();
            return Err(AppError::Invalid { field, why: "cannot be combined with runtimeClassName" });
        }
        (None, Some(image)) => {
            container["image"] = image.clone();
            container["args"] = spin_arguments(spec, !secret.is_empty()).into();
            None
        }
        (Some(class), None) if class != SHIM_CLASS || has_shim_class => Some(class),
        (_, None) => Some(runtime_class::WASM),
    };

    Ok(json!({
        "runtimeClassName": class,
        // If it were removed, the deprecated field `serviceAccount` would restore the earlier value.
        "serviceAccountName": spec["serviceAccountName"].as_str().filter(|name| !name.is_empty()).unwrap_or("default"),
        "imagePullSecrets": spec["imagePullSecrets"],
        "containers": [container],
        "volumes": volumes,
    }))
}

/// Whether the application's namespace enforces the Pod Security level `restricted`. Elsewhere pods get no security context,
/// as with SpinKube, because other runtimes refuse `runAsNonRoot` for an image without a user.
fn is_restricted(app: &App<'_>) -> Result<bool, AppError> {
    let Some(namespace) = app.view.find("", "namespaces", "", app.record.key.namespace()) else { return Ok(false) };
    Ok(namespace.decode::<Value>()?["metadata"]["labels"][ENFORCE_LABEL] == "restricted")
}

/// Returns the volumes of the pod and the mounts of its container.
fn volumes(app: &App<'_>, config: &Value, secret: &str) -> (Vec<Value>, Vec<Value>) {
    let ca_secret = json::text(config, "/caCertSecret");
    // Without a mounted bundle, a Wasm container trusts the CAs of its node.
    let uses_default_cas = config["installDefaultCACerts"] == true && app.find("", "secrets", ca_secret).is_none();
    let files = [
        ("spin-runtime-config", secret, "", runtime_config::FILE),
        ("spin-ca", if uses_default_cas { "" } else { ca_secret }, "/etc/ssl/certs", "ca-certificates.crt"),
    ];

    let [mut volumes, mut mounts] = ["/volumes", "/volumeMounts"].map(|field| json::items(app.spec(), field).to_vec());
    for (name, secret, dir, file) in files.into_iter().filter(|(_, secret, ..)| !secret.is_empty()) {
        volumes.push(json!({"name": name, "secret": {"secretName": secret, "items": [{"key": file, "path": file}]}}));
        mounts.push(json!({"name": name, "mountPath": format!("{dir}/{file}"), "subPath": file, "readOnly": true}));
    }
    (volumes, mounts)
}

fn environment(spec: &Value, config: &Value) -> Result<Vec<Value>, AppError> {
    let mut variables = json::items(spec, "/variables").to_vec();
    for variable in &mut variables {
        let name = format!("SPIN_VARIABLE_{}", json::text(variable, "/name").to_uppercase());
        json::set(variable, "name", name);
    }

    let mut set = |name: &str, value: Value| variables.push(json!({"name": name, "value": value}));
    set("SPIN_HTTP_LISTEN_ADDR", format!("0.0.0.0:{PORT}").into());
    if !components(spec).is_empty() {
        set("SPIN_COMPONENTS_TO_RETAIN", components(spec).join(",").into());
    }
    for (resource, limit) in json::entries(spec, "/invocationLimits") {
        let field = format!("spec.invocationLimits.{resource}");
        match Quantity::from_value(limit).map(Quantity::bytes) {
            _ if resource != "memory" => return Err(AppError::Unsupported(field)),
            Ok(bytes @ 1..) => set("SPIN_MAX_INSTANCE_MEMORY", bytes.to_string().into()),
            _ => return Err(AppError::Invalid { field, why: "must be a positive quantity, such as 128Mi" }),
        }
    }
    for (name, endpoint) in json::entries(config, "/otel").filter(|(_, endpoint)| !json::is_empty(endpoint)) {
        set(&format!("OTEL_{}", name.to_uppercase()), endpoint.clone());
    }
    Ok(variables)
}

/// Returns the arguments of Spin itself, for an executor that runs it in a Linux container.
fn spin_arguments(spec: &Value, has_runtime_config: bool) -> Vec<String> {
    let mut arguments = vec!["up".to_owned(), "--listen".to_owned(), format!("0.0.0.0:{PORT}")];
    let mut add = |option: &str, value: &str| arguments.extend([option.to_owned(), value.to_owned()]);
    add("--from", json::text(spec, "/image"));
    if has_runtime_config {
        add("--runtime-config-file", &format!("/{}", runtime_config::FILE));
    }
    components(spec).into_iter().for_each(|component| add("--component-id", component));
    arguments
}

fn components(spec: &Value) -> Vec<&str> {
    json::items(spec, "/components").iter().filter_map(Value::as_str).collect()
}
