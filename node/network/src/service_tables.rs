//! Keeps the kernel's tables of Services equal to what the agent wants, by as few changes as possible: a table that is
//! replaced forgets which client stays with which endpoint.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use std_ext::CollectBTree;

use super::chains::Balancer;
use super::conntrack;
use super::contract::{PortAddress, ServicePort};
use super::elements::{Element, SetName, elements, endpoint_addresses, hairpin, port_of};
use super::error::NetworkError;
use super::family::Family;
use super::held;
use super::netlink::NetlinkSocket;
use super::nft;
use super::rules::{ANY_LAYOUT, FixedRules, LAYOUT, render_removal};
use super::set_elements::{self, Transaction};
use super::tables::TableHandle;

/// Most bytes of one transaction. Larger changes are split between ports, each of which changes as a whole.
const TRANSACTION_MAX: usize = 8 << 20;

/// Rules and elements that the kernel has, as far as this process knows.
#[derive(Debug)]
pub(crate) struct ServiceTables {
    socket: Arc<NetlinkSocket>,
    rules: Option<FixedRules>,
    /// Handles of the tables with these rules.
    handles: Vec<Option<TableHandle>>,
    /// Whether another program has deleted the tables since the last call of [`ServiceTables::take_deletion`].
    was_deleted: bool,
    balancers: BTreeSet<(Family, Balancer)>,
    /// Served ports, sorted; `None` until they are known.
    ports: Option<Arc<[ServicePort]>>,
    /// Number of ports that have an endpoint with this address.
    endpoints: HashMap<IpAddr, usize>,
}

impl ServiceTables {
    /// Uses the network namespace of the calling thread.
    pub(crate) fn open() -> Result<Self, NetworkError> {
        let socket = NetlinkSocket::netfilter().map_err(NetworkError::io("open a netfilter socket"))?;
        Ok(Self {
            socket: Arc::new(socket),
            rules: None,
            handles: Vec::new(),
            was_deleted: false,
            balancers: BTreeSet::new(),
            ports: None,
            endpoints: HashMap::new(),
        })
    }

    /// Whether this process has loaded tables.
    pub(crate) fn is_loaded(&self) -> bool {
        self.rules.is_some()
    }

    /// Whether the tables of an earlier run exist, perhaps of another release.
    pub(crate) fn exist_earlier(&self, rules: &FixedRules) -> Result<bool, NetworkError> {
        self.exist_with(rules, ANY_LAYOUT)
    }

    fn exist_with(&self, rules: &FixedRules, chain: &str) -> Result<bool, NetworkError> {
        let exists = |(family, _)| set_elements::has_chain(&self.socket, &rules.name, family, chain);
        let all = rules.families().map(exists).collect::<io::Result<Vec<bool>>>();
        Ok(all
            .map_err(NetworkError::io(format!("look for the nftables table {}", rules.name)))?
            .into_iter()
            .all(|exists| exists))
    }

    /// Makes the tables equal to these rules and ports, which must be sorted. Also restores tables that another program
    /// has removed.
    pub(crate) async fn apply(&mut self, rules: FixedRules, mut ports: Vec<ServicePort>) -> Result<(), NetworkError> {
        ports.dedup_by_key(|port| (port.address, port.protocol, port.port));
        let ports: Arc<[ServicePort]> = ports.into();
        self.check_deletion()?;
        let result = self.try_apply(&rules, &ports).await;
        if result.is_err() {
            // Elements differ from those that this process knows.
            self.forget();
            return self.try_apply(&rules, &ports).await.inspect_err(|_| self.forget());
        }
        result
    }

    /// Returns whether another program has deleted the tables, and they have not been restored yet.
    pub(crate) fn check_deletion(&mut self) -> Result<bool, NetworkError> {
        if let Some(rules) = &self.rules
            && (self.handles.contains(&None) || self.read_handles(rules)? != self.handles)
        {
            self.forget();
            self.was_deleted = true;
        }
        Ok(self.was_deleted && !self.is_loaded())
    }

    /// Returns whether the tables were deleted since the last call, even if a change of Services has restored them.
    pub(crate) fn take_deletion(&mut self) -> bool {
        std::mem::take(&mut self.was_deleted)
    }

