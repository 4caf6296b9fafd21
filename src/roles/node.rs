//! The node role: runs the container runtime, the pod network and the agent. As root it runs all pods; as another user
//! it runs Wasm containers on the machine's network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::renewal::Credentials;
use agent::{Agent, AgentConfig, NetworkError, PodNetworking, StaticPods};
use anyhow::Context;
use api::ip_range::IpRange;
use network::contract::{ClusterNodes, PodNetwork, PortAddress, Services, SysctlWarning};
use network::policies::{DroppedPackets, PolicyFilter, PolicyRules};
use network::{Network, NetworkConfig};
use nix::sys::signal::Signal;
use registry_client::serve::Registry;
use runtime::config::CodeSharing;
use runtime::local::LocalRuntime;
use runtime_contract::Runtime;
use runtime_contract::privileges::Privileges;
use seam::Seam;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::host_network::HostNetwork;
use super::identity::NodeCredentials;
use super::launch::{NEW_CREDENTIALS, NodeLaunch, Report};
use super::node_config::{cluster_dns, network_config, runtime_config};
use super::remote_runtime::{self, RemoteRuntimeSettings};
use super::{parent_pipe, process_setup};

/// Version of the kubelet: the served level of the Kubernetes API, and the version of Bireme.
const VERSION: &str = concat!("v1.37.0+bireme.", env!("CARGO_PKG_VERSION"));

/// Longest wait of a start for the node's registration. Without an API server, the pods of this machine start anyway.
const REGISTRATION_WAIT: Duration = Duration::from_secs(5);
/// The same beside a server that is ready, so that a late response only means that the machine is busy.
const LOCAL_REGISTRATION_WAIT: Duration = Duration::from_secs(25);
/// Interval at which free memory is returned to the system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(15);

/// Context of the error of a node that was replaced.
const PODS_REMAIN: &str = "this machine cannot be the node (`bireme down` stops any pods that it still runs)";

/// Runs the role until standard input ends.
pub(crate) fn run() -> anyhow::Result<()> {
    let mut launch: NodeLaunch = parent_pipe::read().context("cannot read the launch data")?;
    launch.instance = launch
        .instance
        .with_data_dir(std::env::current_dir()?.parent().context("the node has no data directory")?.to_owned());
    process_setup::raise_open_files()?;
    if let Some(namespace) = &launch.network_namespace {
        // Before other threads start, because each has its own.
        network::local_nodes::enter(namespace).context("cannot enter the network of the node")?;
    }
    let async_runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let outcome = async_runtime.block_on(async {
        // The handler is installed first, because the signal kills a process without one.
        let mut power = signal(SignalKind::from_raw(Signal::SIGPWR as i32)).context("cannot watch for SIGPWR")?;
        let mut renewed = signal(SignalKind::user_defined1()).context("cannot watch for SIGUSR1")?;
        let (running, servers) = match start(&launch).await {
            Ok(started) => started,
            Err(error) => return parent_pipe::write(&Report::<()>::from(Err(error))).map_err(Into::into),
        };
        if let Err(error) = wait_for_registration(&running, &launch).await {
            return parent_pipe::write(&Report::<()>::from(Err(error))).map_err(Into::into);
        }
        parent_pipe::write(&Report::Ready(()))?;

        tokio::spawn(allocator::release_free_memory(RELEASE_INTERVAL));
        tokio::select! {
            taken = running.name_taken() => return Err(taken).context(PODS_REMAIN),
            result = tokio::task::spawn_blocking(parent_pipe::wait_for_end) => result??,
            _ = power.recv() => {
                let containers = async {
                    if let Some(docker) = &servers.docker {
                        docker.stop_containers().await;
                    }
                };
                tokio::join!(running.end_pods(), containers);
            }
            () = Box::pin(follow_rotations(&running, &mut renewed)) => {}
        }
        // The optional servers stop first, so that their clients create nothing while everything is removed.
        drop(servers);
        running.shutdown(!launch.ephemeral).await;
        Ok(())
    });
    // A read of standard input may still be waiting, and may never end.
    async_runtime.shutdown_background();
    outcome
}

/// Waits a limited time for the Node, because whoever reads that the node is ready looks for it in the API.
async fn wait_for_registration(agent: &agent::RunningAgent, launch: &NodeLaunch) -> anyhow::Result<()> {
    let limit = if launch.has_local_server { LOCAL_REGISTRATION_WAIT } else { REGISTRATION_WAIT };
    tokio::select! {
        taken = agent.name_taken() => return Err(taken).context(PODS_REMAIN),
        () = agent.ready() => {}
        () = tokio::time::sleep(limit) => tracing::warn!("the node is not registered yet: no API server is responding"),
    }
    Ok(())
}

