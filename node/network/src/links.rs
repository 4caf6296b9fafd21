//! Links, addresses and routes, by netlink.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use futures::TryStreamExt;
use netlink_packet_route::address::AddressHeaderFlags;
use netlink_packet_route::link::{InfoData, InfoVeth, LinkAttribute, LinkMessage};
use netlink_packet_route::route::{RouteScope, RouteType};
use rtnetlink::{Error, Handle, LinkMessageBuilder, LinkUnspec, LinkVeth, RouteMessageBuilder};

use super::allocation::Allocation;
use super::config::NetworkConfig;
use super::error::NetworkError;
use super::neighbours::{self, LinkAddress, pod_link_address};
use super::{mtu, netns, sysctls};

/// Gateway of every pod. The node's end of each veth pair has this address, and it is not visible beyond the pair.
const GATEWAY_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
/// The same for IPv6.
const GATEWAY_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// Index of the loopback interface, which is the first in every namespace. A pod's interface is requested as the
/// second.
pub(crate) const LOOPBACK: u32 = 1;
/// Index of the pod's interface in its own namespace.
const POD_LINK: u32 = 2;

/// Opens a netlink socket in the network namespace of the calling thread. Must be called within an async runtime.
pub(crate) fn connect() -> Result<Handle, NetworkError> {
    let (connection, handle, _) = rtnetlink::new_connection().map_err(NetworkError::io("open a netlink socket"))?;
    // The task ends when the last handle is dropped.
    tokio::spawn(connection);
    Ok(handle)
}

/// Returns a link, if it exists.
pub(crate) async fn find(handle: &Handle, name: &str) -> Result<Option<LinkMessage>, NetworkError> {
    match handle.link().dump().match_name(name.to_owned()).execute().try_next().await {
        Err(error) if errno(&error) == -libc::ENODEV => Ok(None),
        found => found.map_err(NetworkError::netlink(format!("look for link {name}"))),
    }
}

/// Returns the link with this index, if it exists.
pub(crate) async fn find_by_index(handle: &Handle, index: u32) -> Result<Option<LinkMessage>, NetworkError> {
    match handle.link().dump().match_ifindex(index).execute().try_next().await {
        Err(error) if errno(&error) == -libc::ENODEV => Ok(None),
        found => found.map_err(NetworkError::netlink(format!("look for link {index}"))),
    }
}

/// Maximum number of attempts at a dump.
const DUMP_ATTEMPTS_MAX: usize = 50;
/// Delay between these attempts.
const DUMP_PAUSE: std::time::Duration = std::time::Duration::from_millis(10);

/// Collects a dump. It starts again if a change interrupts it, or if the socket is still sending an earlier one.
pub(crate) async fn dump<T, S>(request: impl Fn() -> S) -> Result<Vec<T>, Error>
where
    S: futures::Stream<Item = Result<T, Error>>,
{
    for _ in 1..DUMP_ATTEMPTS_MAX {
        match request().try_collect().await {
            Err(error) if matches!(error, Error::IncompleteDump) || errno(&error) == -libc::EBUSY => {}
            result => return result,
        }
        tokio::time::sleep(DUMP_PAUSE).await;
    }
    request().try_collect().await
}

/// Returns a link that must exist.
pub(crate) async fn existing(handle: &Handle, name: &str) -> Result<LinkMessage, NetworkError> {
    find(handle, name).await?.ok_or_else(|| NetworkError::NoInterface(name.to_owned()))
}

/// Returns the index of a link, if it exists.
pub(crate) async fn index(handle: &Handle, name: &str) -> Result<Option<u32>, NetworkError> {
    Ok(find(handle, name).await?.map(|link| link.header.index))
}

pub(crate) fn name_of(link: &LinkMessage) -> Option<&str> {
    link.attributes.iter().find_map(|it| if let LinkAttribute::IfName(name) = it { Some(name.as_str()) } else { None })
}

/// Returns a closure for `map_err` of the creation of a link whose type needs a kernel module.
pub(crate) fn creation_error(name: &str, module: &'static str) -> impl FnOnce(Error) -> NetworkError {
    let failed = NetworkError::netlink(format!("create link {name}"));
    move |error| if errno(&error) == -libc::EOPNOTSUPP { NetworkError::NoModule(module) } else { failed(error) }
}