    fn read_handles(&self, rules: &FixedRules) -> Result<Vec<Option<TableHandle>>, NetworkError> {
        rules.families().map(|(family, _)| TableHandle::of(&self.socket, family.number(), &rules.name)).collect()
    }

    /// Ports that are served, as far as this process knows.
    pub(crate) fn ports(&self) -> Option<Arc<[ServicePort]>> {
        self.ports.clone()
    }

    /// Reads everything from the kernel at the next change.
    pub(crate) fn forget(&mut self) {
        self.rules = None;
        self.ports = None;
        self.balancers.clear();
        self.endpoints.clear();
    }

    async fn try_apply(&mut self, rules: &FixedRules, ports: &Arc<[ServicePort]>) -> Result<(), NetworkError> {
        let (removed, added) = compare(self.ports.as_deref().unwrap_or_default(), ports);
        let added: Vec<ServicePort> = added.into_iter().cloned().collect();
        let removed: Vec<ServicePort> = removed.into_iter().cloned().collect();
        self.load_rules(rules, &added).await?;
        if self.ports.is_some() && added.is_empty() && removed.is_empty() {
            return Ok(());
        }
        let is_first = self.ports.is_none();
        let endpoints = self.count_endpoints(&added, &removed);
        let socket = Arc::clone(&self.socket);
        let (name, families) = (rules.name.clone(), rules.families().map(|(family, _)| family).collect::<Vec<_>>());
        let work = move || {
            let mut earlier: Vec<PortAddress> = removed.iter().map(ServicePort::port_address).collect();
            for family in families {
                let is_of_family = |port: &&ServicePort| Family::of(port.address) == family;
                let mut table = TableChange { socket: &socket, name: &name, family, existing: HashMap::new() };
                if is_first {
                    table.read_existing()?;
                    // Services may have been deleted while no agent ran.
                    earlier.extend(table.existing.values().filter_map(|element| port_of(element, family)));
                } else {
                    table.expect_existing(removed.iter().filter(is_of_family), &endpoints.unused);
                }
                table.apply(added.iter().filter(is_of_family), &endpoints.used)?;
            }
            conntrack::delete_stale(&socket, flow_targets(&added, &earlier))
        };
        let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        result.map_err(NetworkError::io(format!("change the nftables table {}", rules.name)))?;
        self.ports = Some(Arc::clone(ports));
        Ok(())
    }

    /// Loads base chains and chains that ports lead to, if they are new.
    async fn load_rules(&mut self, rules: &FixedRules, ports: &[ServicePort]) -> Result<(), NetworkError> {
        let mut text = String::new();
        if self.rules.as_ref() != Some(rules) {
            if self.rules.is_none() && !self.exist_with(rules, LAYOUT)? {
                text = render_removal(&rules.name);
            }
            text.push_str(&rules.render());
        }
        let families: BTreeSet<Family> = rules.families().map(|(family, _)| family).collect_btree();
        let needed = ports.iter().filter_map(|port| Some((Family::of(port.address), Balancer::of(port)?)));
        let needed: BTreeSet<_> = needed.filter(|(family, _)| families.contains(family)).collect_btree();
        for (family, balancer) in needed.difference(&self.balancers) {
            balancer.write(&format!("{} {}", family.keyword(), rules.name), *family, &mut text);
        }
        if !text.is_empty() {
            nft::load(&rules.name, &text).await?;
        }
        if let Some(queue) = rules.queue.filter(|_| self.rules.as_ref() != Some(rules)) {
            for family in &families {
                if let Err(error) = held::lead_to_queue(&self.socket, &rules.name, *family, queue) {
                    tracing::warn!(%error, "connections to Services without pods are refused, and start none: the kernel lacks nft_queue and xt_NFQUEUE");
                }
            }
        }
        if self.rules.as_ref() != Some(rules) {
            self.handles = self.read_handles(rules)?;
        }
        self.rules = Some(rules.clone());
        self.balancers.extend(needed);
        Ok(())
    }

    fn count_endpoints(&mut self, added: &[ServicePort], removed: &[ServicePort]) -> EndpointChange {
        let mut change = EndpointChange::default();
        for address in added.iter().flat_map(endpoint_addresses) {
            let count = self.endpoints.entry(address).or_default();
            *count += 1;
            if *count == 1 {
                change.used.push(address);
            }
        }
        for address in removed.iter().flat_map(endpoint_addresses) {
            if let Some(count) = self.endpoints.get_mut(&address) {
                *count -= 1;
                if *count == 0 {
                    self.endpoints.remove(&address);
                    change.unused.push(address);
                }
            }
        }
        change
    }
}

