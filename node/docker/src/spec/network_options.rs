//! The driver options of networks, and those of a container in a network.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use network::containers::{IpvlanFlag, IpvlanMode, MacvlanMode, Uplink};

use crate::error::{Error, Result};
use crate::model::{EndpointSettings, NetworkSpec};

/// Prefix of the options that change how Docker builds a network. Others are only stored.
const PREFIX: &str = "com.docker.network.";
/// The option with the name of a network's bridge.
pub(crate) const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
/// Maximum length of the name of an interface (`IFNAMSIZ`, without the final zero).
const INTERFACE_NAME_MAX: usize = 15;
/// The MTUs that a veth pair can have.
const MTUS: RangeInclusive<u32> = 68..=65_535;

/// The options of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkOptions {
    pub(crate) bridge_name: Option<String>,
    pub(crate) mtu: Option<u32>,
    /// Whether its members cannot connect to each other (`enable_icc=false`).
    pub(crate) is_isolated: bool,
    /// Whether its members keep their addresses towards other machines (`enable_ip_masquerade=false`).
    pub(crate) keeps_source: bool,
    /// The address of published ports that name none.
    pub(crate) binding_address: Option<IpAddr>,
    pub(crate) has_ipv6: Option<bool>,
    /// Prefix of the names of interfaces in containers.
    pub(crate) interface_prefix: Option<String>,
    /// The parent of a macvlan or ipvlan network. One without a parent gets a bridge that leads nowhere.
    pub(crate) parent: Option<Uplink>,
}

/// The options of a container in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EndpointOptions {
    pub(crate) interface_name: Option<String>,
    /// Kernel settings of the interface: a directory such as `ipv4/conf`, a name and a value.
    pub(crate) sysctls: Vec<(String, String, String)>,
}

impl NetworkOptions {
    pub(crate) fn parse(network: &NetworkSpec) -> Result<Self> {
        let mut options = Self { parent: parent(network)?, ..Self::default() };
        for (name, value) in &network.options {
            let Some(short) = name.strip_prefix(PREFIX) else { continue };
            let flag = || boolean(value).ok_or_else(|| Error::invalid(name, value, "true or false"));

            match short {
                "enable_ipv6" => options.has_ipv6 = Some(flag()?),
                "container_iface_prefix" => options.interface_prefix = Some(interface_name(name, value)?),
                "enable_ipv4" if flag()? => {}
                _ if options.parent.is_some() => return Err(unsupported(name, value)),

                "bridge.name" if value.is_empty() => {}
                "bridge.name" => options.bridge_name = Some(interface_name(name, value)?),
                "bridge.enable_icc" => options.is_isolated = !flag()?,
                "bridge.enable_ip_masquerade" => options.keeps_source = !flag()?,
                "bridge.host_binding_ipv4" => {
                    options.binding_address =
                        Some(value.parse().map_err(|_| Error::invalid(name, value, "an IP address"))?);
                }
                "driver.mtu" if value == "0" => {}
                "driver.mtu" => {
                    let mtu = value.parse().ok().filter(|mtu| MTUS.contains(mtu));
                    options.mtu = Some(mtu.ok_or_else(|| Error::invalid(name, value, "a number from 68 to 65535"))?);
                }
                "bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6" if value == "nat" => {}
                "bridge.default_bridge" | "bridge.inhibit_ipv4" if !flag()? => {}
                _ => return Err(unsupported(name, value)),
            }
        }
        Ok(options)
    }
}

