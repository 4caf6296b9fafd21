//! Connects containers to networks: interfaces, addresses, and the rules of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use dns::forwarder::Forwarder;
use network::containers::{ContainerEndpoint, InterfaceSettings};
use runtime_contract::SandboxId;

use super::ports::{self, PortReservation};
use super::{BRIDGE, HOST, NONE, NetworkRecord, no_such_network};
use crate::containers::{Container, ContainerRecord, Interface};
use crate::engine::{Engine, Objects};
use crate::error::{Error, Result, log_failure};
use crate::model::{Config, EndpointSettings, HostConfig};
use crate::spec::networks::{check_endpoint, link_address, link_local_addresses, static_addresses, subnets};
use crate::spec::{self, NamespaceMode};

/// The sockets that the engine holds for a running container.
#[derive(Debug, Default)]
pub(crate) struct NetworkResources {
    ports: Vec<PortReservation>,
    _dns: Option<Forwarder>,
}

/// Addresses in the subnets of networks, by the network's name.
type AssignedAddresses = BTreeMap<String, Vec<IpAddr>>;

impl Engine {
    /// Returns the networks of a new container.
    pub(crate) fn initial_networks(
        &self,
        config: &Config,
        host: &HostConfig,
        endpoints: BTreeMap<String, EndpointSettings>,
    ) -> Result<BTreeMap<String, EndpointSettings>> {
        if let NamespaceMode::Container(_) = NamespaceMode::of(&host.network_mode) {
            let has_own = !host.port_bindings.is_empty()
                || host.publish_all_ports
                || !host.dns.is_empty()
                || !host.extra_hosts.is_empty();
            let conflict = "conflicting options: published ports, --dns and --add-host belong to the container whose network is joined";
            return if has_own { Err(Error::Invalid(conflict.to_owned())) } else { Ok(BTreeMap::new()) };
        }
        if config.network_disabled {
            return Ok(BTreeMap::from([(NONE.to_owned(), EndpointSettings::default())]));
        }

        let mut networks = BTreeMap::new();
        for (name, settings) in endpoints {
            let network = self.find_network(&name)?;
            check_addresses(&network, &settings)?;
            networks.insert(network.spec.name.clone(), settings);
        }
        if host.network_mode != "default" || networks.is_empty() {
            networks.entry(self.find_network(&host.network_mode)?.spec.name.clone()).or_default();
        }
        check_combination(&networks.keys().map(String::as_str).collect::<Vec<_>>())?;
        Ok(networks)
    }

    /// Gives a starting container its network namespace, and puts its rules into force.
    pub(crate) async fn attach_network(
        self: &Arc<Self>,
        container: &Arc<Container>,
        sandbox: &SandboxId,
    ) -> Result<()> {
        let record = container.record();
        let failed = || Error::system("set up the container's network");
        let set_netns =
            |netns| container.change(|record| record.state.run.iter_mut().for_each(|run| run.netns.clone_from(&netns)));

        if let NamespaceMode::Container(other) = NamespaceMode::of(&record.host_config.network_mode) {
            return self.container(other)?.running().map(|other| set_netns(other.netns));
        } else if record.networks.contains_key(HOST) {
            return Ok(());
        } else if record.networks.contains_key(NONE) {
            return self
                .network
                .attach_loopback(&sandbox.0)
                .await
                .map(|netns| set_netns(Some(netns)))
                .map_err(failed());
        }

        let attachment = self.network.attach(&sandbox.0, None).await.map_err(failed())?;
        set_netns(attachment.netns);
        let link = self.network.interface(&sandbox.0).await;
        let link = link.ok_or_else(|| Error::Conflict("the container's interface was removed".to_owned()))?;

        let is_internal = self.objects().is_internal(&record);
        let bindings =
            if is_internal { Vec::new() } else { spec::ports::published(&record.config, &record.host_config)? };
        let reservations = ports::reserve(&self.seam, &bindings, &attachment.addresses).await?;
        let interface = Interface {
            name: link.name,
            addresses: attachment.addresses,
            link_address: link.link_address,
            assigned: BTreeMap::new(),
            settings: InterfaceSettings::default(),
            ports: reservations.iter().map(|reservation| reservation.port).collect(),
        };
        container.change(|record| record.state.run.iter_mut().for_each(|run| run.interface = Some(interface.clone())));

        let dns = self.serve_names(container, sandbox).await?;
        container.held().network = NetworkResources { ports: reservations, _dns: Some(dns) };
        self.apply_membership(container).await?;
        self.publish_membership(container, "connect");
        Ok(())
    }

