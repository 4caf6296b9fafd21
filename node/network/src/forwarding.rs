//! Finds out who else wants IP forwarding on this machine.
//!
//! The kernel has one switch for each family, and writing 1 to it a second time leaves no trace. So the administrator's wish
//! is read from the sysctl configuration, and that of other programs from their NAT rules.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, io};

use std_ext::CollectBTree;

use super::error::NetworkError;
use super::family::Family;
use super::firewall::{ChainSummary, has_legacy_nat, list_chains};
use super::perimeter::{table_name, transit_chain};
use super::{rules, sysctls};

/// Directories of sysctl.d(5). A file in a later one hides those of the same name.
const DIRECTORIES: [&str; 4] = ["/usr/lib/sysctl.d", "/usr/local/lib/sysctl.d", "/run/sysctl.d", "/etc/sysctl.d"];
/// Files that are applied after those directories.
const FILES: [&str; 2] = ["/etc/sysctl.conf", "/etc/ufw/sysctl.conf"];
/// Another name of `net.ipv4.ip_forward`.
const IPV4_ALIAS: &str = "net.ipv4.conf.all.forwarding";

/// Whether the kernel forwards packets of a family.
#[must_use]
pub fn is_on(is_ipv6: bool) -> bool {
    sysctls::forwarding(is_ipv6).read().is_ok_and(|value| value > 0)
}

/// Whether the machine's sysctl configuration turns forwarding on.
#[must_use]
pub fn is_configured(is_ipv6: bool) -> bool {
    let entries = DIRECTORIES.iter().flat_map(fs::read_dir).flatten().flatten();
    let mut files = BTreeMap::new();
    files.extend(entries.map(|entry| (entry.file_name(), entry.path())));

    let files = files.into_values().filter(|path| path.extension().is_some_and(|extension| extension == "conf"));
    let texts: Vec<String> = files.chain(FILES.map(Into::into)).flat_map(fs::read_to_string).collect();
    turns_on(&texts.join("\n"), is_ipv6)
}

/// Whether the last assignment in a sysctl configuration turns forwarding on.
fn turns_on(configuration: &str, is_ipv6: bool) -> bool {
    let is_switch = |key: &str| {
        let key = key.trim().trim_start_matches('-').replace('/', ".");
        key == sysctls::forwarding(is_ipv6).name || !is_ipv6 && key == IPV4_ALIAS
    };
    let mut assignments = configuration.lines().filter_map(|line| line.split_once('='));
    assignments.rfind(|(key, _)| is_switch(key)).is_some_and(|(_, value)| value.trim_start().starts_with('1'))
}

/// The traces of other programs and clusters in the packet filter.
#[derive(Debug)]
pub(crate) struct OtherUsers {
    /// Families whose forwarding another cluster restricts.
    pub(crate) restricted: BTreeSet<Family>,
    /// Whether a cluster of release 0.3.0 is on this machine.
    pub(crate) has_cluster_without_perimeter: bool,
    /// Whether anybody may translate the sources of forwarded connections.
    has_nat: bool,
}

impl OtherUsers {
    /// Looks at all tables but those whose names begin with `own`.
    pub(crate) async fn read(own: &str) -> Result<Self, NetworkError> {
        let chains =
            tokio::task::spawn_blocking(list_chains).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let mut chains = chains.map_err(NetworkError::io("list the chains of nftables"))?;
        chains.retain(|chain| !chain.table.starts_with(own));

        let is_restricted = |family: &Family| chains.iter().any(|chain| chain.name == transit_chain(*family));
        let lacks_perimeter = |cluster: &ChainSummary| chains.iter().all(|it| it.table != table_name(&cluster.table));
        Ok(Self {
            restricted: Family::ALL.into_iter().filter(is_restricted).collect_btree(),
            has_cluster_without_perimeter: chains.iter().any(|it| it.name == rules::LAYOUT && lacks_perimeter(it)),
            has_nat: chains.iter().any(|chain| chain.is_source_nat) || has_legacy_nat(),
        })
    }

    fn need_forwarding(&self) -> bool {
        self.has_nat || !self.restricted.is_empty()
    }
}

/// Turns off the forwarding of these families, unless somebody else needs it by now.
pub(crate) async fn release(own: &str, families: &BTreeSet<Family>) -> Result<(), NetworkError> {
    let unwanted = families.iter().map(|family| family.is_ipv6()).filter(|is_ipv6| !is_configured(*is_ipv6));
    let switches: Vec<_> = unwanted.map(sysctls::forwarding).collect();
    if switches.is_empty() || OtherUsers::read(own).await?.need_forwarding() {
        return Ok(());
    }

    for switch in &switches {
        fs::write(switch.path(), "0").map_err(NetworkError::io(format!("set {} to 0", switch.name)))?;
    }
    // A cluster that has started meanwhile has found it on.
    if OtherUsers::read(own).await?.need_forwarding() {
        switches.iter().try_for_each(|switch| switch.raise().map(drop))?;
    }
    Ok(())
}

#[test]
fn the_last_assignment_of_the_configuration_decides() {
    for (configuration, expected) in [
        ("#net.ipv4.ip_forward=1\n; net.ipv6.conf.all.forwarding=1", [false, false]),
        ("net.ipv4.ip_forward = 1", [true, false]),
        ("-net/ipv6/conf/all/forwarding=1", [false, true]),
        ("net.ipv4.ip_forward=1\nnet.ipv4.conf.all.forwarding=0\nnet.ipv4.ip_forward_use_pmtu=1", [false, false]),
    ] {
        assert_eq!([false, true].map(|is_ipv6| turns_on(configuration, is_ipv6)), expected, "{configuration}");
    }
}
