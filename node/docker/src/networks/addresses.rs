//! The addresses and the name of a container's interface in a network.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::ip_range::IpRange;

use super::NetworkRecord;
use crate::containers::ContainerRecord;
use crate::engine::Objects;
use crate::error::{Error, Result};
use crate::model::EndpointSettings;
use crate::spec::network_options::EndpointOptions;
use crate::spec::networks::{static_addresses, subnets};

/// Prefix of the names of interfaces, unless their network has another one.
const INTERFACE_PREFIX: &str = "eth";

impl Objects {
    /// Returns one address for each family in which a network has subnets: the one that was asked for, or the lowest free one.
    pub(super) fn choose_addresses(
        &self,
        network: &NetworkRecord,
        settings: &EndpointSettings,
    ) -> Result<Vec<IpRange>> {
        check_addresses(network, settings)?;
        let (name, subnets, chosen) = (&network.spec.name, network.subnets(), static_addresses(settings)?);

        // Automatic addresses also avoid those that stopped containers will ask for.
        let (mut used, mut wanted) = (BTreeSet::new(), BTreeSet::new());
        for container in self.containers.values().chain(self.build_steps.values()) {
            container.read(|record| {
                used.extend(record.endpoint(name).into_iter().flat_map(|endpoint| endpoint.addresses()));
                wanted.extend(
                    record
                        .networks
                        .get(name)
                        .and_then(|settings| static_addresses(settings).ok())
                        .into_iter()
                        .flatten(),
                );
            });
        }
        let is_taken =
            |address: &&IpAddr| used.contains(*address) || subnets.iter().any(|subnet| subnet.is_reserved(address));
        if let Some(taken) = chosen.iter().find(is_taken) {
            return Err(Error::Forbidden(format!("Address already in use: {taken}")));
        }

        let mut addresses = Vec::new();
        for is_ipv4 in [true, false] {
            let of_family = || subnets.iter().filter(move |subnet| subnet.range.address.is_ipv4() == is_ipv4);
            let free =
                || of_family().find_map(|subnet| subnet.free_address(|it| used.contains(it) || wanted.contains(it)));
            let address = chosen.iter().copied().find(|address| address.is_ipv4() == is_ipv4).or_else(free);

            match address
                .and_then(|address| Some((address, of_family().find(|subnet| subnet.range.contains(address))?)))
            {
                Some((address, subnet)) => addresses.push(IpRange { address, ..subnet.range }),
                None if of_family().next().is_none() => {}
                None => return Err(Error::Conflict(format!("network {name} has no free address"))),
            }
        }
        Ok(addresses)
    }
}

/// Returns the name of a container's next interface: the one that was asked for, or the first free one.
pub(super) fn interface_name(
    record: &ContainerRecord,
    network: &NetworkRecord,
    settings: &EndpointSettings,
) -> Result<String> {
    let present = record.attachment().into_iter().flat_map(|attachment| attachment.endpoints.values());
    let mut taken: Vec<String> = present.map(|endpoint| endpoint.interface.name.clone()).collect();

    if let Some(name) = EndpointOptions::parse(settings)?.interface_name {
        return match taken.contains(&name) {
            true => Err(Error::Conflict(format!("container {} already has an interface {name}", record.name))),
            false => Ok(name),
        };
    }

    taken.extend(record.networks.values().filter_map(|other| EndpointOptions::parse(other).ok()?.interface_name));
    let prefix = network.options().interface_prefix.unwrap_or_else(|| INTERFACE_PREFIX.to_owned());
    Ok((0..=taken.len()).map(|number| format!("{prefix}{number}")).find(|name| !taken.contains(name)).unwrap_or(prefix))
}

/// Refuses chosen addresses that are in no subnet that the user has given to the network. The others can change.
pub(super) fn check_addresses(network: &NetworkRecord, settings: &EndpointSettings) -> Result<()> {
    let subnets = subnets(&network.spec)?;
    let is_outside = |address: &IpAddr| !subnets.iter().any(|subnet| subnet.range.contains(*address));
    static_addresses(settings)?.into_iter().find(is_outside).map_or(Ok(()), |address| {
        Err(Error::Invalid(format!(
            "network {} has no subnet with the address {address}: create the network with --subnet",
            network.spec.name
        )))
    })
}
