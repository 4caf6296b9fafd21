//! Serves the Docker Engine API of a node.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use api::ip_range::IpRange;
use api::quantity::Quantity;
use docker::orchestrator::Orchestrator;
use docker::{AddressPool, Engine, EngineConfig, Listeners, PortForwarder};
use network::Network;
use runtime::local::LocalRuntime;
use runtime_contract::privileges::Privileges;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use swarm::{Swarm, SwarmConfig};
use tokio::net::{TcpListener, UnixListener};

use super::instance::Instance;
use super::launch::NodeLaunch;
use super::node_config::{CLUSTER_DOMAIN, cluster_dns};

/// Mode of a socket that a group may use.
const GROUP_MODE: u32 = 0o660;
/// Default size of the build cache, in bytes.
const BUILD_CACHE_SIZE_DEFAULT: u64 = 10 << 30;
/// Default prefix length of the subnet of a network. It has about as many addresses as a bridge can have ports.
const SUBNET_SIZE_DEFAULT: u8 = 22;
/// The private range that Docker's own default pools leave out.
const FALLBACK_POOL: (Ipv4Addr, u8) = (Ipv4Addr::new(172, 16, 0, 0), 16);

/// Section `docker` of the configuration file. Without it and without `--docker`, the API is not served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct DockerSettings {
    /// Path of the socket; in the run directory if absent.
    pub(crate) socket: Option<PathBuf>,
    /// Group whose members may use the socket, and thereby act as root.
    group: Option<String>,
    tcp: Option<TcpSettings>,
    /// Size to which the build cache is reduced after each build, such as `10Gi`.
    build_cache_size: Option<String>,
    /// Ranges from which networks get their subnets.
    #[serde(default)]
    address_pools: Vec<PoolSettings>,
}

/// An entry of `addressPools`, as in `default-address-pools` of Docker's daemon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PoolSettings {
    base: String,
    /// Prefix length of each subnet.
    size: u8,
}

impl PoolSettings {
    fn parse(&self) -> anyhow::Result<AddressPool> {
        let Self { base: text, size } = self;
        let base = IpRange::parse(text)
            .with_context(|| format!("addressPools: {text:?} is not a CIDR such as 10.20.0.0/16"))?;
        let (min, max) = (base.prefix_length, base.address_bits() - 2);
        anyhow::ensure!((min..=max).contains(size), "addressPools: the size of {text} must be from {min} to {max}");
        Ok(AddressPool { base, size: *size })
    }
}

/// The API on TCP, which always requires a client certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct TcpSettings {
    listen: SocketAddr,
    certificate: PathBuf,
    key: PathBuf,
    #[serde(rename = "clientCA")]
    client_ca: PathBuf,
}

impl DockerSettings {
    /// The address of the API on TCP, if it has one.
    pub(crate) fn tcp_address(&self) -> Option<SocketAddr> {
        self.tcp.as_ref().map(|tcp| tcp.listen)
    }

    /// Validates the settings before anything starts, and makes paths absolute for a process with another working
    /// directory.
    pub(crate) fn resolve(mut self, privileges: Privileges) -> anyhow::Result<Self> {
        anyhow::ensure!(
            privileges.has_namespaces(),
            "Docker clients start containers as root: run Bireme as root, or with --rootless"
        );
        // In the node's user namespace, the group's ID stands for one of the user's subordinate IDs.
        anyhow::ensure!(
            self.group.is_none() || privileges == Privileges::Root,
            "group: a rootless node cannot share its socket: remove the key, and use tcp for other users"
        );

        let files = self.tcp.iter_mut().flat_map(|tcp| [&mut tcp.certificate, &mut tcp.key, &mut tcp.client_ca]);
        for path in files.chain(&mut self.socket) {
            *path = std::path::absolute(&*path)?;
        }
        let is_unreachable = self.group_id()?.is_some() && self.socket.is_none();
        anyhow::ensure!(!is_unreachable, "group: also set socket, because only root can enter the default directory");
        self.tcp.as_ref().map(TcpSettings::tls).transpose().context("tcp")?;
        self.build_cache_size()?;
        self.address_pools.iter().try_for_each(|pool| pool.parse().map(drop))?;
        Ok(self)
    }

    /// Returns the value of `DOCKER_HOST` for this machine.
    pub(crate) fn host(&self, instance: &Instance) -> String {
        format!("unix://{}", self.socket_path(instance).display())
    }

    fn socket_path(&self, instance: &Instance) -> PathBuf {
        self.socket.clone().unwrap_or_else(|| default_socket(instance))
    }