/// Addresses that have become endpoints, or are none any more.
#[derive(Debug, Default)]
struct EndpointChange {
    used: Vec<IpAddr>,
    unused: Vec<IpAddr>,
}

/// Returns the changed ports with the endpoints to which their flows may still lead. A port that remains without endpoints
/// is left out, since its clients could not get another one. `added` is sorted.
fn flow_targets<'a>(
    added: &'a [ServicePort],
    earlier: &'a [PortAddress],
) -> impl Iterator<Item = (PortAddress, &'a [(IpAddr, u16)])> {
    let is_gone = |port: &PortAddress| added.binary_search_by_key(port, ServicePort::port_address).is_err();
    let gone = earlier.iter().copied().filter(is_gone).map(|port| (port, &[][..]));
    let served = added.iter().filter(|port| !port.serving.is_empty());
    served.map(|port| (port.port_address(), port.serving.as_slice())).chain(gone)
}

/// Returns the ports that only the first list has, and those that only the second one has. Both are sorted.
fn compare<'a>(old: &'a [ServicePort], new: &'a [ServicePort]) -> (Vec<&'a ServicePort>, Vec<&'a ServicePort>) {
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
    loop {
        let order = match (old.peek(), new.peek()) {
            (Some(a), Some(b)) => a.cmp(b),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (None, None) => return (removed, added),
        };
        if order.is_le() {
            let port = old.next();
            removed.extend(port.filter(|_| order.is_lt()));
        }
        if order.is_ge() {
            let port = new.next();
            added.extend(port.filter(|_| order.is_gt()));
        }
    }
}

/// Changes of one table.
struct TableChange<'a> {
    socket: &'a NetlinkSocket,
    name: &'a str,
    family: Family,
    /// Elements that the kernel has and that may have to go, by set and key.
    existing: HashMap<(&'static str, Vec<u8>), Element>,
}

impl TableChange<'_> {
    fn read_existing(&mut self) -> io::Result<()> {
        for (set, destination) in SetName::all() {
            let elements = set_elements::list(self.socket, self.name, self.family, set.text(destination))?;
            self.expect(elements);
        }
        Ok(())
    }

    fn expect_existing<'p>(&mut self, removed: impl Iterator<Item = &'p ServicePort>, unused: &[IpAddr]) {
        self.expect(removed.flat_map(elements));
        self.expect(self.hairpins(unused));
    }

    fn expect(&mut self, elements: impl IntoIterator<Item = Element>) {
        self.existing.extend(elements.into_iter().map(|element| ((element.set, element.key.clone()), element)));
    }

    fn hairpins(&self, addresses: &[IpAddr]) -> Vec<Element> {
        addresses
            .iter()
            .filter(|address| Family::of(**address) == self.family)
            .map(|address| hairpin(*address))
            .collect()
    }

    /// Adds the elements of ports, and deletes all others that exist.
    fn apply<'p>(mut self, added: impl Iterator<Item = &'p ServicePort>, used: &[IpAddr]) -> io::Result<()> {
        let mut transaction = Transaction::new(self.name, self.family);
        let hairpins = self.hairpins(used);
        for wanted in std::iter::once(hairpins).chain(added.map(elements)) {
            let (mut outdated, mut missing) = (Vec::new(), Vec::new());
            for element in wanted {
                let old = self.existing.remove(&(element.set, element.key.clone()));
                if old.as_ref() != Some(&element) {
                    outdated.extend(old);
                    missing.push(element);
                }
            }
            transaction.delete(&outdated);
            transaction.add(&missing);
            if transaction.len() > TRANSACTION_MAX {
                std::mem::replace(&mut transaction, Transaction::new(self.name, self.family)).commit(self.socket)?;
            }
        }
        let mut rest: Vec<Element> = self.existing.into_values().collect();
        rest.sort_unstable();
        transaction.delete(&rest);
        transaction.commit(self.socket)
    }
}

#[cfg(test)]
mod tests;