/// Asks the parent for new credentials whenever the cluster's CAs are rotated, and gives them to the agent.
async fn follow_rotations(agent: &agent::RunningAgent, renewed: &mut tokio::signal::unix::Signal) {
    loop {
        let result = tokio::select! {
            () = agent.renewal_requested() => parent_pipe::write(&Report::<()>::CredentialsOutdated).map_err(Into::into),
            _ = renewed.recv() => use_new_credentials(agent).await,
        };
        if let Err(error) = result {
            tracing::warn!(error = format!("{error:#}"), "cannot renew the node's credentials for the rotated CAs");
        }
    }
}

async fn use_new_credentials(agent: &agent::RunningAgent) -> anyhow::Result<()> {
    let text = match std::fs::read(NEW_CREDENTIALS) {
        // The previous signal has already found these.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        text => text.with_context(|| format!("cannot read {NEW_CREDENTIALS}"))?,
    };
    std::fs::remove_file(NEW_CREDENTIALS).with_context(|| format!("cannot remove {NEW_CREDENTIALS}"))?;

    let new: NodeCredentials = serde_json::from_slice(&text)?;
    let credentials = Credentials {
        kubeconfig: &new.kubeconfig,
        serving: (&new.serving_certificate, &new.serving_key),
        client_cas: &new.client_authority,
        user_cas: &new.user_authority,
    };
    Ok(agent.renew(credentials).await?)
}

/// Optional servers of a node, which run until they are dropped.
struct Servers {
    _registry: Option<Registry>,
    _cri: Option<cri::serve::Server>,
    docker: Option<docker::Server>,
}

/// Starts the runtime, the agent and the optional servers.
async fn start(launch: &NodeLaunch) -> anyhow::Result<(agent::RunningAgent, Servers)> {
    let containers = async {
        match &launch.runtime {
            Some(settings) => Containers::start_remote(settings, launch).await,
            None => Containers::start_own(launch).await,
        }
    };
    let firewall_warnings = super::firewall::open_for_pods(launch.instance.clone());
    // All three at once, because each waits for another process or the kernel, and the first pod waits for them. None is
    // dropped half-way when another fails.
    let (containers, networking, firewall_warnings) = tokio::join!(containers, networking(launch), firewall_warnings);
    let Containers { runtime, local_runtime, registry, image_dir } = containers?;
    let (networking, network) = networking?;
    let address = *launch.addresses.first().context("the node has no address")?;
    let config = AgentConfig {
        privileges: launch.instance.privileges,
        node_name: launch.name.clone(),
        machine_id: launch.machine_id.clone(),
        addresses: launch.addresses.clone(),
        kubeconfig: launch.identity.kubeconfig.clone(),
        dir: launch.instance.node_dir().join("pods"),
        volume_dir: launch.instance.node_dir().join("volumes"),
        listen: SocketAddr::new(address, agent::KUBELET_PORT),
        serving_cert_pem: launch.identity.serving_certificate.clone(),
        serving_key_pem: launch.identity.serving_key.clone(),
        client_ca_pem: launch.identity.client_authority.clone(),
        user_ca_pem: launch.identity.user_authority.clone(),
        labels: BTreeMap::new(),
        capacity: None,
        cluster_dns: cluster_dns(&launch.instance),
        firewall_warnings,
        image_dir,
        protection: launch.protection.clone(),
        unsafe_sysctls: launch.unsafe_sysctls.clone(),
        ingress: launch.ingress.clone(),
        static_pods: StaticPods { folder: launch.static_pod_path.clone(), url: launch.static_pod_url.clone() },
        version: VERSION.into(),
    };
    let agent = Agent::start(config, Arc::clone(&runtime), Arc::clone(&networking), Seam::real()).await;
    let agent = agent.context("cannot start the node agent")?;
    let cri = match &launch.cri {
        Some(settings) => Some(settings.start(&launch.instance, runtime, networking, agent.client_host_ports()).await?),
        None => None,
    };
    let docker = match (&launch.docker, local_runtime.zip(network)) {
        (Some(settings), Some((runtime, network))) => {
            Some(Box::pin(settings.start(launch, runtime, network)).await.context("docker")?)
        }
        (Some(_), None) => anyhow::bail!("docker: the engine needs root and the node's own runtime"),
        (None, _) => None,
    };
    Ok((agent, Servers { _registry: registry, _cri: cri, docker }))
}

/// Runtime of the node's containers.
struct Containers {
    runtime: Arc<dyn Runtime>,
    /// The same, if it is the node's own.
    local_runtime: Option<Arc<LocalRuntime>>,
    registry: Option<Registry>,
    /// Directory of the images.
    image_dir: PathBuf,
}

impl Containers {
    /// Starts the node's own runtime.
    async fn start_own(launch: &NodeLaunch) -> anyhow::Result<Self> {
        remote_runtime::ensure_no_remote_runtime(&launch.instance)?;
        // Every child of the runtime polls this pipe. Only the parent holds the other end, so the children notice when
        // it is gone.
        let pipe = std::io::stdin().as_fd().try_clone_to_owned().context("cannot share the parent's pipe")?;
        let mut config = runtime_config(&launch.instance, launch.ephemeral.then(|| Arc::new(pipe)))?;
        config.registry = launch.registries.clone();
        config.signatures = launch.image_signatures.clone();
        config.default_ulimits = launch.default_ulimits.clone();
        config.compile_limits = launch.compile_limits;
        config.code_sharing = launch.code_sharing.clone().map(with_credentials).transpose()?;
        let image_dir = config.state.clone();
        let runtime = LocalRuntime::open(config).await?;
        let registry = match &launch.registry {
            Some(settings) => Some(settings.start(&launch.identity, Arc::clone(runtime.repositories())).await?),
            None => None,
        };
        Ok(Self { local_runtime: Some(Arc::clone(&runtime)), runtime, registry, image_dir })
    }

