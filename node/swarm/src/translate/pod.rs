//! The template of a service's pods.

use api::docker_swarm::POPULATED_VOLUMES;
use docker::error::{Error, Result};
use docker::model::Labels;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::volumes::Volumes;
use super::{Context, container, networking, non_zero, placement, seconds};
use crate::names::{self, CONTAINER, INTERNAL};

/// Time between the stop signal and the kill unless a service names another one, in seconds.
const DEFAULT_GRACE_PERIOD: u64 = 10;
/// Prefix of the labels that grant access to a Wasm container.
const WASM_LABELS: &str = "wasm.bireme.dev/";
/// Annotation that changes when the same pods are to run again.
const RUN: &str = "swarm.bireme.dev/run";

pub(super) fn template(context: &Context<'_>, volumes: &Volumes) -> Result<Value> {
    let (service, spec) = (context.service, context.spec.container());
    let identity = &service.current.identity;
    let (dns_policy, dns_config) = networking::dns(context);
    let sysctls: Vec<Value> = spec.sysctls.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();

    let mut labels = context.labels();
    labels.extend(context.networks.iter().map(|network| (names::membership(&network.id), "true".to_owned())));
    labels.extend(context.is_internal().then(|| (INTERNAL.to_owned(), "true".to_owned())));

    Ok(json!({
        "metadata": {"labels": labels, "annotations": annotations(context, volumes)},
        "spec": {
            "containers": [container::translate(context, &volumes.mounts)?],
            "volumes": non_zero(volumes.sources.clone()),
            // A task has no access to the cluster's API, and no variables but its own.
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": service.has_login.then(|| json!([{"name": service.login_name()}])),
            "terminationGracePeriodSeconds": spec.stop_grace_period.map_or(DEFAULT_GRACE_PERIOD, seconds),
            // The first process of the pod then reaps orphans, as Docker's init does.
            "shareProcessNamespace": spec.init,
            "securityContext": {
                "runAsUser": identity.user,
                "runAsGroup": identity.group,
                "supplementalGroups": non_zero(identity.supplemental_groups.clone()),
                "sysctls": non_zero(sysctls),
            },
            "hostNetwork": non_zero(context.has_host_network),
            "hostnameOverride": non_zero(spec.hostname.clone()),
            "hostAliases": non_zero(spec.hosts.iter().map(|line| host_alias(line)).collect::<Result<Vec<_>>>()?),
            "dnsPolicy": dns_policy,
            "dnsConfig": dns_config,
            "affinity": placement::affinity(context)?,
            "topologySpreadConstraints": non_zero(placement::spread(context)),
        },
    }))
}

fn annotations(context: &Context<'_>, volumes: &Volumes) -> Labels {
    let grants = context.spec.container().labels.iter().filter(|(key, _)| key.starts_with(WASM_LABELS));
    let mut annotations: Labels =
        grants.map(|(key, value)| (format!("{key}.{CONTAINER}"), value.clone())).collect_btree();
    annotations.extend(non_zero(volumes.populated.join(",")).map(|names| (POPULATED_VOLUMES.to_owned(), names)));

    // Every update of a job runs it again.
    let run = if context.spec.mode().is_job() {
        Some(context.service.version)
    } else {
        context.spec.task_template.force_update
    };
    annotations.insert(RUN.to_owned(), run.unwrap_or(0).to_string());
    annotations
}

fn host_alias(line: &str) -> Result<Value> {
    match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [address, names @ ..] if !names.is_empty() => Ok(json!({"ip": address, "hostnames": names})),
        _ => Err(Error::invalid("host", line, "an IP address and its names")),
    }
}
