//! The names that containers resolve, and the confined process that serves them.
//!
//! The process runs while any container has a DNS server. It is apart from the cluster's, whose updates are larger and
//! wait for the control plane.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daemon::{Configuration, Daemon, Daemons, Sockets};
use dns::containers::{ContainerConfiguration, ContainerNames, NetworkEndpoint};
use dns::{ContainerService, TCP_PREFIX, UDP_PREFIX};
use network::containers::{RESOLVER, ResolverSockets};
use parking_lot::Mutex;
use runtime_contract::SandboxId;
use std_ext::CollectBTree;
use tokio::sync::Notify;

use super::BRIDGE;
use crate::containers::ContainerRecord;
use crate::engine::{Engine, Objects, short_id};
use crate::error::{Error, Result, log_failure};
use crate::spec;
use crate::spec::networks::{dns_servers, split_link};

/// Wait before a failed update of the DNS process is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// The DNS servers of all containers.
#[derive(Debug)]
pub(crate) struct ContainerDns {
    daemon: Daemon,
    /// The sockets in the containers' network namespaces.
    sockets: Mutex<Sockets>,
    /// Held during an update, so that an older configuration never follows a newer one.
    updating: tokio::sync::Mutex<()>,
    /// Asks for an update in the background.
    outdated: Notify,
}

impl ContainerDns {
    /// Takes over the process and the sockets that an earlier run of the node has left, if any.
    pub(crate) async fn adopt(daemons: &Daemons) -> Self {
        let daemon = daemons.adopt(ContainerService::spec()).await;
        Self { sockets: Mutex::new(daemon.sockets()), daemon, updating: Default::default(), outdated: Notify::new() }
    }

    /// Has the process updated soon.
    pub(crate) fn set_outdated(&self) {
        self.outdated.notify_one();
    }
}

/// Returns the names of the UDP socket and the TCP socket of a sandbox.
fn socket_names(sandbox: &str) -> [String; 2] {
    [UDP_PREFIX, TCP_PREFIX].map(|prefix| format!("{prefix}{sandbox}"))
}

impl ContainerRecord {
    /// Returns the names under which the members of one of its networks find it.
    pub(crate) fn dns_names(&self, network: &str) -> Vec<&str> {
        let aliases = self.networks.get(network).and_then(|endpoint| endpoint.aliases.as_ref());
        let mut names = vec![self.name.as_str()];
        for name in aliases.into_iter().flatten().map(String::as_str).chain([short_id(&self.id), &self.config.hostname])
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if network == BRIDGE { Vec::new() } else { names }
    }

    /// Returns its links: the name of another container, and the alias.
    pub(super) fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_networks = self.networks.values().flat_map(|endpoint| endpoint.links.iter().flatten());
        self.host_config.links.iter().chain(of_networks).map(|link| split_link(link))
    }
}

impl Engine {
    /// Opens the sockets of a container's DNS server inside its network namespace, unless they were adopted. Queries wait
    /// in them until the next update.
    pub(super) async fn open_dns_sockets(&self, sandbox: &SandboxId, netns: &Path) -> Result<()> {
        let names = socket_names(&sandbox.0);
        if names.iter().all(|name| self.dns.sockets.lock().contains_key(name)) {
            return Ok(());
        }
        let opened = self.links.open_resolver(netns).await;
        let ResolverSockets { udp, tcp } = opened.map_err(Error::system("start the container's DNS server"))?;
        self.dns.sockets.lock().extend(names.into_iter().zip([OwnedFd::from(udp), OwnedFd::from(tcp)].map(Arc::new)));
        Ok(())
    }

    /// Makes the names of a starting container known. The only container need not wait for the start of the process,
    /// because nobody else asks for them.
    pub(super) async fn announce_names(&self, sandbox: &SandboxId) -> Result<()> {
        let own = socket_names(&sandbox.0);
        if self.dns.sockets.lock().keys().all(|name| own.contains(name)) {
            self.dns.set_outdated();
            return Ok(());
        }
        self.update_names().await
    }

    /// Gives the DNS process the current names and sockets. After a failure, that is repeated in the background.
    pub(crate) async fn update_names(&self) -> Result<()> {
        let _updating = self.dns.updating.lock().await;
        let (names, sockets) = {
            // Under this lock, no container can open sockets that `names` does not account for.
            let mut sockets = self.dns.sockets.lock();
            let names = ContainerConfiguration { gateways: self.host_gateways(), containers: self.container_names() };
            let used = names.containers.keys().flat_map(|sandbox| socket_names(sandbox));
            *sockets = used.filter_map(|name| sockets.remove_entry(&name)).collect_btree();
            (names, sockets.clone())
        };

        let attempt = "update the containers' DNS server";
        let data = Arc::new(names.encode().map_err(Error::system(attempt))?);
        let configured = self.dns.daemon.configure(Configuration { data, sockets }).await;
        configured.map_err(Error::system(attempt)).inspect_err(|_| self.dns.set_outdated())
    }

