//! The container of a task: its process, privileges, resources and ports.

use std::collections::{BTreeMap, BTreeSet};

use docker::error::{Error, Result};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::{Context, health, literal, non_zero};
use crate::model::{ContainerSpec, ResourceAmounts, Resources};
use crate::names::CONTAINER;

/// Billionths of a CPU in a thousandth.
const MILLICORE: u64 = 1_000_000;
/// Port on which a Wasm component serves HTTP unless its image or service names one.
const DEFAULT_WASM_PORT: u16 = 8080;
/// Domain of the extended resources that generic resources without one become.
const RESOURCE_DOMAIN: &str = "swarm.bireme.dev";
/// Placeholders that only a pod's fields can fill, with the variables that carry those fields.
const POD_PLACEHOLDERS: [(&str, &str, &str); 2] =
    [(".Node.Hostname", "SWARM_NODE_HOSTNAME", "spec.nodeName"), (".Task.Name", "SWARM_TASK_NAME", "metadata.name")];

pub(super) fn translate(context: &Context<'_>, mounts: &[Value]) -> Result<Value> {
    let (spec, image) = (context.spec.container(), &context.service.current.image);
    let words = |words: &[String]| non_zero(words.iter().map(|word| literal(word)).collect::<Vec<_>>());
    let (startup, liveness) = health::probes(&spec.healthcheck, image)?.unzip();

    Ok(json!({
        "name": CONTAINER,
        "image": image.reference,
        // Clients pin the digest of an image that its registry knows, and a local image cannot be pulled.
        "imagePullPolicy": "IfNotPresent",
        "command": words(&spec.command),
        "args": words(&spec.args),
        "workingDir": non_zero(spec.dir.clone()),
        "env": non_zero(environment(context)?),
        "tty": non_zero(spec.tty),
        "stdin": non_zero(spec.open_stdin),
        "lifecycle": stop_signal(&spec.stop_signal)?.map(|signal| json!({"stopSignal": signal})),
        "ports": non_zero(ports(context)),
        "resources": resources(&context.spec.task_template.resources),
        "securityContext": security_context(spec),
        "volumeMounts": non_zero(mounts.to_vec()),
        "startupProbe": startup,
        "livenessProbe": liveness,
    }))
}

fn environment(context: &Context<'_>) -> Result<Vec<Value>> {
    // The last value of a name counts, and a name without a value is not set.
    let own: BTreeMap<&str, &str> =
        context.spec.container().env.iter().filter_map(|entry| entry.split_once('=')).collect_btree();

    let is_used = |placeholder: &str| own.values().any(|value| value.contains("{{") && value.contains(placeholder));
    let fields = POD_PLACEHOLDERS.iter().filter(|(placeholder, ..)| is_used(placeholder));
    let fields =
        fields.map(|(_, name, field)| Ok(json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}})));
    fields.chain(own.iter().map(|(name, value)| Ok(json!({"name": name, "value": expand(value, context)?})))).collect()
}

/// Fills placeholders such as `{{.Service.Name}}`.
fn expand(template: &str, context: &Context<'_>) -> Result<String> {
    let (mut expanded, mut rest) = (String::new(), template);
    while let Some((before, (placeholder, after))) =
        rest.split_once("{{").and_then(|(before, inside)| Some((before, inside.split_once("}}")?)))
    {
        let variable = POD_PLACEHOLDERS.iter().find(|(name, ..)| *name == placeholder.trim());
        expanded += &literal(before);
        expanded += &match (placeholder.trim(), variable) {
            (_, Some((_, variable, _))) => format!("$({variable})"),
            (".Service.Name", _) => context.spec.name.clone(),
            (".Service.ID", _) => context.service.id.clone(),
            (other, _) => return Err(Error::unsupported(format!("the placeholder {{{{{other}}}}} for services"))),
        };
        rest = after;
    }
    Ok(expanded + &literal(rest))
}

fn stop_signal(signal: &str) -> Result<Option<String>> {
    if signal.parse::<u32>().is_ok() {
        return Err(Error::invalid("stop signal", signal, "a name such as SIGINT"));
    }
    Ok(non_zero(signal.to_ascii_uppercase()).map(|name| format!("SIG{}", name.trim_start_matches("SIG"))))
}

/// Lists the ports in ascending order, because a Wasm component serves HTTP on the first one.
fn ports(context: &Context<'_>) -> Vec<Value> {
    let (published, image) = (&context.service.ports, &context.service.current.image);
    let mut ports: BTreeSet<(u16, &str)> =
        published.iter().map(|port| (port.target_port, port.protocol.as_str())).collect_btree();
    if !image.is_linux {
        ports.extend(image.ports.iter().map(|port| (*port, "tcp")));
        ports.extend((ports.is_empty() && !context.has_host_network).then_some((DEFAULT_WASM_PORT, "tcp")));
    }

    let describe = |(number, protocol): (u16, &str)| {
        let on_host =
            published.iter().find(|port| !port.is_ingress() && port.target_port == number && port.protocol == protocol);
        let host_port = on_host.map(|port| port.published_port);
        json!({"containerPort": number, "protocol": protocol.to_ascii_uppercase(), "hostPort": host_port})
    };
    ports.into_iter().map(describe).collect()
}

fn resources(resources: &Resources) -> Value {
    let (mut limits, mut requests) = (amounts(&resources.limits), amounts(&resources.reservations));
    // Kubernetes would reserve a limit that has no request.
    for name in limits.keys() {
        requests.entry(name).or_insert_with(|| "0".into());
    }

    let mut counts = BTreeMap::<String, u64>::new();
    let generic = resources.reservations.generic_resources.iter();
    for resource in
        generic.flat_map(|resource| resource.named_resource_spec.iter().chain(&resource.discrete_resource_spec))
    {
        let kind = &resource.kind;
        let count = counts
            .entry(if kind.contains('/') { kind.clone() } else { format!("{RESOURCE_DOMAIN}/{kind}") })
            .or_default();
        *count = count.saturating_add(resource.value.as_u64().unwrap_or(1));
    }
    limits.extend(counts.into_iter().map(|(name, count)| (name, count.to_string().into())));
    json!({"limits": non_zero(limits), "requests": non_zero(requests)})
}

fn amounts(amounts: &ResourceAmounts) -> Map<String, Value> {
    let cpu = non_zero(amounts.nano_cpus).map(|cpus| ("cpu", format!("{}m", cpus.div_ceil(MILLICORE))));
    let memory = non_zero(amounts.memory_bytes).map(|bytes| ("memory", bytes.to_string()));
    cpu.into_iter().chain(memory).map(|(name, quantity)| (name.to_owned(), quantity.into())).collect_btree()
}

fn security_context(spec: &ContainerSpec) -> Value {
    let capabilities = |names: &[String]| {
        let names = names.iter().map(|name| name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned());
        non_zero(names.collect::<Vec<_>>())
    };
    let unconfined = |is_unconfined: bool| is_unconfined.then(|| json!({"type": "Unconfined"}));

    json!({
        "readOnlyRootFilesystem": non_zero(spec.read_only),
        "allowPrivilegeEscalation": spec.privileges.no_new_privileges.then_some(false),
        "capabilities": {"add": capabilities(&spec.capability_add), "drop": capabilities(&spec.capability_drop)},
        "seccompProfile": unconfined(spec.privileges.seccomp.mode == "unconfined"),
        "appArmorProfile": unconfined(spec.privileges.app_armor.mode == "disabled"),
    })
}
