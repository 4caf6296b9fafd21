//! The pools of addresses in the ConfigMap `kube-system/load-balancer-pools`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::change::Change;
use api::ip_family::IpFamily;
use api::ip_range::{IpRange, to_number};
use api::meta::{Key, Resource, Timestamp};
use api::view::{Event, View};
use api::{json, pod_cidr};
use serde_json::Value;

use crate::decision::{Decision, DecodeError};
use crate::service_cidr;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "load-balancer-pools";
/// The ConfigMap in messages.
pub(super) const CONFIG_MAP: &str = "ConfigMap kube-system/load-balancer-pools";

/// The ConfigMap's key, whether it exists or not.
pub(super) fn key() -> Option<Key> {
    Key::new(&Resource::new("", "configmaps"), NAMESPACE, NAME).ok()
}

/// The ConfigMap's key, if it exists.
pub(crate) fn all(view: &View) -> Vec<Key> {
    view.find("", "configmaps", NAMESPACE, NAME).map(|record| record.key.clone()).into_iter().collect()
}

/// Whether this is the key of the ConfigMap.
pub(super) fn is_config_map(key: &Key) -> bool {
    (key.namespace(), key.name()) == (NAMESPACE, NAME) && key.is_resource("", "configmaps")
}

/// The ConfigMap, after it has changed.
pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    if event.key().is_some_and(is_config_map) { all(view) } else { Vec::new() }
}

/// Reports what is wrong with the pools.
pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if let (Some(record), Some(pools)) = (view.get(key), Pools::read(view)?) {
        for problem in pools.invalid.into_values() {
            decision.change(Change::Event {
                about: key.clone(),
                uid: record.header.uid.clone(),
                warning: true,
                reason: "InvalidAddressPool",
                message: problem,
            });
        }
    }
    Ok(decision)
}

/// A range of addresses of one family, as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AddressRange {
    /// The range's first address, as the only one of its prefix.
    first: IpRange,
    last: u128,
}

impl AddressRange {
    /// Parses `192.0.2.10-192.0.2.20`, a CIDR or one address.
    fn parse(text: &str) -> Result<Self, String> {
        if text.contains('/') {
            let range = IpRange::parse(text).ok_or_else(|| format!("`{text}` is not a CIDR"))?;
            return Ok(Self { first: single(range.first()), last: range.bounds().1 });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let address = |text: &str| text.trim().parse::<IpAddr>().map_err(|_| format!("`{text}` is not an IP address"));
        let (first, last) = (address(first)?, address(last)?);
        if IpFamily::of(first) != IpFamily::of(last) || to_number(first) > to_number(last) {
            return Err(format!("`{text}` ends at a lower address than it starts"));
        }
        Ok(Self { first: single(first), last: to_number(last) })
    }

    fn family(&self) -> IpFamily {
        IpFamily::of(self.first.address)
    }

    fn start(&self) -> u128 {
        to_number(self.first.address)
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.family() == IpFamily::of(address) && (self.start()..=self.last).contains(&to_number(address))
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.family() == other.family() && self.start() <= other.last && other.start() <= self.last
    }

    fn addresses(self) -> impl Iterator<Item = IpAddr> {
        (self.start()..=self.last).map(move |number| self.first.to_address(number))
    }
}

fn single(address: IpAddr) -> IpRange {
    IpRange { address, prefix_length: if address.is_ipv4() { 32 } else { 128 } }
}

/// All pools, by name.
#[derive(Debug, Default)]
pub(super) struct Pools {
    valid: BTreeMap<String, Vec<AddressRange>>,
    /// Pools that cannot be used, with the reason.
    invalid: BTreeMap<String, String>,
}

/// The pools from which a Service may get an address.
#[derive(Clone, Copy, Debug)]
pub(super) enum Choice<'a> {
    Any,
    Named(&'a str),
}

impl Choice<'_> {
    fn includes(self, pool: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Named(name) => name == pool,
        }
    }
}

impl Pools {
    /// Reads the ConfigMap; `None` if it does not exist.
    pub(super) fn read(view: &View) -> Result<Option<Self>, DecodeError> {
        let Some(record) = view.find("", "configmaps", NAMESPACE, NAME) else { return Ok(None) };
        let config: Value = record.decode()?;
        let reserved = reserved_ranges(view)?;
        let mut pools = Self::default();
        for (name, ranges) in json::entries(&config, "/data") {
            match pools.check(ranges.as_str().unwrap_or_default(), &reserved) {
                Ok(ranges) => drop(pools.valid.insert(name.to_owned(), ranges)),
                Err(problem) => {
                    drop(pools.invalid.insert(name.to_owned(), format!("pool `{name}` of {CONFIG_MAP}: {problem}")));
                }
            }
        }
        Ok(Some(pools))
    }

