//! Host name and `/etc/hosts` of a pod.

use std::fmt::Write as _;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use node_client::pod;

use crate::spec::{MachineNames, NodeFacts};

/// Longest host name that Linux allows.
const HOSTNAME_MAX: usize = 63;

/// `spec.hostname`, the machine's own name with `hostNetwork`, or the pod's name, cut to the allowed length.
pub(super) fn hostname(pod: &Pod, spec: &PodSpec, node: &NodeFacts, machine: Option<&MachineNames>) -> String {
    let name = match (&spec.hostname_override, &spec.hostname) {
        (Some(name), _) => return name.clone(),
        _ if spec.host_network == Some(true) => machine.map_or(&node.name, |machine| &machine.hostname),
        (None, Some(name)) if !name.is_empty() => name,
        _ => pod::name(pod),
    };
    let shortened: String = name.chars().take(HOSTNAME_MAX).collect();
    let shortened = shortened.trim_end_matches(['-', '.']).to_owned();
    match domain(pod, spec, node) {
        Some(domain) if spec.set_hostname_as_fqdn == Some(true) => format!("{shortened}.{domain}"),
        _ => shortened,
    }
}

/// `<subdomain>.<namespace>.svc.<cluster domain>`, for pods that name a subdomain. `hostnameOverride` is a complete name.
fn domain(pod: &Pod, spec: &PodSpec, node: &NodeFacts) -> Option<String> {
    let subdomain =
        spec.subdomain.as_deref().filter(|subdomain| !subdomain.is_empty() && spec.hostname_override.is_none())?;
    let cluster = node.cluster_dns.as_ref().map_or("cluster.local", |dns| dns.domain.as_str());
    Some(format!("{subdomain}.{}.svc.{cluster}", pod::namespace(pod)))
}

/// `/etc/hosts` of a pod on the machine's network: the machine's own, and the pod's aliases.
pub(super) fn machine_hosts(spec: &PodSpec, mut hosts: String) -> String {
    if !hosts.is_empty() && !hosts.ends_with('\n') {
        hosts.push('\n');
    }
    format!("# Kubernetes-managed hosts file (host network).\n{hosts}{}", aliases(spec))
}

/// `/etc/hosts` of a pod with its own network.
pub(super) fn pod_hosts(pod: &Pod, spec: &PodSpec, node: &NodeFacts, hostname: &str, addresses: &[IpAddr]) -> String {
    let mut text = String::from(
        "# Kubernetes-managed hosts file.\n\
         127.0.0.1\tlocalhost\n\
         ::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\n\
         fe00::0\tip6-mcastprefix\n\
         fe00::1\tip6-allnodes\n\
         fe00::2\tip6-allrouters\n",
    );
    let full =
        domain(pod, spec, node).filter(|_| !hostname.contains('.')).map(|domain| format!("{hostname}.{domain}\t"));
    for address in addresses {
        // Writing to a String cannot fail.
        let _infallible = writeln!(text, "{address}\t{}{hostname}", full.as_deref().unwrap_or_default());
    }
    text + &aliases(spec)
}

fn aliases(spec: &PodSpec) -> String {
    let aliases = spec.host_aliases.as_deref().unwrap_or_default();
    let mut text = String::new();
    if !aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in aliases {
        let names = alias.hostnames.as_deref().unwrap_or_default().join("\t");
        let _infallible = writeln!(text, "{}\t{names}", alias.ip);
    }
    text
}