    /// Connects to another runtime, which runs only Linux containers.
    async fn start_remote(settings: &RemoteRuntimeSettings, launch: &NodeLaunch) -> anyhow::Result<Self> {
        let runtime = settings.start(&launch.instance, launch.registries.clone()).await?;
        let image_dir = runtime.image_dir().await?;
        Ok(Self { runtime, local_runtime: None, registry: None, image_dir })
    }
}

/// Opens the network for the agent. With root, it also returns the pod network behind it.
async fn networking(launch: &NodeLaunch) -> anyhow::Result<(Arc<dyn PodNetworking>, Option<Arc<Network>>)> {
    Ok(match launch.instance.privileges {
        Privileges::Root => {
            let config = NetworkConfig { pod_mtu: launch.pod_mtu, ..network_config(&launch.instance) };
            let policies = PolicyFilter::new(config.name.clone());
            let network = Network::open(config).await.context("cannot set up the pod network")?;
            (Arc::new(Networking(Arc::clone(&network), policies)), Some(network))
        }
        Privileges::None => (Arc::new(HostNetwork::new(launch.addresses.clone())), None),
    })
}

/// Compiled code belongs to the node, not to a pod, so the credentials are those of the machine.
fn with_credentials(sharing: CodeSharing) -> anyhow::Result<CodeSharing> {
    Ok(CodeSharing { credentials: super::registry_login::credentials(&sharing.repository)?, ..sharing })
}

/// Adapter from the pod network to the interface of the agent.
#[derive(Debug)]
struct Networking(Arc<Network>, PolicyFilter);

#[async_trait::async_trait]
impl PodNetworking for Networking {
    async fn attach(&self, pod_uid: &str, namespace: Option<OwnedFd>) -> Result<PodNetwork, NetworkError> {
        self.0
            .attach(pod_uid, namespace)
            .await
            .map_err(|cause| network_error(format!("cannot attach pod {pod_uid}"), cause))
    }

    async fn detach(&self, pod_uid: &str) -> Result<(), NetworkError> {
        self.0.detach(pod_uid).await.map_err(|cause| network_error(format!("cannot detach pod {pod_uid}"), cause))
    }

    async fn attached(&self) -> Vec<String> {
        self.0.attached().await
    }

    async fn set_nodes(&self, nodes: &ClusterNodes) -> Result<(), NetworkError> {
        self.1.set_nodes(nodes);
        self.0
            .set_nodes(nodes)
            .await
            .map_err(|cause| network_error("cannot set up the routes to other nodes".into(), cause))
    }

    fn pod_ranges(&self) -> Vec<IpRange> {
        self.0.pod_ranges()
    }

    async fn enforce_sysctls(&self) -> Vec<SysctlWarning> {
        self.0.enforce_sysctls().await
    }

    async fn set_services(&self, services: &Services) -> Result<(), NetworkError> {
        self.0
            .set_services(services)
            .await
            .map_err(|cause| network_error("cannot load the rules of Services".into(), cause))
    }

    fn waiting_ports(&self) -> Option<watch::Receiver<BTreeSet<PortAddress>>> {
        Some(self.0.waiting_ports())
    }

    async fn used_ports(&self) -> Result<BTreeSet<PortAddress>, NetworkError> {
        let result = self.0.used_ports().await;
        result.map_err(|cause| network_error("cannot see which Services are in use".into(), cause))
    }

    fn node_addresses(&self) -> Vec<IpAddr> {
        self.0.node_addresses()
    }

    fn other_node_addresses(&self) -> Vec<IpAddr> {
        self.1.other_nodes()
    }

    async fn set_policies(&self, rules: &PolicyRules) -> Result<(), NetworkError> {
        let result = self.1.set(rules, &self.0.node_addresses()).await;
        result.map_err(|cause| network_error("cannot load the rules of network policies".into(), cause))
    }

    async fn isolate(&self, pods: &[IpAddr]) -> Result<(), NetworkError> {
        let result = self.1.isolate(pods).await;
        result.map_err(|cause| network_error("cannot isolate a pod whose network policies are unknown".into(), cause))
    }

    async fn dropped_packets(&self) -> Result<DroppedPackets, NetworkError> {
        let result = self.1.dropped().await;
        result.map_err(|cause| network_error("cannot count the packets that were dropped".into(), cause))
    }
}

fn network_error(attempt: String, cause: network::NetworkError) -> NetworkError {
    NetworkError { attempt, cause: Box::new(cause) }
}