    fn check(&self, text: &str, reserved: &[(AddressRange, &str)]) -> Result<Vec<AddressRange>, String> {
        let parts = text.split([',', '\n']).map(str::trim).filter(|part| !part.is_empty());
        let mut ranges: Vec<AddressRange> = Vec::new();
        for part in parts {
            let range = AddressRange::parse(part)?;
            let used = self.valid.iter().flat_map(|(name, ranges)| ranges.iter().map(move |one| (one, name.as_str())));
            if let Some((_, name)) = used.into_iter().find(|(one, _)| one.overlaps(&range)) {
                return Err(format!("`{part}` overlaps with pool `{name}`"));
            }
            if let Some((_, owner)) = reserved.iter().find(|(one, _)| one.overlaps(&range)) {
                return Err(format!("`{part}` overlaps with {owner}"));
            }
            if ranges.iter().any(|one| one.overlaps(&range)) {
                return Err(format!("`{part}` overlaps with another range of this pool"));
            }
            ranges.push(range);
        }
        if ranges.is_empty() { Err("there are no addresses".to_owned()) } else { Ok(ranges) }
    }

    /// Whether an address is in a pool.
    pub(super) fn contains(&self, address: IpAddr, choice: Choice<'_>) -> bool {
        let chosen = self.valid.iter().filter(|(name, _)| choice.includes(name));
        chosen.flat_map(|(_, ranges)| ranges).any(|range| range.contains(address))
    }

    /// Whether a Service may keep an address. While its pool has a typing error, it may.
    pub(super) fn allows(&self, address: IpAddr, choice: Choice<'_>) -> bool {
        self.contains(address, choice) || self.invalid.keys().any(|name| choice.includes(name))
    }

    /// Returns a free address, or the reason why there is none.
    pub(super) fn find(
        &self,
        family: IpFamily,
        choice: Choice<'_>,
        is_taken: impl Fn(IpAddr) -> bool,
    ) -> Result<IpAddr, Problem> {
        let pools = match choice {
            Choice::Any => format!("the pools of {CONFIG_MAP}"),
            Choice::Named(name) if self.valid.contains_key(name) || self.invalid.contains_key(name) => {
                format!("pool `{name}` of {CONFIG_MAP}")
            }
            Choice::Named(name) => return Err(("UnknownAddressPool", format!("{CONFIG_MAP} has no pool `{name}`"))),
        };
        let chosen = self.valid.iter().filter(|(name, _)| choice.includes(name)).flat_map(|(_, ranges)| ranges);
        let ranges: Vec<AddressRange> = chosen.copied().filter(|range| range.family() == family).collect();
        if ranges.is_empty() {
            let mut invalid = self.invalid.iter().filter(|(name, _)| choice.includes(name));
            return Err(match invalid.next() {
                Some((_, problem)) => ("InvalidAddressPool", problem.clone()),
                None => ("NoAddressPool", format!("there are no {} addresses in {pools}", family.name())),
            });
        }
        let free = ranges.into_iter().flat_map(AddressRange::addresses).find(|one| is_usable(*one) && !is_taken(*one));
        free.ok_or_else(|| ("AddressPoolExhausted", format!("all {} addresses are taken in {pools}", family.name())))
    }
}

/// Reason and message of a condition.
pub(super) type Problem = (&'static str, String);

/// Some routers and clients refuse addresses that look like a network's or a broadcast. They are given only on request.
fn is_usable(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !matches!(address.octets()[3], 0 | 255),
        IpAddr::V6(_) => true,
    }
}

/// Ranges of addresses that the cluster itself uses.
fn reserved_ranges(view: &View) -> Result<Vec<(AddressRange, &'static str)>, DecodeError> {
    let services = service_cidr::ranges(view)?.into_iter().flat_map(|range| range.pools).map(|pool| pool.range);
    let mut reserved: Vec<(IpRange, &str)> = services.map(|range| (range, "the addresses of Services")).collect();
    if let Some(record) = view.find("", "configmaps", pod_cidr::NAMESPACE, pod_cidr::NAME) {
        let config: Value = record.decode()?;
        let pods = pod_cidr::parse(json::text(&config["data"], &format!("/{}", pod_cidr::RANGES_KEY)));
        reserved.extend(pods.into_iter().map(|range| (range, "the addresses of pods")));
    }
    let range = |range: IpRange| AddressRange { first: single(range.first()), last: range.bounds().1 };
    Ok(reserved.into_iter().map(|(cidr, owner)| (range(cidr), owner)).collect())
}
