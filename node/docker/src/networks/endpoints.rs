//! Connects containers to networks, and disconnects them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use network::containers::{Interface, InterfaceOptions, Uplink};
use runtime_contract::SandboxId;

use super::addresses::{check_addresses, interface_name};
use super::attachment::Endpoint;
use super::ports::{self, PortReservation};
use super::{Attachment, BRIDGE, HOST, NONE, NetworkRecord};
use crate::containers::{Container, ContainerRecord, Run};
use crate::engine::Engine;
use crate::error::{Error, Result, log_failure};
use crate::model::{Config, EndpointSettings, HostConfig};
use crate::spec::network_options::EndpointOptions;
use crate::spec::networks::{check_endpoint, link_address, link_local_addresses};
use crate::spec::{self, NamespaceMode};

/// The sockets that the engine holds for a running container.
#[derive(Debug, Default)]
pub(crate) struct NetworkResources {
    ports: Vec<PortReservation>,
    /// The addresses of those ports that name none. There are none while no network publishes the container's ports.
    default_hosts: Vec<IpAddr>,
}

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
        let change_run =
            |change: &dyn Fn(&mut Run)| container.change(|record| record.state.run.iter_mut().for_each(change));

        if let NamespaceMode::Container(other) = NamespaceMode::of(&record.host_config.network_mode) {
            return self.container(other)?.running().map(|other| change_run(&|run| run.netns.clone_from(&other.netns)));
        } else if record.networks.contains_key(HOST) {
            return Ok(());
        }

        let netns =
            self.network.attach_loopback(&sandbox.0).await.map_err(Error::system("set up the container's network"))?;
        change_run(&|run| run.netns = Some(netns.clone()));
        if record.networks.contains_key(NONE) {
            return Ok(());
        }

        change_run(&|run| run.attachment = Some(Attachment::default()));
        self.apply_membership(container).await?;
        // Every configuration that has these sockets must also have the container's addresses.
        self.open_dns_sockets(sandbox, &netns).await?;
        self.announce_names(sandbox).await?;
        self.publish_membership(container, "connect");
        Ok(())
    }

    /// Takes the sockets of a running container again, after a start of the node. Its interfaces have stayed.
    pub(crate) async fn resume_network(self: &Arc<Self>, container: &Arc<Container>, run: &Run) -> Result<()> {
        let (Some(attachment), Some(netns)) = (&run.attachment, &run.netns) else { return Ok(()) };
        let record = container.record();
        let default_hosts = self.objects().port_target(&record).map(|target| target.default_hosts).unwrap_or_default();

        let forwarder = self.config.rootless.as_deref();
        let ports = attachment.ports.iter().map(|port| PortReservation::resume(*port, forwarder)).collect();
        container.held().network = NetworkResources { ports, default_hosts };
        self.open_dns_sockets(&run.sandbox, netns).await
    }

    /// Ends the run of a container without processes, and frees its ports and addresses. Returns its sandbox.
    pub(crate) async fn release_network(self: &Arc<Self>, container: &Container) -> Option<SandboxId> {
        let run = container.read(|record| record.state.run.clone())?;

        // The namespace can outlive this run, for example in a container that has joined it.
        for endpoint in run.attachment.iter().flat_map(|attachment| attachment.endpoints.values()) {
            let removed = match (endpoint.has_peer, &run.netns) {
                (false, Some(netns)) => self.links.unplug(netns, &endpoint.interface, false).await,
                _ => self.links.cut_off(&endpoint.interface).await,
            };
            log_failure(removed.map_err(Error::system("remove an interface")));
        }

        container.change(|record| record.state.run = None);
        self.dns.set_outdated();
        if let Some(attachment) = &run.attachment {
            if !attachment.ports.is_empty() {
                log_failure(self.update_rules().await);
            }
            self.publish_membership(container, "disconnect");
        }
        container.held().network = NetworkResources::default();
        Some(run.sandbox)
    }

    /// Connects a container to a network.
    pub(crate) async fn connect(
        self: &Arc<Self>,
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
        if is_joined || (is_running && (record.attachment().is_none() || !network.has_interfaces())) {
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
    pub(crate) async fn disconnect(self: &Arc<Self>, network: &NetworkRecord, container: &Container) -> Result<()> {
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
    async fn change_networks(
        self: &Arc<Self>,
        container: &Container,
        networks: BTreeMap<String, EndpointSettings>,
    ) -> Result<()> {
        let earlier = container.record();
        container.change(|record| record.networks = networks);

        let changed = async { self.apply_membership(container).await.and(self.save(container).await) }.await;
        if changed.is_err() {
            container.change(|record| record.networks.clone_from(&earlier.networks));
            log_failure(self.apply_membership(container).await.and(self.save(container).await));
        }

        log_failure(self.update_name_files(&earlier, &container.record()));
        if earlier.state.run.is_some() {
            log_failure(self.update_names().await);
        }
        changed
    }

    /// Gives a running container the interfaces, routes and published ports that its networks demand.
    async fn apply_membership(&self, container: &Container) -> Result<()> {
        let record = container.record();
        let netns = record.state.run.as_ref().and_then(|run| run.netns.as_deref());
        let (Some(attachment), Some(netns)) = (record.attachment(), netns) else { return Ok(()) };

        for (name, endpoint) in attachment.endpoints.iter().filter(|(name, _)| !record.networks.contains_key(*name)) {
            let removed = self.links.unplug(netns, &endpoint.interface, endpoint.has_peer).await;
            removed.map_err(Error::system(format!("disconnect from network {name}")))?;
            container.change(|record| {
                record.change_attachment(|attachment| {
                    attachment.endpoints.remove(name);
                    attachment.routes.retain(|route| route.interface != endpoint.interface.name);
                });
            });
        }

        // The network of `--network` gets the first interface, and the MAC address of the container.
        let primary = self.find_network(&record.host_config.network_mode).map(|network| network.spec.name.clone()).ok();
        let mut names = record.networks_by_priority();
        names.sort_by_key(|name| Some(*name) != primary.as_deref());
        for (position, name) in names.into_iter().enumerate() {
            if record.addresses_in(name).is_empty() {
                Box::pin(self.add_endpoint(container, netns, name, position == 0)).await?;
            }
        }

        self.update_routes(container).await?;
        self.update_ports(container).await?;
        self.update_rules().await
    }

    async fn add_endpoint(&self, container: &Container, netns: &Path, name: &str, is_primary: bool) -> Result<()> {
        let (network, record) = (self.prepare_network(name).await?, container.record());
        let (Some(run), Some(settings)) = (&record.state.run, record.networks.get(name)) else { return Ok(()) };
        let options = InterfaceOptions {
            uplink: self.uplink(&network),
            link_local: link_local_addresses(settings)?,
            sysctls: EndpointOptions::parse(settings)?.sysctls,
            is_hairpin: !spec::ports::published(&record.config, &record.host_config)?.is_empty(),
        };
        let mut interface = Interface {
            name: interface_name(&record, &network, settings)?,
            peer: self.links.peer_name(&run.sandbox.0, name),
            addresses: Vec::new(),
            link_address: link_address(&settings.mac_address)?
                .or(link_address(&record.config.mac_address)?.filter(|_| is_primary)),
        };
        if interface.link_address.is_some() && matches!(options.uplink, Uplink::Ipvlan(..)) {
            return Err(Error::Invalid(format!(
                "members of the ipvlan network {name} cannot have their own MAC address"
            )));
        }

        {
            // One step, so that no other container gets the same addresses.
            let objects = self.objects();
            interface.addresses = objects.choose_addresses(&network, settings)?;
            let endpoint =
                Endpoint { interface: interface.clone(), has_peer: matches!(options.uplink, Uplink::Bridge { .. }) };
            container
                .change(|record| record.change_attachment(|it| drop(it.endpoints.insert(name.to_owned(), endpoint))));
        }

        // Processes must not get an interface that has no rules yet, or that no record would name after a crash.
        if run.pid != 0 {
            self.update_rules().await?;
            self.save(container).await?;
        }
        self.links.plug(netns, &interface, &options).await.map_err(Error::system(format!("connect to network {name}")))
    }

    /// Brings the routes of a container, whose lock the caller holds, up to date.
    async fn update_routes(&self, container: &Container) -> Result<()> {
        let record = container.record();
        let netns = record.state.run.as_ref().and_then(|run| run.netns.as_deref());
        let (Some(attachment), Some(netns)) = (record.attachment(), netns) else { return Ok(()) };

        let routes = self.objects().routes(&record);
        let replaced = self.links.replace_routes(netns, &attachment.routes, &routes).await;
        replaced.map_err(Error::system("change the container's routes"))?;
        container.change(|record| record.change_attachment(|attachment| attachment.routes = routes));
        Ok(())
    }

    /// Reserves the published ports of a container, or releases them if none of its networks publishes ports any more.
    async fn update_ports(&self, container: &Container) -> Result<()> {
        let record = container.record();
        let target = self.objects().port_target(&record).unwrap_or_default();
        if target.default_hosts == container.held().network.default_hosts {
            return Ok(());
        }

        let set = |reservations: Vec<PortReservation>, default_hosts| {
            let ports = reservations.iter().map(|reservation| reservation.port).collect();
            container
                .change(|record: &mut ContainerRecord| record.change_attachment(|attachment| attachment.ports = ports));
            let resources = &mut container.held().network;
            (resources.ports, resources.default_hosts) = (reservations, default_hosts);
        };
        set(Vec::new(), Vec::new());

        let bindings = spec::ports::published(&record.config, &record.host_config)?;
        set(
            ports::reserve(&self.seam, self.config.rootless.as_deref(), &bindings, &target).await?,
            target.default_hosts,
        );
        Ok(())
    }

    fn publish_membership(&self, container: &Container, action: &str) {
        let names: Vec<String> = container.read(|record| record.networks.keys().cloned().collect());
        for network in names.iter().filter_map(|name| self.network_named(name)) {
            self.publish_network(&network, action, &[("container", &container.id)]);
        }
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
