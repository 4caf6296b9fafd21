//! Routes to the ranges of Services. With them, packets of the node's own processes to a Service address have the right
//! source, also on a machine without a default route. The nftables rules redirect the packets to an endpoint, or reject
//! them.
//!
//! The kernel is the only record of these routes: they are those that lead to the loopback with an address of the node
//! as source.

use std::net::IpAddr;

use api::ip_range::IpRange;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType};
use rtnetlink::Handle;

use super::error::NetworkError;
use super::links::{LOOPBACK, errno, link_route};

/// Metric of the routes, which gives them the lowest priority: an added range must not hide a network of the same
/// prefix that the machine is in.
const METRIC: u32 = 0x7fff_ffff;

/// Replaces the routes by those to exactly these ranges, from the node's own addresses.
pub(crate) async fn set(handle: &Handle, node_addresses: &[IpAddr], ranges: &[IpRange]) -> Result<(), NetworkError> {
    let existing = list_ranges(handle, node_addresses).await?;
    for &range in ranges.iter().filter(|range| !existing.contains(range)) {
        add(handle, node_addresses, range).await?;
    }
    for &range in existing.iter().filter(|range| !ranges.contains(range)) {
        let message = link_route(LOOPBACK, range.address, range.prefix_length, source(node_addresses, range.address));
        match handle.route().del(message).execute().await {
            Err(error) if errno(&error) != -libc::ESRCH => {
                return Err(NetworkError::netlink(format!("delete the route to {range}"))(error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Adds missing routes and keeps the others, because Services of an earlier run are still served.
pub(crate) async fn extend(handle: &Handle, node_addresses: &[IpAddr], ranges: &[IpRange]) -> Result<(), NetworkError> {
    let existing = list_ranges(handle, node_addresses).await?;
    for range in ranges.iter().filter(|range| !existing.contains(range)) {
        add(handle, node_addresses, *range).await?;
    }
    Ok(())
}

async fn add(handle: &Handle, node_addresses: &[IpAddr], range: IpRange) -> Result<(), NetworkError> {
    // Without an address of this family there are no rules for it either.
    let Some(source) = source(node_addresses, range.address) else { return Ok(()) };
    let mut message = link_route(LOOPBACK, range.address, range.prefix_length, Some(source));
    message.attributes.push(RouteAttribute::Priority(METRIC));
    let attempt = format!("route {range} to the loopback");
    handle.route().replace(message).execute().await.map_err(NetworkError::netlink(attempt))
}

fn source(node_addresses: &[IpAddr], base: IpAddr) -> Option<IpAddr> {
    node_addresses.iter().find(|source| source.is_ipv4() == base.is_ipv4()).copied()
}

/// Returns the ranges that have a route.
async fn list_ranges(handle: &Handle, node_addresses: &[IpAddr]) -> Result<Vec<IpRange>, NetworkError> {
    let routes = list_own_routes(handle, node_addresses).await?.into_iter();
    Ok(routes
        .filter(|(_, route)| route.attributes.contains(&RouteAttribute::Oif(LOOPBACK)))
        .map(|(range, _)| range)
        .collect())
}

/// Returns the routes that have an address of the node as source, with the ranges to which they lead.
pub(crate) async fn list_own_routes(
    handle: &Handle,
    node_addresses: &[IpAddr],
) -> Result<Vec<(IpRange, RouteMessage)>, NetworkError> {
    let mut own_routes = Vec::new();
    for source in node_addresses {
        let family = if source.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        let routes = crate::links::dump(|| handle.route().dump().match_family(family).execute()).await;
        for route in routes.map_err(NetworkError::netlink("list routes"))? {
            own_routes.extend(range_of(&route, *source).map(|range| (range, route)));
        }
    }
    Ok(own_routes)
}

/// Returns the range to which a route leads, if it has the source `source_address`.
fn range_of(route: &RouteMessage, source_address: IpAddr) -> Option<IpRange> {
    let RouteHeader { table, kind, destination_prefix_length: length, .. } = route.header;
    let has_source = |attribute: &RouteAttribute| match attribute {
        RouteAttribute::PrefSource(source) => address(source) == Some(source_address),
        _ => false,
    };
    let is_unicast = table == RouteHeader::RT_TABLE_MAIN && kind == RouteType::Unicast;
    if !is_unicast || !route.attributes.iter().any(has_source) {
        return None;
    }
    let destination = route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(destination) => address(destination),
        _ => None,
    });
    // A default route has no destination.
    let unspecified = if source_address.is_ipv4() { IpAddr::from([0; 4]) } else { IpAddr::from([0; 16]) };
    Some(IpRange { address: destination.unwrap_or(unspecified), prefix_length: length })
}

pub(crate) fn address(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}
