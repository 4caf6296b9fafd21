//! The names that a container resolves: its DNS server, `/etc/hosts` and `/etc/resolv.conf`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, Weak};

use dns::Name;
use dns::forwarder::{Forwarder, Scope};
use dns::message::{DnsAnswer, Question, Record, RecordType, ResponseCode};
use runtime_contract::SandboxId;

use super::{BRIDGE, HOST};
use crate::containers::{Container, ContainerRecord};
use crate::engine::{Engine, short_id};
use crate::error::{Error, Result};
use crate::spec::networks::{dns_servers, extra_hosts, split_link};
use crate::spec::{self, NamespaceMode};

/// Address of the DNS server inside each container. Configurations of nginx name it literally.
const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)), 53);
/// The names of the node.
const NODE_NAMES: [&str; 2] = ["host.docker.internal", "gateway.docker.internal"];
/// Seconds for which answers may be remembered. It is short, because each start gives a container another address.
const TTL: u32 = 5;
/// The entries of every `/etc/hosts`.
const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";

/// The names that one container sees.
struct ContainerScope {
    engine: Weak<Engine>,
    container: Weak<Container>,
}

impl Scope for ContainerScope {
    fn look_up(&self, question: &Question) -> Option<DnsAnswer> {
        let (engine, container) = (self.engine.upgrade()?, self.container.upgrade()?);
        let name = question.name.to_string();
        let name = name.trim_end_matches('.');
        let record = |data: &[u8]| Record {
            name: question.name.clone(),
            record_type: question.record_type,
            ttl: TTL,
            data: data.into(),
        };

        let answers = if question.record_type == RecordType::PTR {
            vec![record(engine.reverse_name(&container, name)?.as_bytes())]
        } else {
            let addresses = Some(engine.resolve(&container, name)).filter(|addresses| !addresses.is_empty())?;
            let records = addresses.into_iter().filter_map(|address| match (address, question.record_type) {
                (IpAddr::V4(address), RecordType::A) => Some(record(&address.octets())),
                (IpAddr::V6(address), RecordType::AAAA) => Some(record(&address.octets())),
                _ => None,
            });
            records.collect()
        };
        Some(DnsAnswer { answers, ..DnsAnswer::empty(ResponseCode::NO_ERROR) })
    }

    fn upstreams(&self) -> Vec<SocketAddr> {
        let (Some(engine), Some(container)) = (self.engine.upgrade(), self.container.upgrade()) else {
            return Vec::new();
        };
        let objects = engine.objects();
        let servers = container.read(|record| match dns_servers(&record.host_config).unwrap_or_default() {
            // Queries would be a way out of an internal network.
            _ if objects.is_internal(record) => Vec::new(),
            own if own.is_empty() => engine.config.dns_servers.clone(),
            own => own,
        });
        servers.into_iter().map(|server| SocketAddr::new(server, SERVER.port())).collect()
    }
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
    fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_networks = self.networks.values().flat_map(|endpoint| endpoint.links.iter().flatten());
        self.host_config.links.iter().chain(of_networks).map(|link| split_link(link))
    }
}

impl Engine {
    /// Opens the DNS server inside the network namespace of a container.
    pub(super) async fn serve_names(
        self: &Arc<Self>,
        container: &Arc<Container>,
        sandbox: &SandboxId,
    ) -> Result<Forwarder> {
        let attempt = "start the container's DNS server";
        let sockets =
            self.network.within(&sandbox.0, || Ok((UdpSocket::bind(SERVER)?, TcpListener::bind(SERVER)?))).await;
        let (udp, tcp) = sockets.map_err(Error::system(attempt))?;

        let scope = ContainerScope { engine: Arc::downgrade(self), container: Arc::downgrade(container) };
        Forwarder::serve(&self.seam, udp, tcp, scope).map_err(Error::system(attempt))
    }

    /// Returns the addresses that a name has for a container: those in the first of its networks that knows the name.
    fn resolve(&self, container: &Container, name: &str) -> Vec<IpAddr> {
        if NODE_NAMES.contains(&name) {
            return self.network.node_addresses();
        }
        let (networks, linked) = container.read(|record| {
            let link =
                record.links().find(|(other, alias)| [other, alias].iter().any(|it| it.eq_ignore_ascii_case(name)));
            (record.networks.keys().cloned().collect::<Vec<_>>(), link.map(|(other, _)| other.to_owned()))
        });

        let containers = self.containers();
        let mut in_networks = networks.iter().map(|network| {
            let unqualified = name.strip_suffix(&format!(".{}", network.to_ascii_lowercase())).unwrap_or(name);
            let has_name = |other: &ContainerRecord| {
                let is_named = |own: &&str| own.eq_ignore_ascii_case(name) || own.eq_ignore_ascii_case(unqualified);
                linked.as_ref() == Some(&other.name) || other.dns_names(network).iter().any(is_named)
            };
            let addresses = |other: &ContainerRecord| {
                let interface = other.interface().filter(|_| other.networks.contains_key(network) && has_name(other));
                interface.map(|interface| interface.addresses_in(network))
            };
            containers.iter().filter_map(|other| other.read(addresses)).flatten().collect::<Vec<_>>()
        });
        in_networks.find(|addresses| !addresses.is_empty()).unwrap_or_default()
    }

