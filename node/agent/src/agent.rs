//! Start and shutdown of the agent.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use api::node_owner::NameTaken;
use futures::future::LocalBoxFuture;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use network::pod_networking::PodNetworking;
use node_client::cluster::{ApiServer, Cluster};
use node_client::events::{EventRecorder, NodeWarnings};
use runtime_contract::privileges::Privileges;
use runtime_contract::{KeyedLocks, Runtime, RuntimeError};
use seam::{Seam, Task};
use service_proxy::{ClientHostPorts, HostPortWarnings, NodeDns, PolicyWatch, ServiceWatch};
use tokio::sync::watch;
use volumes::csi::CsiVolumes;
use volumes::kubelet_dir::KubeletDirectory;
use volumes::local_volumes;
use volumes::pod_certificate::PodCertificates;
use volumes::provisioned::VolumeRoot;
use volumes::source_cache::VolumeSourceCache;
use volumes::transfers::{self, Transfers};

use crate::allocation::AllocationManager;
use crate::api_failover::{ClientCredentials, FailoverConnector};
use crate::apparmor_default::AppArmorDefault;
use crate::capacity;
use crate::config::AgentConfig;
use crate::context::{Context, TokenCache};
use crate::devices::Devices;
use crate::endpoint::{Endpoint, EndpointContext, EndpointCredentials, EndpointError, configz};
use crate::eviction::EvictionManager;
use crate::image_gc::ImageCollector;
use crate::images::PullContext;
use crate::metrics::{CertificateLifetimes, PodMetrics};
use crate::name_ownership::NameOwnership;
use crate::node::{NodeDescription, NodeStatusManager};
use crate::node_properties::Capacity;
use crate::node_state::{NodeState, VolumeStatus};
use crate::object_watch::ObjectWatches;
use crate::pods::Pods;
use crate::protection::ShutdownGroup;
use crate::renewal::{Credentials, Renewal};
use crate::spec::NodeFacts;
use crate::static_pods::StaticPodManager;
use crate::steps::runtime_class::HandlerCache;
use crate::usage::{self, LatestUsage};
use crate::{ephemeral_storage, network_encryption, network_sysctls, node_watch, plugin_registry, pod_logs, shutdown};

/// Starts agents.
#[derive(Debug)]
pub struct Agent;

/// A running agent.
#[derive(Debug)]
pub struct RunningAgent {
    endpoint: SocketAddr,
    ready: watch::Receiver<bool>,
    context: Arc<Context>,
    pods: Arc<Pods>,
    groups: Vec<ShutdownGroup>,
    tasks: Vec<Task>,
    credentials: CredentialHandles,
    ownership: NameOwnership,
}

/// The parts of a running agent that use its credentials.
#[derive(Debug)]
struct CredentialHandles {
    renewal: Arc<Renewal>,
    client: ClientCredentials,
    endpoint: Arc<EndpointCredentials>,
}

