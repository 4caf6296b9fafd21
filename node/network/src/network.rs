//! The network of one node.

mod containers;
mod host;
mod perimeter;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::ip_range::IpRange;
use futures::future::BoxFuture;
use rtnetlink::Handle;
use std_ext::CollectBTree;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::timeout;

use super::allocation::{Allocation, Allocations};
use super::announce::Announcements;
use super::config::NetworkConfig;
use super::contract::{ClusterNodes, PodNetwork, PortAddress, ServicePort, Services, SysctlWarning};
use super::encryption::Encryption;
use super::error::NetworkError;
use super::family::Family;
use super::firewall::{Exposure, PortUser};
use super::held::HeldConnections;
use super::monitor::RulesetMonitor;
use super::node_routes::Topology;
use super::peers::{Peers, PodPath};
use super::perimeter::{OtherNodes, Perimeter};
use super::port_use::PortUse;
use super::relay::Relays;
use super::rules::FixedRules;
use super::service_tables::ServiceTables;
use super::{cleanup, links, netns, node_routes, paths, service_routes, sysctls, unused_addresses};

/// Longest pod UID: a UUID has 36 characters, the hash of a static pod 32.
const UID_MAX: usize = 64;
/// Time that a pod waits for the range of a new node. The cluster assigns it within milliseconds.
const RANGE_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of pods and containers whose links are changed at one time. The kernel drops replies that exceed the
/// buffer of a netlink socket, and their requests would wait forever.
const LINK_CHANGES_MAX: usize = 16;

/// Services of the agent, and what the kernel has of them.
#[derive(Debug)]
struct ServiceRules {
    /// Until the agent has sent them, the rules of an earlier run stay.
    services: Option<Services>,
    /// Pod ranges of other nodes.
    remote_ranges: Vec<IpRange>,
    /// Listeners for endpoints that packets of pods cannot reach.
    relays: Relays,
    tables: ServiceTables,
    announcements: Announcements,
    /// Opened for the first Service whose pods start on demand.
    held: OnceCell<Option<HeldConnections>>,
    /// Ranges with a route.
    routed: Option<Vec<IpRange>>,
}

/// The network of one node. All methods may be called concurrently, except that attaching and detaching the same pod
/// must not overlap.
#[derive(Debug)]
pub struct Network {
    /// Configuration, with the current ranges of the node.
    config: watch::Sender<Arc<NetworkConfig>>,
    handle: Handle,
    /// Held for the netlink requests of a pod or container. It is never closed, so `acquire` always returns a permit.
    pub(crate) link_permits: Semaphore,
    /// Locked while the allocation file is written, but not while the kernel works: creating a link takes 2 ms, and
    /// removing one 17 ms.
    allocations: Arc<Mutex<Allocations>>,
    services: Mutex<ServiceRules>,
    /// Ports for which connections wait.
    waiting: Arc<watch::Sender<BTreeSet<PortAddress>>>,
    port_use: Mutex<PortUse>,
    encryption: Mutex<Encryption>,
    /// Locked last.
    perimeter: Mutex<Perimeter>,
    /// The configured MTU of pods, which encryption lowers.
    plain_mtu: Option<u32>,
    monitor: RulesetMonitor,
    exposure: watch::Sender<Exposure>,
    peers: watch::Sender<Peers>,
}

