//! The options that configure and restrict the containers of `RUN`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use builder::contract::RunSettings;
use dockerfile::plan::Network;

use super::Options;
use crate::error::Error;

pub(super) const SECURITY_INSECURE: &str = "security.insecure";
pub(super) const NETWORK_HOST: &str = "network.host";

/// Resource limits that are numbers, each as its option and its field of Docker's `HostConfig`.
const NUMERIC_LIMITS: [(&str, &str); 5] = [
    ("memory", "Memory"),
    ("memswap", "MemorySwap"),
    ("cpushares", "CpuShares"),
    ("cpuperiod", "CpuPeriod"),
    ("cpuquota", "CpuQuota"),
];

/// Resource limits that are strings, likewise.
const CPUSET_LIMITS: [(&str, &str); 2] = [("cpusetcpus", "CpusetCpus"), ("cpusetmems", "CpusetMems")];

pub(super) fn parse(options: &mut Options, entitlements: &[String]) -> Result<RunSettings, Error> {
    if let Some(name) = entitlements.iter().find(|name| ![SECURITY_INSECURE, NETWORK_HOST].contains(&name.as_str())) {
        let advice = "only network.host and security.insecure can be allowed";
        return Err(Error::unsupported(format!("the entitlement {name:?}"), advice));
    }
    if options.take("cgroup-parent").is_some() {
        return Err(Error::unsupported("--cgroup-parent", "remove it"));
    }

    let network = match options.take("force-network-mode").as_deref() {
        None | Some("sandbox") => None,
        Some("none") => Some(Network::None),
        Some("host") if entitlements.iter().any(|name| name == NETWORK_HOST) => Some(Network::Host),
        Some("host") => return Err(Error::MissingEntitlement(NETWORK_HOST)),
        Some(other) => return Err(Error::invalid("--network", other, "default, none or host")),
    };
    let hosts = options.take_list("add-hosts").unwrap_or_default();
    let ulimits = options.take_list("ulimit").unwrap_or_default();

    Ok(RunSettings {
        network,
        named_network: None,
        extra_hosts: hosts.iter().map(|host| extra_host(host)).collect::<Result<_, _>>()?,
        shm_size: take_number(options, "shm-size")?.filter(|&size| size > 0),
        ulimits: ulimits.iter().map(|limit| ulimit(limit)).collect::<Result<_, _>>()?,
        resources: resources(options)?,
    })
}

/// Translates `name=address`.
fn extra_host(text: &str) -> Result<String, Error> {
    let is_name =
        |name: &str| !name.is_empty() && !name.contains(|letter: char| letter.is_whitespace() || letter == ':');
    match text.split_once('=') {
        Some((name, address)) if is_name(name) && address.parse::<IpAddr>().is_ok() => Ok(format!("{name}:{address}")),
        _ => Err(Error::invalid("--add-host", text, "NAME=ADDRESS")),
    }
}

/// Parses `name=soft[:hard]`.
fn ulimit(text: &str) -> Result<(String, i64, i64), Error> {
    let parsed = text.split_once('=').and_then(|(name, limits)| {
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some((name.to_owned(), soft.parse().ok()?, hard.parse().ok()?))
    });
    parsed.ok_or_else(|| Error::invalid("--ulimit", text, "NAME=SOFT[:HARD]"))
}

fn resources(options: &mut Options) -> Result<BTreeMap<String, String>, Error> {
    let mut fields = BTreeMap::new();
    for (option, field) in NUMERIC_LIMITS {
        fields.extend(take_number::<i64>(options, option)?.map(|number| (field.to_owned(), number.to_string())));
    }
    for (option, field) in CPUSET_LIMITS {
        fields.extend(options.take(option).map(|set| (field.to_owned(), serde_json::Value::from(set).to_string())));
    }
    Ok(fields)
}

fn take_number<T: FromStr>(options: &mut Options, name: &str) -> Result<Option<T>, Error> {
    options.take(name).map(|text| text.parse().map_err(|_| Error::invalid(name, &text, "an integer"))).transpose()
}
