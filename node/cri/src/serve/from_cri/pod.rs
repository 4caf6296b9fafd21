//! Conversion of pod requests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::v1::{self, LinuxContainerResources, LinuxPodSandboxConfig, NamespaceMode, Protocol};
use runtime_contract::sysctls::{Namespace, normalize_name};
use runtime_contract::{ClientPod, HostPort, IdMappings, Limits, QosClass, SandboxConfig, SandboxId, SandboxOwner};
use std_ext::CollectBTree;
use tonic::Status;

use super::{handler_kind, is_node_namespace};
use crate::field_errors::{invalid, refuse_if, unsupported};
use crate::serve::NetworkAttachment;
use crate::{dns, id_mappings, limits, security};

/// Prefix of annotations that grant Wasm containers access. Only the API may set them.
const GRANT_PREFIX: &str = "wasm.bireme.dev/";
/// Longest hostname on Linux.
const HOSTNAME_MAX: usize = 63;

/// A requested pod. Its network settings are still missing.
#[derive(Debug)]
pub(in crate::serve) struct PodSandboxRequest {
    pub(in crate::serve) config: SandboxConfig,
    /// Whether it uses the node's network.
    pub(in crate::serve) host_network: bool,
}

/// Converts a pod request. Logs are written below `logs`.
pub(in crate::serve) fn pod(
    id: SandboxId,
    request: v1::PodSandboxConfig,
    handler: &str,
    logs: &Path,
) -> Result<PodSandboxRequest, Status> {
    refuse_if(request.windows.is_some(), "windows", "run Windows containers")?;
    handler_kind(handler)?;
    let metadata = request.metadata.unwrap_or_default();
    let required = [("name", &metadata.name), ("namespace", &metadata.namespace), ("uid", &metadata.uid)];
    if let Some((field, _)) = required.into_iter().find(|(_, value)| value.is_empty()) {
        return Err(invalid(&format!("config.metadata.{field}"), "it is missing"));
    }
    if let Some(grant) = request.annotations.keys().find(|name| name.starts_with(GRANT_PREFIX)) {
        return Err(unsupported(
            &format!("annotations[{grant}]"),
            "grant this through CRI: create the pod through the Kubernetes API",
        ));
    }
    let linux = request.linux.unwrap_or_default();
    let namespaces = pod_namespaces(&linux)?;
    let log_dir = Some(PathBuf::from(request.log_directory)).filter(|dir| !dir.as_os_str().is_empty());
    if log_dir.as_ref().is_some_and(|dir| dir.is_relative()) {
        return Err(invalid("log_directory", "expected an absolute path"));
    }
    let client = ClientPod {
        uid: metadata.uid,
        attempt: metadata.attempt,
        labels: request.labels.into_iter().collect_btree(),
        annotations: request.annotations.into_iter().collect_btree(),
        log_dir,
        handler: handler.to_owned(),
        privileged: linux.security_context.as_ref().is_some_and(|context| context.privileged),
        ports: ports(&request.port_mappings)?,
        host_ports: if namespaces.network { Vec::new() } else { host_ports(&request.port_mappings)? },
        id_mappings: namespaces.ids,
        ..ClientPod::default()
    };
    let hostname = if request.hostname.is_empty() && !namespaces.network { &metadata.name } else { &request.hostname };
    let config = SandboxConfig {
        log_dir: logs.join(&*id.0),
        id,
        hostname: hostname.chars().take(HOSTNAME_MAX).collect(),
        namespace: metadata.namespace,
        name: metadata.name,
        netns: None,
        addresses: Vec::new(),
        limits: linux
            .resources
            .map_or(Ok(Limits::default()), |request| limits::from_cri(&request, Limits::default()))?,
        resolv_conf: request.dns_config.map(|dns| dns::from_cri(&dns)).unwrap_or_default(),
        hosts: String::new(),
        sysctls: sysctls(linux.sysctls, &namespaces)?,
        share_processes: namespaces.processes == NamespaceMode::Pod,
        host_pid: namespaces.processes == NamespaceMode::Node,
        host_ipc: namespaces.ipc,
        user_namespace: namespaces.own_users,
        qos: QosClass::default(),
        dense: false,
        handler: String::new(),
        owner: SandboxOwner::Client(Box::new(client)),
    };
    Ok(PodSandboxRequest { config, host_network: namespaces.network })
}