/// Connects a namespace: creates the veth pair, and sets addresses and routes on both sides.
pub(crate) async fn attach(
    handle: &Handle,
    namespace: &OwnedFd,
    allocation: &Allocation,
    config: &NetworkConfig,
) -> Result<(), NetworkError> {
    let sources = config.node_addresses();
    let pod_address = pod_link_address(&allocation.addresses);
    make_pair(handle, namespace, &allocation.interface, pod_address, config.pod_mtu.unwrap_or(mtu::ETHERNET)).await?;
    // The link gets a link-local address as soon as the pod's side is up. Removing that address again would make the kernel
    // scan its whole table of tracked connections.
    sysctls::set_ipv6(&allocation.interface, allocation.addresses.iter().any(IpAddr::is_ipv6))?;

    // Each side waits for a dozen replies of the kernel, and neither needs the other.
    let node = async {
        let link = configure_node(handle, allocation, &sources).await?;
        for address in &allocation.addresses {
            neighbours::add(handle, link, *address, pod_address).await?;
        }
        Ok(())
    };
    let pod = async {
        let inside = connect_inside(&netns::descriptor_path(namespace)).await?;
        configure_pod(&inside, &allocation.addresses).await
    };
    futures::try_join!(node, pod)?;
    Ok(())
}

/// Configures the node's side of a pair: the gateway's addresses on it, and routes to the pod's addresses. Returns the
/// index of the link.
pub(crate) async fn configure_node(
    handle: &Handle,
    allocation: &Allocation,
    sources: &[IpAddr],
) -> Result<u32, NetworkError> {
    let name = &allocation.interface;
    let link = existing(handle, name).await?.header.index;
    for address in &allocation.addresses {
        let gateway = gateway(*address);
        add_address(handle, link, gateway, host_length(gateway)).await?;
        let source = sources.iter().find(|source| source.is_ipv4() == address.is_ipv4()).copied();
        route_to_link(handle, link, *address, host_length(*address), source).await?;
    }
    route_loopback(name)?;
    Ok(link)
}

/// Lets programs of the node reach host ports of a pod at 127.0.0.1. A rule keeps pods from the node's loopback.
pub(crate) fn route_loopback(name: &str) -> Result<(), NetworkError> {
    sysctls::set_for_interface("ipv4/conf", name, "route_localnet", "1")
}

/// Deletes a link, if it exists.
pub(crate) async fn delete(handle: &Handle, name: &str) -> Result<(), NetworkError> {
    let Some(index) = index(handle, name).await? else { return Ok(()) };
    match handle.link().del_ifindex(index).execute().await {
        Err(error) if errno(&error) != -libc::ENODEV => {
            Err(NetworkError::netlink(format!("delete link {name}"))(error))
        }
        _ => Ok(()),
    }
}

/// Adds the node's own addresses towards pods to the loopback interface.
pub(crate) async fn add_node_addresses(handle: &Handle, own: &[IpAddr]) -> Result<(), NetworkError> {
    set_up(handle, LOOPBACK).await?;
    for address in own {
        add_address(handle, LOOPBACK, *address, host_length(*address)).await?;
    }
    Ok(())
}

/// Removes the addresses that [`add_node_addresses`] added.
pub(crate) async fn remove_node_addresses(handle: &Handle, own: &[IpAddr]) -> Result<(), NetworkError> {
    for address in own {
        remove_address(handle, LOOPBACK, *address).await?;
    }
    Ok(())
}

/// Removes a single address from a link, if it has it.
async fn remove_address(handle: &Handle, index: u32, address: IpAddr) -> Result<(), NetworkError> {
    match handle.address().del_ip(index, address, host_length(address)).execute().await {
        Err(error) if errno(&error) != -libc::EADDRNOTAVAIL => {
            Err(NetworkError::netlink(format!("delete address {address}"))(error))
        }
        _ => Ok(()),
    }
}

/// Creates both ends with one message, the pod's directly in its namespace. (A request with the peer already up fails.)
async fn make_pair(
    handle: &Handle,
    namespace: &OwnedFd,
    name: &str,
    pod_address: LinkAddress,
    mtu: u32,
) -> Result<(), NetworkError> {
    let mut peer = LinkMessageBuilder::<LinkUnspec>::new()
        .name("eth0".to_owned())
        .address(pod_address.to_vec())
        .mtu(mtu)
        .setns_by_fd(namespace.as_raw_fd())
        .build();
    peer.header.index = POD_LINK;
    let message = LinkMessageBuilder::<LinkVeth>::new(name, "eth0")
        .up()
        .address(neighbours::GATEWAY.to_vec())
        .mtu(mtu)
        .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
        .build();
    handle.link().add(message).execute().await.map_err(NetworkError::netlink(format!("create link {name}")))
}

/// Opens a netlink socket in the namespace at a path. It can be used from any thread.
pub(crate) async fn connect_inside(netns_path: &Path) -> Result<Handle, NetworkError> {
    let runtime = tokio::runtime::Handle::current();
    let (connection, handle, _) = netns::within(netns_path, move || {
        let _guard = runtime.enter();
        rtnetlink::new_connection()
    })
    .await?;
    tokio::spawn(connection);
    Ok(handle)
}