fn parent(network: &NetworkSpec) -> Result<Option<Uplink>> {
    let options = &network.options;
    let uplink = |name| match network.driver.as_str() {
        "macvlan" => {
            use MacvlanMode::{Bridge, Passthru, Private, Vepa};
            let modes = [("bridge", Bridge), ("private", Private), ("vepa", Vepa), ("passthru", Passthru)];
            choice(options, "macvlan_mode", &modes).map(|mode| Uplink::Macvlan(name, mode))
        }
        _ => {
            let modes = [("l2", IpvlanMode::L2), ("l3", IpvlanMode::L3), ("l3s", IpvlanMode::L3S)];
            let flags = [("bridge", IpvlanFlag::Bridge), ("private", IpvlanFlag::Private), ("vepa", IpvlanFlag::Vepa)];
            Ok(Uplink::Ipvlan(name, choice(options, "ipvlan_mode", &modes)?, choice(options, "ipvlan_flag", &flags)?))
        }
    };
    if !matches!(network.driver.as_str(), "macvlan" | "ipvlan") {
        return Ok(None);
    }

    match (options.get("parent").filter(|name| !name.is_empty()), uplink(String::new())?) {
        (Some(name), _) => uplink(interface_name("parent", name)?).map(Some),
        (None, Uplink::Macvlan(_, MacvlanMode::Bridge) | Uplink::Ipvlan(_, _, IpvlanFlag::Bridge)) => Ok(None),
        (None, _) => {
            Err(Error::Invalid(format!("this mode of {} needs a parent: add --opt parent=INTERFACE", network.driver)))
        }
    }
}

/// Returns the value that an option selects; the first one by default.
fn choice<T: Copy>(options: &BTreeMap<String, String>, name: &str, choices: &[(&str, T)]) -> Result<T> {
    let text = options.get(name).map_or("", String::as_str);
    let chosen = choices.iter().find(|(known, _)| text.is_empty() || *known == text).map(|(_, value)| *value);
    chosen.ok_or_else(|| {
        Error::invalid(name, text, &choices.iter().map(|(known, _)| *known).collect::<Vec<_>>().join(" or "))
    })
}

impl EndpointOptions {
    pub(crate) fn parse(endpoint: &EndpointSettings) -> Result<Self> {
        let mut options = Self::default();
        for (name, value) in endpoint.driver_opts.iter().flatten() {
            match name.strip_prefix(PREFIX) {
                Some("endpoint.ifname") => options.interface_name = Some(interface_name(name, value)?),
                Some("endpoint.sysctls") => {
                    options.sysctls = value.split(',').map(interface_sysctl).collect::<Result<_>>()?;
                }
                // Options of networks, which Docker ignores here.
                Some("bridge.enable_icc" | "bridge.enable_ip_masquerade" | "enable_ipv4") if value == "true" => {}
                Some(_) => return Err(unsupported(name, value)),
                None => {}
            }
        }
        Ok(options)
    }
}

fn interface_sysctl(text: &str) -> Result<(String, String, String)> {
    let (name, value) = text.split_once('=').unwrap_or_default();
    let is_plain =
        |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    match name.split('.').collect::<Vec<_>>()[..] {
        ["net", family @ ("ipv4" | "ipv6" | "mpls"), section, "IFNAME" | "ifname", key]
            if is_plain(section) && is_plain(key) =>
        {
            Ok((format!("{family}/{section}"), key.to_owned(), value.to_owned()))
        }
        _ => {
            Err(Error::invalid("sysctl of an interface", text, "a setting such as net.ipv4.conf.IFNAME.log_martians=1"))
        }
    }
}

/// Checks a name that becomes a part of firewall rules and of paths in `/proc/sys`.
fn interface_name(option: &str, name: &str) -> Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    match starts_well
        && name.len() <= INTERFACE_NAME_MAX
        && name.bytes().all(is_allowed)
        && !matches!(name, "all" | "default")
    {
        true => Ok(name.to_owned()),
        false => Err(Error::invalid(
            option,
            name,
            "an interface name of up to 15 letters, digits, dots, dashes and underscores",
        )),
    }
}

/// Parses a boolean as Go does.
fn boolean(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 3]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    is_among(["1", "t", "true"]).then_some(true).or_else(|| is_among(["0", "f", "false"]).then_some(false))
}

fn unsupported(name: &str, value: &str) -> Error {
    Error::unsupported(format!("the network option {name}={value}"))
}