impl Network {
    /// Prepares the node: creates its directories and, if its ranges are known, switches forwarding on, adds its own
    /// address and loads the rules. Pods of an earlier run stay attached, and its Services are still served.
    ///
    /// # Errors
    /// When the configuration is invalid, the allocation file cannot be read, or the kernel refuses (not root, no
    /// nftables).
    pub fn open(config: NetworkConfig) -> BoxFuture<'static, Result<Arc<Self>, NetworkError>> {
        Box::pin(async move {
            config.validate()?;
            let netns_dir = config.netns_dir();
            fs::create_dir_all(&netns_dir).map_err(NetworkError::io(format!("create {}", netns_dir.display())))?;
            let allocations = Allocations::load(&config.allocation_file())?;
            let known_ranges = if config.pod_cidrs.is_empty() { &allocations.ranges } else { &config.pod_cidrs };
            let own_ranges = known_ranges.clone();
            let handle = links::connect()?;
            let (encryption, plain_mtu) = (Mutex::new(Encryption::open(&config.name)?), config.pod_mtu);
            let perimeter = Mutex::new(Perimeter::open(&config, &allocations.ranges).await?);
            let monitor = RulesetMonitor::start(config.name.clone())?;
            let config = watch::Sender::new(Arc::new(NetworkConfig { pod_cidrs: Vec::new(), ..config }));
            let allocations = Arc::new(Mutex::new(allocations));
            let services = Mutex::new(ServiceRules {
                services: None,
                remote_ranges: Vec::new(),
                relays: Relays::default(),
                tables: ServiceTables::open()?,
                announcements: Announcements::default(),
                held: OnceCell::new(),
                routed: None,
            });
            let (waiting, port_use, exposure, peers) = Default::default();
            let network = Self {
                config,
                handle,
                link_permits: Semaphore::new(LINK_CHANGES_MAX),
                allocations,
                services,
                waiting,
                port_use,
                encryption,
                perimeter,
                plain_mtu,
                monitor,
                exposure,
                peers,
            };
            // The routes of an earlier run stay until the other nodes are known.
            network
                .set_ranges(
                    &mut *network.services.lock().await,
                    &ClusterNodes { own_ranges, ..ClusterNodes::default() },
                )
                .await?;
            Ok(Arc::new(network))
        })
    }

    pub(crate) fn config(&self) -> Arc<NetworkConfig> {
        Arc::clone(&self.config.borrow())
    }

    /// Returns the node's own address in each range of its pods; none until the cluster has assigned a range.
    #[must_use]
    pub fn node_addresses(&self) -> Vec<IpAddr> {
        self.config().node_addresses()
    }

    /// Returns the ranges of this node's pods; none until the cluster has assigned them.
    #[must_use]
    pub fn pod_ranges(&self) -> Vec<IpRange> {
        self.config().pod_cidrs.clone()
    }

    /// Sets the pod ranges of this node, and the routes to those of the others. When the ranges of this node change,
    /// its pods keep their addresses.
    ///
    /// # Errors
    /// When the kernel refuses. The other changes are made, and another call tries the rest again.
    pub fn set_nodes<'a>(&'a self, nodes: &'a ClusterNodes) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let mut rules = self.services.lock().await;
            let topology = Topology::read(&self.handle, &nodes.remote_nodes).await;
            let on_link = (!nodes.remote_nodes.is_empty()).then(|| topology.on_link.clone());
            let sources = topology.sources.iter().copied().collect();
            self.peers.send_modify(|peers| (peers.on_link, peers.sources) = (on_link, sources));
            let others = OtherNodes::of(&nodes.remote_nodes);
            self.perimeter.lock().await.prepare(|perimeter| perimeter.nodes = Some(others));
            self.set_ranges(&mut rules, nodes).await?;
            let config = self.config();
            if config.pod_cidrs.is_empty() {
                return Ok(());
            }

            self.perimeter.lock().await.update(|_| {}).await?;

            let mut encryption = self.encryption.lock().await;
            let is_cut_off = encryption.is_required() && encryption.link().is_none();
            let mut routes = paths::plan(nodes, &topology.on_link, encryption.is_required());
            routes.retain(|route| !is_cut_off && (encryption.is_required() || !topology.is_local(route)));
            // Before the kernel can refuse anything, so that a route that is missing for that reason is probed too.
            self.expose_to_nodes(&routes, nodes);
            self.peers.send_modify(|peers| {
                let has_family = |range: IpRange| {
                    config.pod_cidrs.iter().any(|own| own.address.is_ipv4() == range.address.is_ipv4())
                };
                peers.paths = routes.iter().filter(|route| has_family(route.range)).map(PodPath::of).collect();
                peers.key_conflicts = encryption.key_conflicts(&nodes.remote_nodes);
            });

            encryption.set_nodes(&config.pod_cidrs, &nodes.remote_nodes).await?;
            node_routes::set(&self.handle, &config, &routes, &topology, encryption.link()).await
        })
    }

    /// The other nodes, as of the last call of [`Network::set_nodes`].
    #[must_use]
    pub fn peers(&self) -> watch::Receiver<Peers> {
        self.peers.subscribe()
    }

    /// Brings the node's addresses and rules up to date with the ranges of all nodes.
    async fn set_ranges(&self, rules: &mut ServiceRules, nodes: &ClusterNodes) -> Result<(), NetworkError> {
        if !nodes.own_ranges.is_empty() && self.config().pod_cidrs != nodes.own_ranges {
            self.set_own_ranges(&nodes.own_ranges).await?;
            rules.routed = None;
        }
        let config = self.config();
        if config.pod_cidrs.is_empty() {
            return Ok(());
        }

        rules.remote_ranges = nodes.remote_nodes.iter().flat_map(|node| node.ranges.clone()).collect();
        // The rules of an earlier run stay until this one has the Services.
        if rules.services.is_some()
            || rules.tables.is_loaded()
            || !rules.tables.exist_earlier(&FixedRules::new(&config))?
        {
            self.load(rules).await
        } else {
            service_routes::extend(&self.handle, &config.node_addresses(), &config.service_cidrs).await
        }
    }

    /// Changes the ranges of this node's pods.
    async fn set_own_ranges(&self, ranges: &[IpRange]) -> Result<(), NetworkError> {
        let old_config = self.config();
        let config = NetworkConfig { pod_cidrs: ranges.to_vec(), ..NetworkConfig::clone(&old_config) };
        config.validate()?;
        let old_addresses = old_config.node_addresses();
        let new_addresses = config.node_addresses();
        self.perimeter.lock().await.prepare(|perimeter| perimeter.own_ranges = ranges.to_vec());
        for address in &new_addresses {
            self.start_forwarding(Family::of(*address)).await?;
        }
        links::add_node_addresses(&self.handle, &new_addresses).await?;
        unused_addresses::refuse(&self.handle, &config.pod_cidrs).await?;
        let mut allocations = self.allocations.lock().await;
        if !old_addresses.is_empty() {
            node_routes::remove(&self.handle, &old_config).await?;
            service_routes::set(&self.handle, &old_addresses, &[]).await?;
            for allocation in allocations.all() {
                links::configure_node(&self.handle, allocation, &new_addresses).await?;
            }
            links::remove_node_addresses(&self.handle, &old_addresses).await?;
            unused_addresses::accept(&self.handle, &old_config.pod_cidrs).await?;
        }
        if allocations.ranges != ranges {
            allocations.ranges = ranges.to_vec();
            allocations.save(&config.allocation_file())?;
        }
        self.config.send_modify(|current| Arc::make_mut(current).pod_cidrs = config.pod_cidrs);
        Ok(())
    }

    /// Restores the kernel settings that the network needs, which other programs may have changed. Returns the problems
    /// that the operator should know of.
    pub async fn enforce_sysctls(&self) -> Vec<SysctlWarning> {
        // Copied, so that starting pods do not wait for the check.
        let interfaces: Vec<String> = {
            let allocations = self.allocations.lock().await;
            let bridges = allocations.container_segments.iter().map(|segment| segment.interface.as_str());
            allocations.interfaces().chain(bridges).map(str::to_owned).collect()
        };
        sysctls::restore_route_localnet(&interfaces);

        let mut warnings = self.restore_forwarding().await;
        warnings.extend(sysctls::raise_conntrack());
        warnings
    }

    /// Waits until the node has ranges, and returns the configuration.
    async fn wait_for_ranges(&self) -> Result<Arc<NetworkConfig>, NetworkError> {
        let mut config = self.config.subscribe();
        let result = timeout(RANGE_WAIT, config.wait_for(|config| !config.pod_cidrs.is_empty())).await;
        // The sender lives as long as `self`.
        result.ok().and_then(Result::ok).map(|config| Arc::clone(&config)).ok_or(NetworkError::NoRange)
    }

    /// Gives a pod a network namespace with an interface and addresses. If the pod has them already, also after a
    /// restart of this process, they are returned. If `namespace` is given, the pod is always connected to that one.
    ///
    /// # Errors
    /// When no address is free or the kernel refuses. The pod then has no interface and no addresses.
    pub fn attach<'a>(
        &'a self,
        pod_uid: &'a str,
        namespace: Option<OwnedFd>,
    ) -> BoxFuture<'a, Result<PodNetwork, NetworkError>> {
        Box::pin(async move {
            let netns = self.netns_path(pod_uid)?;
            let config = self.wait_for_ranges().await?;
            let allocation = self.allocate(&config, pod_uid).await?;
            let pod_network = PodNetwork { netns: Some(netns.clone()), addresses: allocation.addresses.clone() };
            let _permit = self.link_permits.acquire().await;
            let link = links::index(&self.handle, &allocation.interface).await?;
            if namespace.is_none() && link.is_some() && netns::is_pinned(&netns) {
                return Ok(pod_network);
            }

            self.tear_down(&netns, &allocation.interface).await?;
            let connect = async {
                let namespace = match namespace {
                    Some(namespace) => namespace,
                    None => netns::create().await?,
                };
                links::attach(&self.handle, &namespace, &allocation, &config).await?;
                // The pin comes last, because after an interruption it proves that the network is complete.
                netns::pin(&netns, &namespace)
            };
            match connect.await {
                Ok(()) => Ok(pod_network),
                Err(error) => {
                    if let Err(cleanup_error) = self.tear_down(&netns, &allocation.interface).await {
                        tracing::warn!(uid = pod_uid, error = %cleanup_error, "cannot clean up after attaching a pod failed");
                    }
                    self.release(pod_uid).await?;
                    Err(error)
                }
            }
        })
    }

    /// Returns the pod's addresses and interface, and allocates them if necessary. They are saved before the kernel
    /// gets them, so that after a crash the interface can be found by its name.
    async fn allocate(&self, config: &NetworkConfig, pod_uid: &str) -> Result<Allocation, NetworkError> {
        let allocation = self.allocations.lock().await.allocate(config, pod_uid)?;
        self.save_allocations().await?;
        Ok(allocation)
    }

    async fn release(&self, pod_uid: &str) -> Result<(), NetworkError> {
        self.allocations.lock().await.release(pod_uid);
        self.save_allocations().await
    }

    /// Writes the allocation file. The lock is fair, so one write covers all pods that were waiting for it.
    async fn save_allocations(&self) -> Result<(), NetworkError> {
        self.allocations.lock().await.save_if_modified(&self.config().allocation_file())
    }

    /// Removes a pod's interface, namespace pin and addresses, if it has any.
    ///
    /// # Errors
    /// When the kernel refuses. The addresses then stay reserved.
    pub fn detach<'a>(&'a self, pod_uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let netns = self.netns_path(pod_uid)?;
            let allocation = self.allocations.lock().await.get(pod_uid).cloned();
            let Some(allocation) = allocation else { return netns::unpin(&netns) };
            let permit = self.link_permits.acquire().await;
            self.tear_down(&netns, &allocation.interface).await?;
            drop(permit);
            self.release(pod_uid).await
        })
    }

    /// Returns the UIDs of the attached pods, sorted.
    pub async fn attached(&self) -> Vec<String> {
        self.allocations.lock().await.pods().cloned().collect()
    }

    /// Replaces the rules and routes of Services by those for exactly these Services and ranges. Does nothing if they
    /// have not changed.
    ///
    /// # Errors
    /// When `nft` is missing or fails. The earlier rules then stay.
    pub fn set_services<'a>(&'a self, services: &'a Services) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let mut rules = self.services.lock().await;
            rules.services = Some(services.clone());
            let external =
                services.ports.iter().filter(|port| port.external.is_some() || port.address.is_unspecified());
            self.expose(PortUser::Service, external.map(ServicePort::port_address));
            self.expose(PortUser::HostNetwork, services.host_network_ports.iter().copied());
            self.close_services(services).await?;
            self.load(&mut rules).await
        })
    }

    /// Ports with `is_on_demand` for which connections wait until there is an endpoint.
    #[must_use]
    pub fn waiting_ports(&self) -> watch::Receiver<BTreeSet<PortAddress>> {
        self.waiting.subscribe()
    }

    /// Returns the ports with `is_on_demand` that have open connections, or got new ones since the last call.
    ///
    /// # Errors
    /// When the kernel does not tell.
    pub fn used_ports(&self) -> BoxFuture<'_, Result<BTreeSet<PortAddress>, NetworkError>> {
        Box::pin(async move {
            let ports = self.services.lock().await.tables.ports();
            let attempt = "list the connections to Services";
            let used = self.port_use.lock().await.update(ports.as_deref().unwrap_or_default()).await;
            used.map_err(NetworkError::io(attempt))
        })
    }

    async fn load(&self, rules: &mut ServiceRules) -> Result<(), NetworkError> {
        let config = self.config();
        if config.pod_cidrs.is_empty() {
            return Ok(());
        }
        let Services { ranges, mut ports, relayed, announced, .. } = rules.services.clone().unwrap_or_default();
        let ranges = config.service_ranges(&ranges);
        rules.relays.apply(&mut ports, &relayed, &config.node_addresses(), &self.allocations).await?;
        if rules.routed.as_ref() != Some(&ranges) {
            service_routes::set(&self.handle, &config.node_addresses(), &ranges).await?;
            rules.routed = Some(ranges.clone());
        }
        let held: BTreeSet<PortAddress> =
            ports.iter().filter(|port| port.is_held()).map(ServicePort::port_address).collect_btree();
        if ports.iter().any(|port| port.is_on_demand) {
            rules.held.get_or_init(|| {
                let queue = HeldConnections::open(&config.name, Arc::clone(&self.waiting));
                let warn = |error: &io::Error| {
                    tracing::warn!(%error, "connections to Services without pods are refused, and start none: no netfilter queue");
                };
                queue.inspect_err(warn).ok()
            });
        }
        let queue = rules.held.get().and_then(Option::as_ref);
        queue.inspect(|queue| queue.add_ports(&held));
        let fixed = FixedRules {
            queue: queue.map(HeldConnections::number),
            remote_pods: rules.remote_ranges.clone(),
            services: ranges,
            relays: rules.relays.addresses(),
            announced,
            ..FixedRules::new(&config)
        };
        if !rules.tables.is_loaded() {
            let earlier = cleanup::announced(&config.name);
            let earlier = earlier.map_err(NetworkError::io(format!("read the nftables table {}", config.name)))?;
            rules.announcements = Announcements::of_earlier_run(&earlier);
        }
        // The rules come first: without them, servers of the machine would get the packets.
        let announced = fixed.announced.clone();
        rules.tables.apply(fixed, ports).await?;
        rules.held.get().and_then(Option::as_ref).inspect(|queue| queue.set_ports(held));
        rules.announcements.set(&self.handle, &announced).await
    }

    /// Removes everything that this node created: rules, interfaces, pins, addresses, routes, and the allocation file.
    ///
    /// # Errors
    /// When something cannot be removed. The rest is removed nevertheless, and the first error is returned.
    pub async fn cleanup(&self) -> Result<(), NetworkError> {
        let mut rules = self.services.lock().await;
        let mut allocations = self.allocations.lock().await;
        rules.tables.forget();
        (rules.services, rules.relays, rules.announcements, rules.held, rules.routed) = Default::default();
        *allocations = Allocations::default();
        self.perimeter.lock().await.forget();
        cleanup::remove_all(&self.config(), &self.handle).await
    }

    async fn tear_down(&self, netns: &Path, interface: &str) -> Result<(), NetworkError> {
        links::delete(&self.handle, interface).await?;
        netns::unpin(netns)
    }

    fn netns_path(&self, pod_uid: &str) -> Result<PathBuf, NetworkError> {
        let plain = pod_uid.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
        if pod_uid.is_empty() || pod_uid.len() > UID_MAX || !plain {
            return Err(NetworkError::Invalid(format!("pod uid {pod_uid:?} must be letters, digits, - and _")));
        }
        Ok(self.config().netns_dir().join(pod_uid))
    }
}