/// Sets the loopback interface of a pinned namespace up.
pub(crate) async fn raise_loopback(netns_path: &Path) -> Result<(), NetworkError> {
    set_up(&connect_inside(netns_path).await?, LOOPBACK).await
}

/// Configures the interface `eth0` of a further node of this machine, and its way to other networks.
pub(crate) async fn connect_node(
    netns_path: &Path,
    (address, length): (Ipv4Addr, u8),
    router: Ipv4Addr,
) -> Result<(), NetworkError> {
    let handle = connect_inside(netns_path).await?;
    let link = index(&handle, "eth0").await?;
    let link = link.ok_or_else(|| NetworkError::netlink("find the link of a node")(Error::RequestFailed))?;
    set_up(&handle, LOOPBACK).await?;
    set_up(&handle, link).await?;
    add_address(&handle, link, address.into(), length).await?;
    let route = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(router).output_interface(link).build();
    let added = handle.route().add(route).execute().await;
    added.map_err(NetworkError::netlink("add the default route of a node"))
}

async fn configure_pod(handle: &Handle, addresses: &[IpAddr]) -> Result<(), NetworkError> {
    set_up(handle, LOOPBACK).await?;
    set_up(handle, POD_LINK).await?;
    for address in addresses {
        add_address(handle, POD_LINK, *address, host_length(*address)).await?;
    }
    for address in addresses {
        neighbours::add(handle, POD_LINK, gateway(*address), neighbours::GATEWAY).await?;
        let message = match gateway(*address) {
            IpAddr::V4(gateway) => RouteMessageBuilder::<Ipv4Addr>::new_static()
                .gateway(gateway)
                .output_interface(POD_LINK)
                .onlink()
                .build(),
            IpAddr::V6(gateway) => RouteMessageBuilder::<Ipv6Addr>::new_static()
                .gateway(gateway)
                .output_interface(POD_LINK)
                .onlink()
                .build(),
        };
        handle
            .route()
            .replace(message)
            .execute()
            .await
            .map_err(NetworkError::netlink("add the pod's default route"))?;
    }
    Ok(())
}

pub(crate) async fn set_up(handle: &Handle, index: u32) -> Result<(), NetworkError> {
    let message = LinkUnspec::new_with_ifindex(index).up().build();
    handle.link().set(message).execute().await.map_err(NetworkError::netlink(format!("bring link {index} up")))
}

pub(crate) async fn add_address(handle: &Handle, index: u32, address: IpAddr, length: u8) -> Result<(), NetworkError> {
    let mut request = handle.address().replace_ip(index, address, length);
    // Nobody else can have the address, so duplicate detection is switched off. Without this flag IPv6 sends nothing
    // for a second.
    request.message_mut().header.flags |= AddressHeaderFlags::NoDad;
    request.execute().await.map_err(NetworkError::netlink(format!("add address {address} to link {index}")))
}

async fn route_to_link(
    handle: &Handle,
    index: u32,
    base: IpAddr,
    length: u8,
    source: Option<IpAddr>,
) -> Result<(), NetworkError> {
    let message = link_route(index, base, length, source);
    let attempt = format!("route {base}/{length} to link {index}");
    handle.route().replace(message).execute().await.map_err(NetworkError::netlink(attempt))
}

pub(crate) fn link_route(
    index: u32,
    base: IpAddr,
    length: u8,
    source: Option<IpAddr>,
) -> netlink_packet_route::route::RouteMessage {
    let mut builder = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(base, length);
    if let Some(source) = source {
        builder = builder.pref_source(source);
    }
    // IPv6 routes have no scopes.
    let scope = if base.is_ipv4() { RouteScope::Link } else { RouteScope::Universe };
    builder.output_interface(index).scope(scope).kind(RouteType::Unicast).build()
}

fn gateway(family_of: IpAddr) -> IpAddr {
    if family_of.is_ipv4() { GATEWAY_V4.into() } else { GATEWAY_V6.into() }
}

/// Returns the prefix length of a single address.
pub(crate) fn host_length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Returns the negative error number of a refused request, or 0 for other failures.
pub(crate) fn errno(error: &Error) -> i32 {
    match error {
        Error::NetlinkError(message) => message.code,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn an_interrupted_dump_starts_again() {
        let attempts = Cell::new(0);
        let replies = || {
            attempts.set(attempts.get() + 1);
            futures::stream::iter([Ok(1), if attempts.get() < 3 { Err(Error::IncompleteDump) } else { Ok(2) }])
        };

        assert_eq!(dump(replies).await.unwrap(), [1, 2]);
    }
}
