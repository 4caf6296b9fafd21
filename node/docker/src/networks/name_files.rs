//! `/etc/hosts` and `/etc/resolv.conf` of containers.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::Path;

use dns::containers::NODE_NAMES;
use network::containers::RESOLVER;

use super::{BRIDGE, HOST};
use crate::containers::ContainerRecord;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::spec::NamespaceMode;
use crate::spec::networks::{dns_servers, extra_hosts};

/// The entries of every `/etc/hosts`.
const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";
/// Maximum size of a file that is still updated. The container can write to it.
const FILE_SIZE_MAX: u64 = 1 << 20;

impl Engine {
    /// Returns `/etc/hosts` and `/etc/resolv.conf` of a starting container.
    pub(crate) fn name_files(&self, record: &ContainerRecord) -> Result<(String, String)> {
        if let NamespaceMode::Container(other) = NamespaceMode::of(&record.host_config.network_mode) {
            return self.name_files(&self.container(other)?.record());
        }
        // A machine without these files has no entries to pass on.
        let of_node = |path| fs::read_to_string(path).unwrap_or_default();
        let is_host = record.networks.contains_key(HOST);

        let mut hosts =
            if is_host { of_node("/etc/hosts").trim_end().to_owned() + "\n" } else { LOOPBACK_HOSTS.to_owned() };
        let gateway = self.host_gateways().first().copied();
        for (name, address) in extra_hosts(&record.host_config)? {
            hosts.extend(address.or(gateway).map(|address| format!("{address}\t{name}\n")));
        }

        let servers = match record.attachment() {
            Some(_) => vec![IpAddr::V4(*RESOLVER.ip())],
            None => dns_servers(&record.host_config)?,
        };
        let [further_hosts, further_servers] = self.lines_of_networks(record).map(|lines| lines.concat());
        Ok((hosts + &further_hosts, resolv_conf(&of_node("/etc/resolv.conf"), &servers, record) + &further_servers))
    }

    /// Returns the lines of both files that depend on a container's networks.
    fn lines_of_networks(&self, record: &ContainerRecord) -> [Vec<String>; 2] {
        let mut hosts = own_entries(record);

        // BuildKit and Docker in Docker replace a loopback server by Google's, so they need another one, as they get in Docker's
        // default network. musl asks all servers at once, so the first must have no names of its own.
        let needs_upstreams = record.host_config.privileged
            && record.attachment().is_some()
            && record.networks.keys().eq([BRIDGE])
            && record.links().next().is_none();
        if !needs_upstreams {
            return [hosts, Vec::new()];
        }

        hosts.extend(self.host_gateways().first().map(|gateway| format!("{gateway}\t{}\n", NODE_NAMES.join(" "))));
        let own = dns_servers(&record.host_config).unwrap_or_default();
        let upstreams = if own.is_empty() { &self.config.dns_servers } else { &own };
        [hosts, upstreams.iter().map(|server| format!("nameserver {server}\n")).collect()]
    }

    /// Updates the files of a running container whose networks have changed. The lines that it has written itself stay.
    pub(super) fn update_name_files(&self, earlier: &ContainerRecord, record: &ContainerRecord) -> Result<()> {
        let Some(run) = &record.state.run else { return Ok(()) };
        let changes = self.lines_of_networks(earlier).into_iter().zip(self.lines_of_networks(record));

        for (path, (old, new)) in
            self.runtime.name_files(&run.sandbox).iter().zip(changes).filter(|(_, (old, new))| old != new)
        {
            replace_lines(path, &old, new).map_err(Error::system(format!("update {}", path.display())))?;
        }
        Ok(())
    }
}

/// Changes a file in place, because it is mounted.
fn replace_lines(path: &Path, old: &[String], new: Vec<String>) -> io::Result<()> {
    let mut text = String::new();
    if File::open(path)?.take(FILE_SIZE_MAX).read_to_string(&mut text)? as u64 == FILE_SIZE_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let others = text.lines().map(|line| format!("{line}\n")).filter(|line| !old.contains(line));
    fs::write(path, others.chain(new).collect::<String>())
}

/// Returns the lines of `/etc/hosts` with a container's own name.
fn own_entries(record: &ContainerRecord) -> Vec<String> {
    let (hostname, domain) = (&record.config.hostname, &record.config.domainname);
    let names = if domain.is_empty() { hostname.clone() } else { format!("{hostname}.{domain} {hostname}") };
    record.addresses().iter().map(|address| format!("{address}\t{names}\n")).collect()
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
    if record.attachment().is_some() && options.iter().all(|option| !option.starts_with("ndots:")) {
        options.push("ndots:0".to_owned());
    }

    let lists = [("search", search), ("options", or_node("options", options))]
        .into_iter()
        .filter(|(_, words)| !words.is_empty());
    let servers = servers.iter().map(|server| format!("nameserver {server}\n"));
    servers.chain(lists.map(|(keyword, words)| format!("{keyword} {}\n", words.join(" ")))).collect()
}