    /// Updates the DNS process whenever it is outdated.
    pub(crate) async fn follow_names(self: Arc<Self>) {
        let mut lacks_gateways = false;
        loop {
            tokio::select! {
                () = self.dns.outdated.notified() => {}
                () = tokio::time::sleep(RETRY), if lacks_gateways => {}
            }
            // A new node may get its addresses after its first container has started.
            lacks_gateways = self.host_gateways().is_empty() && !self.dns.sockets.lock().is_empty();
            if let failure @ Err(_) = self.update_names().await {
                log_failure(failure);
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Returns the names of all running containers, by the ids of their sandboxes.
    fn container_names(&self) -> BTreeMap<String, ContainerNames> {
        let objects = self.objects();
        let running = objects.containers.values().chain(objects.build_steps.values()).filter_map(|container| {
            container.read(|record| {
                let sandbox = record.state.run.as_ref()?.sandbox.0.to_string();
                let endpoint = |network: &str| match objects.build_steps.contains_key(&record.id) {
                    // A build step finds the members of its network, but they do not find it.
                    true => NetworkEndpoint::default(),
                    false => NetworkEndpoint {
                        names: record.dns_names(network).into_iter().map(str::to_owned).collect(),
                        addresses: record.addresses_in(network),
                    },
                };
                let names = ContainerNames {
                    name: record.name.clone(),
                    networks: record.networks.keys().map(|name| (name.clone(), endpoint(name))).collect_btree(),
                    links: record.links().map(|(other, alias)| (other.to_owned(), alias.to_owned())).collect(),
                    upstreams: self.upstreams(&objects, record),
                };
                Some((sandbox, names))
            })
        });
        running.collect_btree()
    }

    /// Returns the servers that know other names for a container.
    fn upstreams(&self, objects: &Objects, record: &ContainerRecord) -> Vec<SocketAddr> {
        let servers = match dns_servers(&record.host_config).unwrap_or_default() {
            // Queries would be a way out of an internal network.
            _ if objects.is_internal(record) => Vec::new(),
            own if own.is_empty() => self.config.dns_servers.clone(),
            // The queries come from the node, so they cannot use the container's loopback.
            own => {
                let inside = |server| record.addresses().first().copied().filter(|_| server == Ipv4Addr::LOCALHOST);
                own.into_iter().map(|server| inside(server).unwrap_or(server)).collect()
            }
        };
        servers.into_iter().map(|server| SocketAddr::new(server, RESOLVER.port())).collect()
    }

    /// Returns the addresses at which containers reach the node: the gateways of the default network.
    pub(crate) fn host_gateways(&self) -> Vec<IpAddr> {
        let subnets = self.find_network(BRIDGE).map(|network| network.subnets()).unwrap_or_default();
        if subnets.is_empty() {
            self.network.node_addresses()
        } else {
            subnets.iter().map(|subnet| subnet.gateway).collect()
        }
    }

    /// Returns the variables that `--link` sets on the default network.
    pub(crate) fn link_environment(&self, record: &ContainerRecord) -> Result<Vec<(String, String)>> {
        let mut variables = Vec::new();
        for (other, alias) in record.links().filter(|_| record.networks.contains_key(BRIDGE)) {
            let other = self.container(other)?.record();
            let address = other.addresses_in(BRIDGE).into_iter().chain(other.addresses()).next();
            let address = address
                .ok_or_else(|| Error::Conflict(format!("Cannot link to a non running container: /{}", other.name)))?;

            let prefix = alias.to_ascii_uppercase().replace('-', "_");
            let mut set = |name: &str, value: String| variables.push((format!("{prefix}_{name}"), value));
            set("NAME", format!("/{}/{alias}", record.name));
            for (at, port) in spec::ports::exposed(&other.config).into_iter().enumerate() {
                let text = port.to_string();
                let (number, protocol) = text.split_once('/').unwrap_or_default();
                let (name, url) =
                    (format!("PORT_{number}_{}", protocol.to_uppercase()), format!("{protocol}://{address}:{number}"));
                if at == 0 {
                    set("PORT", url.clone());
                }
                set(&format!("{name}_ADDR"), address.to_string());
                set(&format!("{name}_PORT"), number.to_owned());
                set(&format!("{name}_PROTO"), protocol.to_owned());
                set(&name, url);
            }
            for (name, value) in
                spec::environment(&other.config.env)?.into_iter().filter(|(name, _)| name != "HOME" && name != "PATH")
            {
                set(&format!("ENV_{name}"), value);
            }
        }
        Ok(variables)
    }
}
