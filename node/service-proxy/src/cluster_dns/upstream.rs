//! Servers for names outside the cluster: the machine's own, or those of the ConfigMap `kube-system/kube-dns`. Pure,
//! except for reading the machine's file.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use dns::{Name, Upstreams};
use k8s_openapi::api::core::v1::ConfigMap;

use crate::pod_dns::ResolvConf;

/// DNS port.
const PORT: u16 = 53;
/// Address of systemd-resolved, which only the machine itself can ask.
const RESOLVED_STUB: &str = "127.0.0.53";
/// The file in which systemd-resolved lists the servers that it asks.
const RESOLVED_SERVERS: &str = "/run/systemd/resolve/resolv.conf";
/// Keys of the ConfigMap, as the older server kube-dns reads them.
const STUB_DOMAINS: &str = "stubDomains";
const UPSTREAM_SERVERS: &str = "upstreamNameservers";

/// Returns the servers that the machine uses, without `own` addresses, which would ask themselves.
///
/// systemd-resolved comes first, because only it knows which domains belong to a VPN. The servers behind it follow, for the
/// names that it refuses, such as those with a single label, and for a node in another network namespace.
pub(super) fn machine_servers(file: &Path, own: &[IpAddr]) -> Vec<SocketAddr> {
    let servers = |text: &str| {
        let texts = ResolvConf::parse(text).servers;
        texts.iter().filter_map(|text| parse_server(text).ok()).collect::<Vec<_>>()
    };
    let (direct, mut behind) =
        (servers(&std::fs::read_to_string(file).unwrap_or_default()), servers(&read_resolv_conf(file)));

    let is_own = |server: &SocketAddr| own.contains(&server.ip());
    if direct != behind && !behind.iter().any(is_own) {
        behind.splice(..0, parse_server(RESOLVED_STUB).ok());
    }
    behind.retain(|server| !is_own(server));
    behind
}

/// Reads the machine's settings for pods. These cannot reach systemd-resolved, so they get the servers that it asks.
pub(super) fn read_resolv_conf(file: &Path) -> String {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let text = read(file);
    if ResolvConf::parse(&text).servers.iter().any(|server| server == RESOLVED_STUB) {
        let real = read(Path::new(RESOLVED_SERVERS));
        if !ResolvConf::parse(&real).servers.is_empty() {
            return real;
        }
    }
    text
}

/// Settings of the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DnsSettings {
    servers: Option<Vec<SocketAddr>>,
    stub_domains: Vec<(Name, Vec<SocketAddr>)>,
}

impl DnsSettings {
    /// Reads the ConfigMap.
    ///
    /// # Errors
    /// If a value cannot be read. The text names its key.
    pub(super) fn parse(config_map: &ConfigMap) -> Result<Self, String> {
        let value = |key: &str| config_map.data.as_ref()?.get(key).filter(|text| !text.trim().is_empty());
        let mut settings = Self::default();
        if let Some(text) = value(UPSTREAM_SERVERS) {
            let list: Vec<String> = serde_json::from_str(text)
                .map_err(|error| format!("{UPSTREAM_SERVERS}: {error}: expected a list such as [\"192.0.2.1\"]"))?;
            let servers = parse_servers(&list).map_err(|error| format!("{UPSTREAM_SERVERS}: {error}"))?;
            settings.servers = (!servers.is_empty()).then_some(servers);
        }
        if let Some(text) = value(STUB_DOMAINS) {
            let domains: BTreeMap<String, Vec<String>> = serde_json::from_str(text).map_err(|error| {
                format!(
                    "{STUB_DOMAINS}: {error}: expected a map from domains to servers, such as {{\"example.com\": \
                     [\"192.0.2.1\"]}}"
                )
            })?;
            for (domain, list) in domains {
                let name = Name::parse(&domain).map_err(|error| format!("{STUB_DOMAINS}: {error}"))?;
                let servers = parse_servers(&list).map_err(|error| format!("{STUB_DOMAINS}: {domain}: {error}"))?;
                settings.stub_domains.push((name, servers));
            }
        }
        Ok(settings)
    }