/// Namespaces that a pod shares with the node, or its containers with each other.
struct PodNamespaces {
    network: bool,
    ipc: bool,
    processes: NamespaceMode,
    own_users: bool,
    ids: Option<IdMappings>,
}

/// Users, groups and profiles of the sandbox are ignored: they apply to a pause process, which we do not have.
fn pod_namespaces(linux: &LinuxPodSandboxConfig) -> Result<PodNamespaces, Status> {
    refuse_if(!linux.cgroup_parent.is_empty(), "cgroup_parent", "use another parent cgroup")?;
    let overhead = linux.overhead.as_ref().is_some_and(|overhead| *overhead != LinuxContainerResources::default());
    refuse_if(overhead, "overhead", "account for overhead: add it to resources")?;
    let context = linux.security_context.clone().unwrap_or_default();
    security::refuse_selinux(context.selinux_options.as_ref())?;
    let options = context.namespace_options.unwrap_or_default();
    let (own_users, ids) = match &options.userns_options {
        Some(users) => (
            !is_node_namespace("userns_options.mode", users.mode())?,
            id_mappings::from_cri("userns_options", &users.uids, &users.gids)?,
        ),
        None => (false, None),
    };
    if ids.is_some() && !own_users {
        return Err(invalid("userns_options.mode", "ID mappings require POD"));
    }
    if options.pid() == NamespaceMode::Target {
        return Err(invalid("namespace_options.pid", "TARGET is only for containers"));
    }
    Ok(PodNamespaces {
        network: is_node_namespace("namespace_options.network", options.network())?,
        ipc: is_node_namespace("namespace_options.ipc", options.ipc())?,
        processes: options.pid(),
        own_users,
        ids,
    })
}

/// Returns the container ports, on which Wasm components are served.
fn ports(mappings: &[v1::PortMapping]) -> Result<Vec<u16>, Status> {
    let served = mappings.iter().filter(|mapping| mapping.container_port != 0 && mapping.protocol() == Protocol::Tcp);
    served.map(|mapping| port_number("container_port", mapping.container_port)).collect()
}

fn host_ports(mappings: &[v1::PortMapping]) -> Result<Vec<HostPort>, Status> {
    let convert = |mapping: &v1::PortMapping| {
        let host_ip = (!mapping.host_ip.is_empty()).then(|| mapping.host_ip.parse::<IpAddr>()).transpose();
        Ok(HostPort {
            protocol: mapping.protocol().as_str_name().to_owned(),
            host_ip: host_ip.map_err(|error| invalid("port_mappings.host_ip", error))?,
            host_port: port_number("host_port", mapping.host_port)?,
            container_port: port_number("container_port", mapping.container_port)?,
        })
    };
    mappings.iter().filter(|mapping| mapping.host_port != 0).map(convert).collect()
}

fn port_number(field: &str, number: i32) -> Result<u16, Status> {
    let port = u16::try_from(number).ok().filter(|port| *port != 0);
    port.ok_or_else(|| invalid(&format!("port_mappings.{field}"), "expected a number from 1 to 65535"))
}

/// Returns the kernel settings; only those of the pod's own namespaces are allowed.
fn sysctls(
    sysctls: std::collections::HashMap<String, String>,
    namespaces: &PodNamespaces,
) -> Result<BTreeMap<String, String>, Status> {
    for name in sysctls.keys() {
        let shared_with_node = match Namespace::of(&normalize_name(name)) {
            Some(Namespace::Ipc) => namespaces.ipc,
            Some(Namespace::Net) => namespaces.network,
            None => true,
        };
        if shared_with_node {
            return Err(invalid(&format!("sysctls[{name}]"), "it belongs to a namespace of the node, not of the pod"));
        }
    }
    Ok(sysctls.into_iter().collect_btree())
}