    /// Takes the sockets of a running container again, after a start of the node. Its rules have stayed.
    pub(crate) async fn resume_network(
        self: &Arc<Self>,
        container: &Arc<Container>,
        sandbox: &SandboxId,
    ) -> Result<()> {
        let Some(published) = container.read(|record| Some(record.interface()?.ports.clone())) else { return Ok(()) };
        // A port that another program has taken meanwhile still leads to the container.
        container.held().network.ports =
            published.into_iter().filter_map(|port| PortReservation::of(port).ok()).collect();
        let dns = self.serve_names(container, sandbox).await?;
        container.held().network._dns = Some(dns);
        Ok(())
    }

    /// Ends the run of a container without processes, and frees its ports and addresses. Returns its sandbox.
    pub(crate) async fn release_network(&self, container: &Container) -> Option<SandboxId> {
        let (sandbox, has_interface) = container
            .read(|record| (record.state.run.as_ref().map(|run| run.sandbox.clone()), record.interface().is_some()));
        // A container that has joined its network may still use the interface, so the rules must not open it.
        if has_interface && let Some(sandbox) = sandbox.as_ref().filter(|_| self.is_network_shared(container)) {
            log_failure(self.network.detach(&sandbox.0).await.map_err(Error::system("remove an interface")));
        }

        container.change(|record| record.state.run = None);
        if has_interface {
            log_failure(self.update_rules().await);
            self.publish_membership(container, "disconnect");
        }
        container.held().network = NetworkResources::default();
        sandbox
    }

    fn is_network_shared(&self, container: &Container) -> bool {
        let joins = |record: &ContainerRecord| {
            record.state.run.is_some()
                && NamespaceMode::of(&record.host_config.network_mode) == NamespaceMode::Container(&container.id)
        };
        self.containers().iter().any(|other| other.read(joins))
    }

    /// Connects a container to a network.
    pub(crate) async fn connect(
        &self,
        network: &NetworkRecord,
        container: &Container,
        settings: EndpointSettings,
    ) -> Result<()> {
        check_endpoint(&settings)?;
        check_addresses(network, &settings)?;
        let _operation = container.lock().await?;
        let (name, record) = (&network.spec.name, container.record());

        let is_running = record.state.run.is_some();
        if is_running && record.networks.contains_key(name) {
            return Err(Error::Forbidden(format!(
                "endpoint with name {} already exists in network {name}",
                record.name
            )));
        }
        let is_joined = matches!(NamespaceMode::of(&record.host_config.network_mode), NamespaceMode::Container(_));
        if is_joined || (is_running && (record.interface().is_none() || network.spec.driver != "bridge")) {
            return Err(Error::Invalid(format!("container {} cannot change its network namespace", record.name)));
        }

        let mut networks = record.networks;
        networks.insert(name.clone(), settings);
        check_combination(&networks.keys().map(String::as_str).collect::<Vec<_>>())?;
        self.change_networks(container, networks).await?;
        self.publish_network(network, "connect", &[("container", &container.id)]);
        Ok(())
    }