    /// Returns the name of the member of a container's networks that a name in `in-addr.arpa` stands for.
    fn reverse_name(&self, container: &Container, name: &str) -> Option<Name> {
        let reversed: Ipv4Addr = name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
        let address = IpAddr::V4(Ipv4Addr::from_bits(reversed.to_bits().swap_bytes()));
        let networks: Vec<String> =
            container.read(|record| record.networks.keys().filter(|name| *name != BRIDGE).cloned().collect());

        let name = |other: &ContainerRecord| {
            let interface = other.interface()?;
            let mut shared = networks.iter().filter(|network| other.networks.contains_key(*network));
            let network = shared.find(|network| interface.addresses_in(network).contains(&address))?;
            Name::parse(&format!("{}.{network}", other.name)).ok()
        };
        self.containers().iter().find_map(|other| other.read(name))
    }

    /// Returns `/etc/hosts` and `/etc/resolv.conf` of a starting container.
    pub(crate) fn name_files(&self, record: &ContainerRecord) -> Result<(String, String)> {
        if let NamespaceMode::Container(other) = NamespaceMode::of(&record.host_config.network_mode) {
            return self.name_files(&self.container(other)?.record());
        }
        // A machine without these files has no entries to pass on.
        let of_node = |path| std::fs::read_to_string(path).unwrap_or_default();
        let is_host = record.networks.contains_key(HOST);

        let mut hosts =
            if is_host { of_node("/etc/hosts").trim_end().to_owned() + "\n" } else { LOOPBACK_HOSTS.to_owned() };
        let gateway = self.network.node_addresses().first().copied();
        for (name, address) in extra_hosts(&record.host_config)? {
            hosts.extend(address.or(gateway).map(|address| format!("{address}\t{name}\n")));
        }
        let (hostname, domain) = (&record.config.hostname, &record.config.domainname);
        let names = if domain.is_empty() { hostname.clone() } else { format!("{hostname}.{domain} {hostname}") };
        let network = record.networks.keys().next().map_or("", String::as_str);
        let addresses = record.interface().map(|interface| interface.addresses_in(network)).unwrap_or_default();
        hosts.extend(addresses.iter().map(|address| format!("{address}\t{names}\n")));

        let servers = if record.interface().is_some() { vec![SERVER.ip()] } else { dns_servers(&record.host_config)? };
        Ok((hosts, resolv_conf(&of_node("/etc/resolv.conf"), &servers, record)))
    }

    /// Returns the variables that `--link` sets on the default network.
    pub(crate) fn link_environment(&self, record: &ContainerRecord) -> Result<Vec<(String, String)>> {
        let mut variables = Vec::new();
        for (other, alias) in record.links().filter(|_| record.networks.contains_key(BRIDGE)) {
            let other = self.container(other)?.record();
            let address = other.interface().and_then(|interface| interface.addresses.first());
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

/// Writes `/etc/resolv.conf`. For each setting that the container lacks, it has that of the node's file.
fn resolv_conf(of_node: &str, servers: &[IpAddr], record: &ContainerRecord) -> String {
    let or_node = |keyword: &str, own: Vec<String>| {
        let lines = of_node
            .lines()
            .map(str::split_whitespace)
            .filter_map(|mut words| (words.next()? == keyword).then_some(words));
        if own.is_empty() { lines.flatten().map(str::to_owned).collect() } else { own }
    };

    let servers = or_node("nameserver", servers.iter().map(ToString::to_string).collect());
    let mut search = or_node("search", record.host_config.dns_search.clone());
    search.retain(|domain| domain != ".");
    let mut options = record.host_config.dns_options.clone();
    // Otherwise the names of containers would be tried with each search domain first.
    if record.interface().is_some() && options.iter().all(|option| !option.starts_with("ndots:")) {
        options.push("ndots:0".to_owned());
    }

    let lists = [("search", search), ("options", or_node("options", options))]
        .into_iter()
        .filter(|(_, words)| !words.is_empty());
    let servers = servers.iter().map(|server| format!("nameserver {server}\n"));
    servers.chain(lists.map(|(keyword, words)| format!("{keyword} {}\n", words.join(" ")))).collect()
}