    /// The servers to ask, without `own` addresses, which would ask themselves.
    pub(super) fn upstreams(&self, machine: Vec<SocketAddr>, own: &[IpAddr]) -> Upstreams {
        let is_other = |server: &SocketAddr| !own.contains(&server.ip());
        let servers: Vec<SocketAddr> = self.servers.clone().unwrap_or(machine);
        let stub_domains = self.stub_domains.iter().map(|(name, servers)| {
            let servers = servers.iter().copied().filter(is_other).collect();
            (name.clone(), servers)
        });
        Upstreams { servers: servers.into_iter().filter(is_other).collect(), stub_domains: stub_domains.collect() }
    }
}

fn parse_servers(texts: &[String]) -> Result<Vec<SocketAddr>, String> {
    texts.iter().map(|text| parse_server(text)).collect()
}

fn parse_server(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, PORT));
    address
        .or_else(|_| text.parse())
        .map_err(|_| format!("{text:?} is not an IP address: expected 192.0.2.1 or 192.0.2.1:5353"))
}

#[cfg(test)]
mod tests {
    use nix::mount::{MsFlags, mount};
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn settings(key: &str, value: &str) -> Result<DnsSettings, String> {
        let data = Some(BTreeMap::from([(key.to_owned(), value.to_owned())]));
        DnsSettings::parse(&ConfigMap { data, ..ConfigMap::default() })
    }

    #[test]
    fn servers_of_the_configmap_replace_those_of_the_machine() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "nameserver 192.0.2.1\nnameserver 10.96.0.10\nnameserver fe80::1%eth0\n").unwrap();
        let own = ["10.96.0.10".parse().unwrap()];
        let machine = machine_servers(file.path(), &own);
        let servers = |settings: DnsSettings| settings.upstreams(machine.clone(), &own).servers;
        assert_eq!(servers(DnsSettings::default()), ["192.0.2.1:53".parse().unwrap()]);
        let others = settings(UPSTREAM_SERVERS, "[\"192.0.2.2:5353\", \"fd00::1\"]").unwrap();
        assert_eq!(servers(others), ["192.0.2.2:5353".parse().unwrap(), "[fd00::1]:53".parse().unwrap()]);
        let stub = settings(STUB_DOMAINS, "{\"corp.example\": [\"192.0.2.3\"]}").unwrap().upstreams(machine, &own);
        assert_eq!(stub.of(&Name::parse("a.corp.example").unwrap()), ["192.0.2.3:53".parse().unwrap()]);
    }

    /// Plays the files of such a machine in a mount namespace, which needs root.
    #[test]
    fn systemd_resolved_is_asked_before_its_servers_unless_it_asks_the_cluster() {
        let read = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
            mount(None::<&str>, "/run", Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
            let folder = Path::new(RESOLVED_SERVERS).parent().unwrap();
            std::fs::create_dir_all(folder).unwrap();
            // `/etc/resolv.conf` is a link to this file.
            let stub = folder.join("stub-resolv.conf");
            std::fs::write(&stub, "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch corp.example\n").unwrap();
            let without_servers = machine_servers(&stub, &[]);
            std::fs::write(RESOLVED_SERVERS, "nameserver 192.0.2.1\nnameserver fd00::1\nsearch corp.example\n")
                .unwrap();
            [without_servers, machine_servers(&stub, &[]), machine_servers(&stub, &["192.0.2.1".parse().unwrap()])]
        });
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<SocketAddr>>();
        let all = ["127.0.0.53:53", "192.0.2.1:53", "[fd00::1]:53"];
        assert_eq!(read.join().unwrap(), [parse(&all[..1]), parse(&all), parse(&all[2..])]);
    }

    #[test]
    fn errors_name_the_key_and_the_form() {
        let error = |key: &str, value: &str| settings(key, value).unwrap_err();
        assert!(error(UPSTREAM_SERVERS, "192.0.2.1").contains("expected a list such as [\"192.0.2.1\"]"));
        assert_eq!(
            error(UPSTREAM_SERVERS, "[\"dns.example\"]"),
            "upstreamNameservers: \"dns.example\" is not an IP address: expected 192.0.2.1 or 192.0.2.1:5353"
        );
        assert!(error(STUB_DOMAINS, "{\"a..b\": []}").starts_with("stubDomains: \"a..b\" is not a valid domain name"));
        assert!(error(STUB_DOMAINS, "{\"a.b\": [\"x\"]}").starts_with("stubDomains: a.b: \"x\" is not an IP address"));
    }
}