    /// Disconnects a container from a network.
    pub(crate) async fn disconnect(&self, network: &NetworkRecord, container: &Container) -> Result<()> {
        let _operation = container.lock().await?;
        let (name, mut networks) = (&network.spec.name, container.read(|record| record.networks.clone()));
        if networks.remove(name).is_none() {
            return Err(Error::Forbidden(format!("container {} is not connected to the network {name}", container.id)));
        }
        if name == HOST {
            return Err(Error::Invalid("container cannot be disconnected from host network".to_owned()));
        }

        self.change_networks(container, networks).await?;
        self.publish_network(network, "disconnect", &[("container", &container.id)]);
        Ok(())
    }

    /// Replaces the networks of a container, whose lock the caller holds. After a failure it has the earlier ones.
    async fn change_networks(&self, container: &Container, networks: BTreeMap<String, EndpointSettings>) -> Result<()> {
        let earlier = container.read(|record| record.networks.clone());
        container.change(|record| record.networks = networks);

        let changed = async { self.apply_membership(container).await.and(self.save(container).await) };
        let Err(error) = changed.await else { return Ok(()) };
        container.change(|record| record.networks = earlier);
        log_failure(self.apply_membership(container).await.and(self.save(container).await));
        Err(error)
    }

    /// Gives a running container the addresses and rules that its networks demand.
    async fn apply_membership(&self, container: &Container) -> Result<()> {
        let record = container.record();
        let (Some(run), Some(interface)) = (&record.state.run, record.interface()) else { return Ok(()) };

        let settings = {
            // One step, so that no other container gets the same addresses and no network is removed meanwhile.
            let objects = self.objects();
            let assigned = objects.assign_addresses(&record, &interface.assigned)?;
            let settings = objects.interface_settings(&record, &assigned)?;
            container.change(|record| record.change_interface(|interface| interface.assigned = assigned));
            settings
        };

        let configured = self.network.configure(&run.sandbox.0, &interface.settings, &settings).await;
        configured.map_err(Error::system("configure the container's interface"))?;
        container.change(|record| record.change_interface(|interface| interface.settings = settings));
        self.update_rules().await
    }

    /// Makes the node's rules those of the containers that run now.
    pub(crate) async fn update_rules(&self) -> Result<()> {
        let endpoints = || {
            let objects = self.objects();
            let containers = objects.containers.values().chain(objects.build_steps.values());
            containers.filter_map(|container| container.read(|record| objects.endpoint(record))).collect()
        };
        self.filter.set(endpoints).await.map_err(Error::system("load the rules of the containers' networks"))
    }

    fn publish_membership(&self, container: &Container, action: &str) {
        let names: Vec<String> = container.read(|record| record.networks.keys().cloned().collect());
        for network in names.iter().filter_map(|name| self.find_network(name).ok()) {
            self.publish_network(&network, action, &[("container", &container.id)]);
        }
    }
}

impl Objects {
    /// Whether none of a container's networks leads anywhere else.
    pub(super) fn is_internal(&self, record: &ContainerRecord) -> bool {
        record.networks.keys().all(|name| self.networks.get(name).is_none_or(|network| network.spec.internal))
    }

    fn endpoint(&self, record: &ContainerRecord) -> Option<ContainerEndpoint> {
        let interface = record.interface()?;
        let further = interface.settings.addresses.iter().map(|(address, _)| address);
        Some(ContainerEndpoint {
            interface: interface.name.clone(),
            addresses: interface.addresses.iter().chain(further).copied().collect(),
            networks: record.networks.keys().cloned().collect(),
            is_internal: self.is_internal(record),
            ports: interface.ports.iter().map(|port| (port.address(), port.port.number)).collect(),
        })
    }

    /// Chooses the addresses of a container in the subnets of its networks. It keeps those that it has.
    fn assign_addresses(&self, record: &ContainerRecord, current: &AssignedAddresses) -> Result<AssignedAddresses> {
        let mut assigned = BTreeMap::new();
        for (name, endpoint) in &record.networks {
            let network = self.networks.get(name).ok_or_else(|| no_such_network(name))?;
            check_addresses(network, endpoint)?;
            let addresses = match current.get(name) {
                Some(addresses) => addresses.clone(),
                None => self.choose_addresses(network, &static_addresses(endpoint)?)?,
            };
            assigned.insert(name.clone(), addresses);
        }
        Ok(assigned)
    }