/// An agent that could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The kubeconfig is invalid.
    #[error("read the agent's kubeconfig: {0}")]
    Kubeconfig(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The directory cannot be created.
    #[error("create the agent's directory {dir}: {cause}")]
    Directory {
        /// Directory.
        dir: PathBuf,
        /// Cause.
        #[source]
        cause: io::Error,
    },
    /// The records of CSI volumes or devices cannot be read.
    #[error("{0}. Restore the file, or reboot the machine and delete it")]
    PluginState(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The capacity cannot be detected.
    #[error("detect the node's capacity: {0}")]
    Capacity(#[source] io::Error),
    /// The endpoint cannot be served.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The endpoint cannot be closed to other machines.
    #[error(transparent)]
    Network(network::pod_networking::NetworkError),
    /// The runtime's pods cannot be listed.
    #[error("list the pods and containers on the node: {0}")]
    Runtime(#[from] RuntimeError),
}

impl Agent {
    /// Adopts running pods, registers the Node, and runs the pods that are bound to it.
    ///
    /// # Errors
    /// If a setting is invalid or the runtime's pods cannot be listed. An unreachable API server is no error: the agent
    /// waits for it, and running pods stay.
    pub fn start(
        config: AgentConfig,
        runtime: Arc<dyn Runtime>,
        network: Arc<dyn PodNetworking>,
        seam: Seam,
    ) -> LocalBoxFuture<'static, Result<RunningAgent, StartError>> {
        Box::pin(start(config, runtime, network, seam))
    }
}

async fn start(
    config: AgentConfig,
    runtime: Arc<dyn Runtime>,
    network: Arc<dyn PodNetworking>,
    seam: Seam,
) -> Result<RunningAgent, StartError> {
    let (failover, client, client_credentials) = connect_api(&config, &seam).await?;
    let capacity = prepare_directory(&config)?;
    let endpoint = Endpoint::bind(&config).await?;
    let address = endpoint.address;
    network.set_endpoint(address).await.map_err(StartError::Network)?;
    let (context, mut tasks) =
        start_context(&config, &capacity, &seam, &client, &runtime, network, failover.configured_address()).await?;
    tasks.push(seam.spawn("members of the control plane", failover.clone().watch_members(context.services.clone())));
    runtime.limit_all_pods(capacity::total_pod_limits(&capacity, &config.protection)).await?;
    tasks.extend(
        transfers::recover(&context.storage).await.into_iter().chain([transfers::start_expiry(&context.storage)]),
    );
    let runtime_events = runtime.events();
    let pods = Arc::new(Pods::new(Arc::clone(&context)).await?);
    let (renewal, ownership) = start_node_watch(&context, &pods, &client, &config, &mut tasks);
    tasks.extend(start_resource_tasks(&context, &pods, &config));
    let usages = Arc::new(LatestUsage::default());
    let usage_task = usage::watch(Arc::clone(&context), Arc::clone(&pods), Arc::clone(&usages));
    tasks.push(seam.spawn("use of resources", usage_task));
    // Reads the folder before the API's pods are watched, so that none of its pods counts as an orphan.
    let sources = config.static_pods.clone();
    let static_pods =
        StaticPodManager::new(sources, Arc::clone(&pods), &config.node_name, context.events.clone()).await;
    tasks.extend(static_pods.start(&seam, Arc::new(ApiServer(client.clone()))));
    let endpoint_context = endpoint_context(&config, &context, &pods, usages, capacity, address, &mut tasks);
    let (serving, endpoint_credentials) =
        endpoint.serve(&seam, client.clone(), config.node_name.clone(), endpoint_context);
    tasks.push(serving);
    tasks.push(seam.spawn("runtime events", Arc::clone(&pods).handle_runtime_events(runtime_events)));
    let sandboxes = runtime.list_pod_sandboxes().await?;
    tasks.extend(context.policies.start(&seam, &client, config.node_name.clone(), sandboxes));
    tasks.push(local_volumes::start(&context.storage, client.clone()));
    tasks.push(seam.spawn("plugins", plugin_registry::run(Arc::clone(&context), Arc::clone(&pods), client.clone())));
    tasks.extend(service_proxy::start_ingress(proxy_context(&context), &client, &config.daemons, &config.ingress));
    tasks.push(seam.spawn("watch pods", watch_own_pods(Arc::clone(&pods), client.clone(), ownership.clone())));
    let groups = config.protection.shutdown.clone();
    let (sender, ready) = watch::channel(false);
    let node = NodeStatusManager {
        description: NodeDescription {
            info: capacity::system_info(&config.version, runtime.version()),
            config,
            capacity,
            port: address.port(),
        },
        client,
        failover,
        runtime,
        seam: seam.clone(),
        ready: sender,
        mirrors: Arc::clone(&context.mirrors),
        context: Arc::clone(&context),
        ownership: ownership.clone(),
    };
    tasks.push(seam.spawn("node", node.run()));
    let credentials = CredentialHandles { renewal, client: client_credentials, endpoint: endpoint_credentials };
    Ok(RunningAgent { endpoint: address, ready, context, pods, groups, tasks, credentials, ownership })
}

/// Collects what the Ingress proxy needs of the node.
fn proxy_context(context: &Context) -> service_proxy::Context {
    service_proxy::Context {
        policies: context.policies.clone(),
        seam: context.seam.clone(),
        node_name: context.facts.name.clone(),
        privileges: context.privileges,
        network: Arc::clone(&context.network),
        services: context.services.clone(),
        events: context.events.clone(),
    }
}

/// Collects the state that the handlers of the endpoint share.
fn endpoint_context(
    config: &AgentConfig,
    context: &Context,
    pods: &Arc<Pods>,
    usages: Arc<LatestUsage>,
    capacity: Capacity,
    address: SocketAddr,
    tasks: &mut Vec<Task>,
) -> EndpointContext {
    EndpointContext {
        access_log: crate::access_log::start(&context.seam, config, tasks),
        pods: Arc::clone(pods),
        usages,
        capacity,
        configuration: Arc::new(configz::document(config, &capacity, address)),
        serves_system_logs: config.protection.serves_system_logs,
        serves_log_queries: config.protection.serves_log_queries,
        probes: Arc::clone(&context.probes),
        seam: context.seam.clone(),
        address: config.addresses.first().copied(),
        docker: config.docker_volumes.clone(),
        daemons: config.daemons.clone(),
        services: context.services.clone(),
        network: Arc::clone(&context.network),
    }
}

/// Creates the agent's directory, and returns the capacity of the node, which includes that of the directory's file system.
fn prepare_directory(config: &AgentConfig) -> Result<Capacity, StartError> {
    let failed = |cause| StartError::Directory { dir: config.dir.clone(), cause };
    std::fs::create_dir_all(config.dir.join("pods")).map_err(failed)?;
    match config.capacity {
        Some(capacity) => Ok(capacity),
        None => capacity::detect(&config.dir, config.protection.pods).map_err(StartError::Capacity),
    }
}

/// Starts the clients that all pods share, and returns them with their tasks.
async fn start_context(
    config: &AgentConfig,
    capacity: &Capacity,
    seam: &Seam,
    client: &Client,
    runtime: &Arc<dyn Runtime>,
    network: Arc<dyn PodNetworking>,
    api: Option<SocketAddr>,
) -> Result<(Arc<Context>, Vec<Task>), StartError> {
    let cluster: Arc<dyn Cluster> = Arc::new(ApiServer(client.clone()));
    // Without root there are no rules for Services.
    let services = ServiceWatch::default().with_direct_api(api.filter(|_| config.privileges == Privileges::None));
    let resolv_conf = &config.protection.resolv_conf;
    let saved = config.dir.join("names");
    let dns = config.cluster_dns.clone().map(|cluster| NodeDns::new(cluster, resolv_conf.clone(), saved));
    let services = services.with_dns(dns.clone()).with_endpoints_file(service_endpoints(config));
    let (events, events_task) = EventRecorder::start(seam, Arc::clone(&cluster), config.node_name.clone());
    let mut tasks = services.start(seam, client, Arc::clone(&network), config.node_name.clone(), api, &events);
    tasks.push(events_task);
    if config.privileges.has_namespaces() {
        let warnings = NodeWarnings::new(events.clone(), config.node_name.clone());
        let sysctls = network_sysctls::enforce(seam.clone(), Arc::clone(&network), warnings);
        tasks.push(seam.spawn("network sysctls", sysctls));
    }
    tasks.extend(
        dns.iter().flat_map(|dns| dns.start(seam, client, config.daemons.clone(), events.clone(), services.clone())),
    );
    let facts = node_facts(config, capacity);
    let images = runtime.list_images().await?;
    let is_supported = config.privileges == Privileges::Root && runtime.supports_default_apparmor();
    let (apparmor_default, apparmor_task) =
        AppArmorDefault::start(seam, client, is_supported, config.protection.app_armor_default);
    tasks.extend(apparmor_task);
    let (storage, devices, node_state) = open_storage(config, seam, runtime, &cluster, &events)?;
    let context = Context {
        apparmor_default,
        filter_key: node_client::filter_key::LastFilterKey::default(),
        handlers: HandlerCache::default(),
        allocations: AllocationManager::new(config.dir.join("pods"), &facts.allocatable),
        facts,
        dir: config.dir.clone(),
        log_dir: (config.privileges == Privileges::Root).then(|| pod_logs::LOG_DIR.into()),
        privileges: config.privileges,
        is_alone: config.is_alone,
        seam: seam.clone(),
        runtime: Arc::clone(runtime),
        policies: PolicyWatch::new(Arc::clone(&network), seam.metrics()).with_api(api, &config.addresses, &services),
        network,
        cluster,
        pulls: PullContext::open(config.protection.images.clone(), config.dir.join("images.json"), &images),
        services,
        events,
        tokens: TokenCache::default(),
        certificates: PodCertificates::default(),
        metrics: PodMetrics::new(seam),
        probes: Arc::default(),
        volume_sources: VolumeSourceCache::default(),
        released_claims: watch::Sender::default(),
        object_watches: ObjectWatches::new(client.clone()),
        mirrors: Arc::default(),
        node_state,
        storage: Arc::new(storage),
        devices,
    };
    Ok((Arc::new(context), tasks))
}

/// Opens the node's storage and devices, and returns them with the node's first state, which lists those in use.
fn open_storage(
    config: &AgentConfig,
    seam: &Seam,
    runtime: &Arc<dyn Runtime>,
    cluster: &Arc<dyn Cluster>,
    events: &EventRecorder,
) -> Result<(volumes::Context, Devices, watch::Sender<NodeState>), StartError> {
    let (kubelet_dir, csi, devices) = open_plugin_state(config)?;
    let node_state = NodeState { volumes_in_use: csi.in_use(), devices: devices.counts(), ..NodeState::default() };
    let node_state = watch::Sender::new(node_state);
    let storage = volumes::Context {
        seam: seam.clone(),
        runtime: Arc::clone(runtime),
        cluster: Arc::clone(cluster),
        events: events.clone(),
        node_name: config.node_name.clone(),
        node_status: Box::new(VolumeStatus(node_state.clone())),
        privileges: config.privileges,
        dir: config.dir.clone(),
        volume_root: VolumeRoot(config.volume_dir.clone()),
        kubelet_dir,
        csi,
        nfs_mounts: KeyedLocks::default(),
        transfers: Transfers::new(config.docker_volumes.clone()),
    };
    Ok((storage, devices, node_state))
}

/// Reads what the node has promised to storage drivers and device plugins. If there may be any, they can register at once.
fn open_plugin_state(config: &AgentConfig) -> Result<(KubeletDirectory, CsiVolumes, Devices), StartError> {
    let configured = config.protection.kubelet_directory.clone();
    let directory = KubeletDirectory::new(configured.clone().unwrap_or_else(|| config.dir.join("kubelet")));
    if configured.is_some() || directory.exists() {
        directory.set_up().map_err(|cause| StartError::Directory { dir: directory.join(""), cause })?;
    }

    let csi = CsiVolumes::open(&config.dir.join("csi")).map_err(|cause| StartError::PluginState(cause.into()))?;
    let devices =
        Devices::open(config.dir.join("devices.json")).map_err(|cause| StartError::PluginState(cause.into()))?;
    Ok((directory, csi, devices))
}

/// Starts the watch of Nodes, and the tasks for encryption and for requests for new credentials.
fn start_node_watch(
    context: &Arc<Context>,
    pods: &Arc<Pods>,
    client: &Client,
    config: &AgentConfig,
    tasks: &mut Vec<Task>,
) -> (Arc<Renewal>, NameOwnership) {
    let (seam, renewal) = (&context.seam, Arc::new(Renewal::new(&config.user_ca_pem)));
    let ownership = NameOwnership::new(config.node_name.clone(), config.machine_id.clone());
    let (sender, own_endpoint) = watch::channel(None);
    let encryption =
        network_encryption::follow(Arc::clone(context), client.clone(), config.requires_encryption, sender);
    tasks.push(seam.spawn("network encryption", encryption));

    let nodes = node_watch::watch(
        Arc::clone(context),
        Arc::clone(pods),
        client.clone(),
        Arc::clone(&renewal),
        ownership.clone(),
        own_endpoint,
    );
    tasks.push(seam.spawn("watch nodes", nodes));
    tasks.push(seam.spawn("renewal", Arc::clone(&renewal).run(Arc::clone(context), Arc::clone(pods), client.clone())));
    (renewal, ownership)
}

/// Watches the node's pods, once it is known that no other machine runs them.
async fn watch_own_pods(pods: Arc<Pods>, client: Client, ownership: NameOwnership) {
    ownership.confirmed().await;
    pods.watch_api(client).await;
}

/// Starts the tasks that keep the node's resources within their limits.
fn start_resource_tasks(context: &Arc<Context>, pods: &Arc<Pods>, config: &AgentConfig) -> [Task; 3] {
    let seam = &context.seam;
    let protection = config.protection.clone();
    let image_dir = &config.image_dir;
    let eviction = EvictionManager::new(Arc::clone(context), Arc::clone(pods), protection, image_dir.clone());
    let images = ImageCollector::new(Arc::clone(context), Arc::clone(pods), image_dir.clone());
    let storage = ephemeral_storage::enforce_limits(Arc::clone(context), Arc::clone(pods));
    [
        seam.spawn("ephemeral storage", storage),
        seam.spawn("pressure", eviction.watch()),
        seam.spawn("unused images", images.watch()),
    ]
}

/// File with the endpoints of Services, on a node without root. Its name has the version of the format, because the workers
/// that read it can be of the previous release.
fn service_endpoints(config: &AgentConfig) -> Option<PathBuf> {
    (config.privileges == Privileges::None).then(|| config.dir.join("service-endpoints.v1.json"))
}

/// Facts about the node for pod specifications.
fn node_facts(config: &AgentConfig, capacity: &Capacity) -> NodeFacts {
    NodeFacts {
        name: config.node_name.clone(),
        addresses: config.addresses.clone(),
        allocatable: capacity::allocatable(capacity, &config.protection),
        pod_pids: config.protection.pod_pids,
        logs: config.protection.logs,
        cluster_dns: config.cluster_dns.clone(),
        resolv_conf: std::fs::read_to_string(&config.protection.resolv_conf).unwrap_or_default(),
        app_armor: capacity::app_armor(),
        unsafe_sysctls: config.unsafe_sysctls.clone(),
        service_endpoints: service_endpoints(config),
    }
}

/// Connections to the API, and a client that uses them.
async fn connect_api(
    config: &AgentConfig,
    seam: &Seam,
) -> Result<(FailoverConnector, Client, ClientCredentials), StartError> {
    let server = parse_kubeconfig(&config.kubeconfig).await?;
    let failover = FailoverConnector::open(&server.cluster_url, &config.dir, seam.clone());
    let (client, credentials) = failover.client(&server).map_err(kubeconfig_error)?;
    CertificateLifetimes::register(seam, config);
    Ok((failover, client, credentials))
}

async fn parse_kubeconfig(text: &str) -> Result<Config, StartError> {
    let parsed = Kubeconfig::from_yaml(text).map_err(kubeconfig_error)?;
    Config::from_custom_kubeconfig(parsed, &KubeConfigOptions::default()).await.map_err(kubeconfig_error)
}

fn kubeconfig_error(cause: impl std::error::Error + Send + Sync + 'static) -> StartError {
    StartError::Kubeconfig(Box::new(cause))
}

impl RunningAgent {
    /// Address of the node endpoint.
    #[must_use]
    pub fn endpoint(&self) -> SocketAddr {
        self.endpoint
    }

    /// Returns a recorder for warnings about the node.
    #[must_use]
    pub fn warnings(&self) -> NodeWarnings {
        NodeWarnings::new(self.context.events.clone(), self.context.facts.name.clone())
    }

    /// Returns a recorder for warnings about the host ports of pods.
    #[must_use]
    pub fn host_port_warnings(&self) -> HostPortWarnings {
        HostPortWarnings::new(self.context.services.clone(), self.context.events.clone())
    }

    /// The host ports of pods that CRI clients create.
    #[must_use]
    pub fn client_host_ports(&self) -> ClientHostPorts {
        ClientHostPorts::new(self.context.services.clone(), self.context.events.clone())
    }

    /// Waits until the Node is registered and reported ready, and the agent knows its pods.
    pub async fn ready(&self) {
        let mut ready = self.ready.clone();
        // The sender lives as long as its task; a stopped task will never report.
        drop(ready.wait_for(|ready| *ready).await);
        self.pods.wait_until_listed().await;
    }

    /// Waits until the node's name belongs to another machine. The agent must then be shut down.
    pub async fn name_taken(&self) -> NameTaken {
        self.ownership.lost().await
    }

    /// Waits until the cluster asks for credentials from other CAs. It keeps asking until [`RunningAgent::renew`] provides them.
    pub async fn renewal_requested(&self) {
        self.credentials.renewal.outdated.notified().await;
    }

    /// Switches to new credentials if they have other CAs than the current ones.
    ///
    /// # Errors
    /// If they are invalid.
    pub fn renew<'a>(&'a self, credentials: Credentials<'a>) -> LocalBoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let CredentialHandles { renewal, client, endpoint } = &self.credentials;
            if renewal.has(credentials.user_cas) {
                return Ok(());
            }

            client.replace(&parse_kubeconfig(credentials.kubeconfig).await?).map_err(kubeconfig_error)?;
            endpoint.replace(credentials, self.context.seam.now())?;
            renewal.set_own(credentials.user_cas);
            Ok(())
        })
    }

    /// Terminates all pods before the machine shuts down: by priority, each group with its configured time. The node
    /// reports that it is not ready, and rejects new pods. [`RunningAgent::shutdown`] must still be called afterwards.
    pub fn end_pods(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(shutdown::end_all_pods(&self.context, &self.pods, &self.groups))
    }

    /// Stops the agent. Pods keep running if `leave_pods` is set; otherwise they are removed first.
    pub async fn shutdown(self, leave_pods: bool) {
        self.tasks.iter().for_each(Task::abort);
        self.context.storage.transfers.freezer.close(&self.context.storage).await;
        if leave_pods { self.pods.stop() } else { self.pods.remove_all().await }
    }
}