/// Adds the network settings. Missing DNS settings are the node's.
pub(in crate::serve) fn with_network(
    config: SandboxConfig,
    attachment: NetworkAttachment,
    node: &NodeDns,
) -> SandboxConfig {
    let NetworkAttachment { netns, addresses } = attachment;
    let hostname = if config.hostname.is_empty() { node.hostname.clone() } else { config.hostname };
    let pod_hosts = addresses.iter().map(|address| format!("{address}\t{hostname}\n"));
    let hosts = ["127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned()];
    let resolv_conf = if config.resolv_conf.is_empty() { node.resolv_conf.clone() } else { config.resolv_conf };
    let hosts = hosts.into_iter().chain(pod_hosts).collect();
    SandboxConfig { netns, addresses, hostname, resolv_conf, hosts, ..config }
}

/// The node's hostname and DNS configuration.
#[derive(Clone, Debug, Default)]
pub(in crate::serve) struct NodeDns {
    hostname: String,
    resolv_conf: String,
}

impl NodeDns {
    /// Reads the current settings. Missing ones are empty.
    pub(in crate::serve) fn read() -> Self {
        let text = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        Self { hostname: text("/proc/sys/kernel/hostname").trim().to_owned(), resolv_conf: text("/etc/resolv.conf") }
    }
}

#[cfg(test)]
mod tests {
    use crate::v1::{LinuxSandboxSecurityContext, NamespaceOption, PodSandboxConfig, PodSandboxMetadata};

    use super::*;

    /// Example from crictl's documentation.
    fn example() -> PodSandboxConfig {
        let metadata =
            PodSandboxMetadata { name: "web".into(), uid: "u".into(), namespace: "default".into(), attempt: 1 };
        PodSandboxConfig { metadata: Some(metadata), log_directory: "/tmp".into(), ..PodSandboxConfig::default() }
    }

    fn read(request: PodSandboxConfig) -> Result<PodSandboxRequest, String> {
        pod(SandboxId("id".into()), request, "", Path::new("/logs")).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn a_minimal_pod_gets_a_network_and_dns() {
        let request = read(example()).unwrap();
        assert!(!request.host_network && request.config.share_processes);
        let node = NodeDns { hostname: "node".into(), resolv_conf: "nameserver 192.0.2.1\n".into() };
        let attachment =
            NetworkAttachment { netns: Some("/netns".into()), addresses: vec!["10.0.0.2".parse().unwrap()] };
        let config = with_network(request.config, attachment, &node);
        assert_eq!((config.hostname.as_str(), config.log_dir.as_path()), ("web", Path::new("/logs/id")));
        assert!(config.hosts.ends_with("10.0.0.2\tweb\n") && config.resolv_conf == node.resolv_conf);
        let SandboxOwner::Client(client) = config.owner else { panic!("the owner is not a client") };
        assert_eq!((client.log_dir.as_deref(), client.attempt), (Some(Path::new("/tmp")), 1));
    }

    #[test]
    fn unsupported_pod_settings_are_refused_by_name() {
        let check = |change: &dyn Fn(&mut PodSandboxConfig), expected: &str| {
            let mut request = example();
            change(&mut request);
            let error = read(request).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        };
        check(&|request| request.metadata = None, "config.metadata.name: it is missing");
        check(&|request| request.log_directory = "logs".into(), "log_directory: expected an absolute path");
        let grant = "wasm.bireme.dev/outgoing-hosts.app";
        check(
            &|request| drop(request.annotations.insert(grant.into(), "*".into())),
            &format!("annotations[{grant}]: "),
        );
        let forwarded = v1::PortMapping { container_port: 80, host_port: 80_800, ..v1::PortMapping::default() };
        check(&|request| request.port_mappings.push(forwarded.clone()), "port_mappings.host_port: expected a number");
        let linux =
            |linux: LinuxPodSandboxConfig| move |request: &mut PodSandboxConfig| request.linux = Some(linux.clone());
        let none = LinuxPodSandboxConfig::default;
        check(&linux(LinuxPodSandboxConfig { cgroup_parent: "/kubepods".into(), ..none() }), "cgroup_parent: ");
        let sysctls = |name: &str| LinuxPodSandboxConfig { sysctls: [(name.into(), "1".into())].into(), ..none() };
        check(&linux(sysctls("vm.swappiness")), "sysctls[vm.swappiness]: it belongs to a namespace of the node");
        let options = NamespaceOption { network: NamespaceMode::Node.into(), ..NamespaceOption::default() };
        let context = LinuxSandboxSecurityContext { namespace_options: Some(options), ..Default::default() };
        let host_network = LinuxPodSandboxConfig { security_context: Some(context), ..sysctls("net.core.somaxconn") };
        check(&linux(host_network), "sysctls[net.core.somaxconn]: ");
    }
}
