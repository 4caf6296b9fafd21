//! The downward API: a pod's own fields and resources, as values of its environment and files of its volumes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, ObjectFieldSelector, Pod, ResourceFieldSelector};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::{pod, quantity};

use crate::resources::Resources;
use crate::spec::{ConfigError, NodeFacts};

/// The pod and node to which references of the downward API refer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldContext<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The node.
    pub node: &'a NodeFacts,
    /// Addresses of the pod, known once it has a sandbox.
    pub addresses: &'a [IpAddr],
}

/// Value of a field, by `fieldRef.fieldPath`.
///
/// # Errors
/// If the downward API has no such field.
pub(crate) fn field(context: &FieldContext<'_>, selector: &ObjectFieldSelector) -> Result<String, ConfigError> {
    let pod = context.pod;
    let path = selector.field_path.as_str();
    if let Some((map, key)) = subscript(path) {
        let map = match map {
            "metadata.labels" => &pod.metadata.labels,
            "metadata.annotations" => &pod.metadata.annotations,
            _ => return Err(unknown_field(path)),
        };
        return Ok(map.as_ref().and_then(|map| map.get(key)).cloned().unwrap_or_default());
    }
    let spec = pod.spec.as_ref();
    Ok(match path {
        "metadata.name" => pod::name(pod).to_owned(),
        "metadata.namespace" => pod::namespace(pod).to_owned(),
        "metadata.uid" => pod::uid(pod).to_owned(),
        "metadata.labels" => format_lines(pod.metadata.labels.as_ref()),
        "metadata.annotations" => format_lines(pod.metadata.annotations.as_ref()),
        "spec.nodeName" => context.node.name.clone(),
        "spec.serviceAccountName" => spec.and_then(|spec| spec.service_account_name.clone()).unwrap_or_default(),
        "status.hostIP" => join_addresses(context.node.addresses.get(..1).unwrap_or_default()),
        "status.hostIPs" => join_addresses(&context.node.addresses),
        "status.podIP" => join_addresses(context.addresses.get(..1).unwrap_or_default()),
        "status.podIPs" => join_addresses(context.addresses),
        _ => return Err(unknown_field(path)),
    })
}

/// Value of a resource, by `resourceFieldRef`: in units of its divisor, rounded up. A missing limit counts as that
/// of the pod, or else as the node's allocatable amount.
///
/// # Errors
/// If the container or the resource does not exist.
pub(crate) fn resource(
    context: &FieldContext<'_>,
    own_container: Option<&Container>,
    selector: &ResourceFieldSelector,
) -> Result<String, ConfigError> {
    let error = |why: &str| ConfigError::Reference {
        field: format!("resourceFieldRef {}", selector.resource),
        why: why.to_owned(),
    };
    let container_name = selector.container_name.as_deref().filter(|name| !name.is_empty());
    let spec = context.pod.spec.as_ref();
    let container = match container_name {
        Some(name) => spec.and_then(|spec| Some(pod::find_container(spec, name)?.1)),
        None => own_container.map(Cow::Borrowed),
    };
    let container = container.ok_or_else(|| error("containerName does not match a container of this pod"))?;
    let (list, name) = selector.resource.split_once('.').ok_or_else(|| error("expected limits.… or requests.…"))?;
    let pod_level = spec.map(Resources::of_pod).unwrap_or_default();
    let resources = Resources::of_container(&container).within(&pod_level);
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let amount = match list {
        "limits" => resources.limit_milli(name).or_else(|| node_allocatable(context, name)),
        "requests" => requests.and_then(|requests| requests.get(name)).and_then(quantity::milli).or(Some(0)),
        _ => return Err(error("expected limits.… or requests.…")),
    };
    let amount = amount.ok_or_else(|| error("this resource is unknown"))?;
    let default_divisor = Quantity("1".to_owned());
    let divisor =
        selector.divisor.as_ref().filter(|divisor| quantity::milli(divisor) != Some(0)).unwrap_or(&default_divisor);
    let divisor = quantity::milli(divisor)
        .filter(|&divisor| divisor > 0)
        .ok_or_else(|| error("divisor must be a positive quantity"))?;
    Ok((amount.div_euclid(divisor) + i128::from(amount.rem_euclid(divisor) != 0)).to_string())
}

/// The node's allocatable amount of a resource, in thousandths.
fn node_allocatable(context: &FieldContext<'_>, name: &str) -> Option<i128> {
    let allocatable = &context.node.allocatable;
    match name {
        "cpu" => Some(i128::from(allocatable.cpu_milli)),
        "memory" => Some(i128::from(allocatable.memory) * 1000),
        "ephemeral-storage" => Some(i128::from(allocatable.ephemeral_storage) * 1000),
        _ if name.starts_with("hugepages-") => Some(0),
        _ => None,
    }
}

/// Splits `metadata.labels['key']` into map and key.
fn subscript(path: &str) -> Option<(&str, &str)> {
    let (map, key) = path.strip_suffix("']")?.split_once("['")?;
    Some((map, key))
}

/// Formats a map as lines of `key="value"`, as the downward API writes labels and annotations into files.
fn format_lines(map: Option<&BTreeMap<String, String>>) -> String {
    let line = |(key, value): (&String, &String)| format!("{key}={}", quote(value));
    map.map(|map| map.iter().map(line).collect::<Vec<_>>().join("\n")).unwrap_or_default()
}

/// Quotes a value and escapes control characters as Go does.
fn quote(value: &str) -> String {
    let mut text = String::from("\"");
    for c in value.chars() {
        match c {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            c => text.push(c),
        }
    }
    text.push('"');
    text
}

fn join_addresses(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn unknown_field(path: &str) -> ConfigError {
    ConfigError::Reference { field: format!("fieldRef {path}"), why: "the downward API has no such field".to_owned() }
}