    /// Returns one address for each family in which a network has subnets.
    fn choose_addresses(&self, network: &NetworkRecord, chosen: &[IpAddr]) -> Result<Vec<IpAddr>> {
        let (name, subnets) = (&network.spec.name, subnets(&network.spec)?);
        if subnets.is_empty() {
            return Ok(Vec::new());
        }

        // Automatic addresses also avoid those that stopped containers will ask for.
        let (mut used, mut wanted) = (BTreeSet::new(), BTreeSet::new());
        for container in self.containers.values() {
            container.read(|record| {
                used.extend(
                    record
                        .interface()
                        .and_then(|interface| interface.assigned.get(name))
                        .into_iter()
                        .flatten()
                        .copied(),
                );
                wanted.extend(
                    record
                        .networks
                        .get(name)
                        .and_then(|endpoint| static_addresses(endpoint).ok())
                        .into_iter()
                        .flatten(),
                );
            });
        }
        let is_reserved = |address: &IpAddr| subnets.iter().any(|subnet| subnet.reserved.contains(address));
        if let Some(taken) = chosen.iter().find(|address| used.contains(*address) || is_reserved(address)) {
            return Err(Error::Forbidden(format!("Address already in use: {taken}")));
        }

        let mut addresses = chosen.to_vec();
        for is_ipv4 in [true, false] {
            let mut of_family = subnets.iter().filter(|subnet| subnet.range.address.is_ipv4() == is_ipv4).peekable();
            if of_family.peek().is_some() && chosen.iter().all(|address| address.is_ipv4() != is_ipv4) {
                let free =
                    of_family.find_map(|subnet| subnet.free_address(|it| used.contains(it) || wanted.contains(it)));
                addresses.push(free.ok_or_else(|| Error::Conflict(format!("network {name} has no free address")))?);
            }
        }
        Ok(addresses)
    }

    fn interface_settings(&self, record: &ContainerRecord, assigned: &AssignedAddresses) -> Result<InterfaceSettings> {
        let mut settings =
            InterfaceSettings { addresses: Vec::new(), link_address: link_address(&record.config.mac_address)? };
        for (name, endpoint) in &record.networks {
            let ranges = self.networks.get(name).map(|network| network.ranges()).unwrap_or_default();
            let with_subnet =
                |address: &IpAddr| (*address, ranges.iter().copied().find(|range| range.contains(*address)));
            settings.addresses.extend(assigned.get(name).into_iter().flatten().map(with_subnet));
            settings.addresses.extend(link_local_addresses(endpoint)?.into_iter().map(|address| (address, None)));

            match (settings.link_address, link_address(&endpoint.mac_address)?) {
                (Some(first), Some(second)) if first != second => {
                    return Err(Error::unsupported("several MAC addresses for a container, which has one interface"));
                }
                (first, second) => settings.link_address = first.or(second),
            }
        }
        Ok(settings)
    }
}

/// Refuses chosen addresses that are in no subnet of their network.
fn check_addresses(network: &NetworkRecord, endpoint: &EndpointSettings) -> Result<()> {
    let ranges = network.ranges();
    match static_addresses(endpoint)?.into_iter().find(|address| !ranges.iter().any(|range| range.contains(*address))) {
        Some(address) => Err(Error::Invalid(format!(
            "network {} has no subnet with the address {address}: create the network with --subnet",
            network.spec.name
        ))),
        None => Ok(()),
    }
}

fn check_combination(networks: &[&str]) -> Result<()> {
    match networks.iter().find(|name| [HOST, NONE].contains(name)) {
        Some(name) if networks.len() > 1 => {
            Err(Error::Invalid(format!("network {name} cannot be combined with {BRIDGE} networks")))
        }
        _ => Ok(()),
    }
}