    fn build_cache_size(&self) -> anyhow::Result<u64> {
        let Some(text) = &self.build_cache_size else { return Ok(BUILD_CACHE_SIZE_DEFAULT) };
        let bytes = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.bytes()).ok());
        bytes.with_context(|| format!("buildCacheSize: {text:?} is not a valid size: use a value such as 10Gi"))
    }

    /// Returns the configured pools. By default, each cluster of a machine has its own: the rest of the /16 that begins with the
    /// range of its local nodes.
    fn address_pools(&self, instance: &Instance) -> anyhow::Result<Vec<AddressPool>> {
        if !self.address_pools.is_empty() {
            return self.address_pools.iter().map(PoolSettings::parse).collect();
        }

        let first = instance.node_range().0.to_bits();
        let own =
            (17..=SUBNET_SIZE_DEFAULT).rev().map(|length| (Ipv4Addr::from_bits(first | 1 << (32 - length)), length));
        let pool = |(address, prefix_length): (Ipv4Addr, u8)| AddressPool {
            base: IpRange { address: address.into(), prefix_length },
            size: SUBNET_SIZE_DEFAULT,
        };
        Ok(own.chain([FALLBACK_POOL]).map(pool).collect())
    }

    fn group_id(&self) -> anyhow::Result<Option<u32>> {
        let Some(name) = &self.group else { return Ok(None) };
        let group = nix::unistd::Group::from_name(name).context("group: cannot read the groups of this machine")?;
        let id = group.map(|group| group.gid.as_raw()).or_else(|| name.parse().ok());
        Ok(Some(id.with_context(|| format!("group: this machine has no group {name:?}"))?))
    }

    fn open_socket(&self, path: &Path) -> anyhow::Result<UnixListener> {
        let listener = cri::serve::open_socket(path)?;
        if let Some(group) = self.group_id()? {
            let shared = std::os::unix::fs::chown(path, None, Some(group))
                .and_then(|()| std::fs::set_permissions(path, std::fs::Permissions::from_mode(GROUP_MODE)));
            shared.with_context(|| format!("group: cannot give {} to the group", path.display()))?;
        }
        Ok(listener)
    }

    /// Starts the engine of a node. The agent must have listed its own pods before; it ignores the sandboxes that are
    /// created from now on.
    pub(crate) async fn start(
        &self,
        launch: &NodeLaunch,
        runtime: Arc<LocalRuntime>,
        network: Arc<Network>,
        rootless: Option<Arc<dyn PortForwarder>>,
    ) -> anyhow::Result<docker::Server> {
        let NodeLaunch { name, instance, .. } = launch;
        let socket = self.socket_path(instance);
        let mut listeners = Listeners { unix: self.open_socket(&socket)?, tls: None };
        let link = default_socket(instance);
        if socket != link {
            std::fs::remove_file(&link).unwrap_or_default();
            std::os::unix::fs::symlink(&socket, &link).with_context(|| format!("cannot create {}", link.display()))?;
        }
        if let Some(tcp) = &self.tcp {
            let listener = TcpListener::bind(tcp.listen).await;
            listeners.tls =
                Some((listener.with_context(|| format!("tcp: cannot listen on {}", tcp.listen))?, tcp.tls()?));
        }

        tracing::info!(socket = %socket.display(), "serving the Docker Engine API");
        let config = EngineConfig {
            name: name.to_owned(),
            id: instance.id.clone(),
            data: instance.docker_dir(),
            run: instance.run_dir().join("docker"),
            mounts: mounts_dir(instance),
            address_pools: self.address_pools(instance)?,
            orchestrator: orchestrator(launch, &socket),
            socket,
            pod_ranges: instance.ranges().pods.into_iter().map(Into::into).collect(),
            service_ranges: instance.ranges().services.into_iter().map(Into::into).collect(),
            dns_servers: cluster_dns(instance).map(|dns| dns.servers).unwrap_or_default(),
            daemons: super::daemon::of_node(instance, launch.ephemeral),
            build_cache_size: self.build_cache_size()?,
            wasm_config: agent::wasm_config_from_labels,
            rootless,
        };
        Ok(Engine::open(config, runtime, network).await?.serve(listeners))
    }
}

/// Returns the socket of an instance's engine, or a link to it, which `bireme build` finds without the configuration.
pub(crate) fn default_socket(instance: &Instance) -> PathBuf {
    instance.run_dir().join("docker.sock")
}

/// Returns the directory in which an instance's engine mounts volumes.
pub(crate) fn mounts_dir(instance: &Instance) -> PathBuf {
    instance.run_dir().join("docker-mounts")
}

/// Returns the cluster behind swarm mode. Only a control-plane node has it: root there is the cluster's administrator
/// anyway, whereas a worker node may not create workloads.
fn orchestrator(launch: &NodeLaunch, socket: &Path) -> Option<Arc<dyn Orchestrator>> {
    launch.has_local_server.then(|| {
        Arc::new(Swarm::new(SwarmConfig {
            node_name: launch.name.clone(),
            kubeconfig: launch.instance.swarm_kubeconfig(),
            marker: launch.instance.docker_dir().join("swarm-mode"),
            socket: socket.to_owned(),
            dns_servers: cluster_dns(&launch.instance).map(|dns| dns.servers).unwrap_or_default(),
            domain: CLUSTER_DOMAIN.to_owned(),
            safe_sysctls: &agent::SAFE_SYSCTLS,
        })) as _
    })
}

impl TcpSettings {
    fn tls(&self) -> anyhow::Result<Arc<ServerConfig>> {
        let certificates = |key: &str, path: &Path| {
            let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
            let all = all.with_context(|| format!("{key}: cannot read {}", path.display()))?;
            anyhow::ensure!(!all.is_empty(), "{key}: {} has no certificate in PEM", path.display());
            Ok(all)
        };

        let mut roots = RootCertStore::empty();
        certificates("clientCA", &self.client_ca)?.into_iter().try_for_each(|ca| roots.add(ca)).context("clientCA")?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto::provider().into())
            .build()
            .context("clientCA")?;

        let key = PrivateKeyDer::from_pem_file(&self.key)
            .with_context(|| format!("key: cannot read {}", self.key.display()))?;
        let tls = ServerConfig::builder_with_provider(crypto::provider().into())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier);
        Ok(Arc::new(
            tls.with_single_cert(certificates("certificate", &self.certificate)?, key)
                .context("certificate and key")?,
        ))
    }
}
