//! The network of a sandbox, with blocking netlink requests.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use anyhow::Context;
use nix::sched::{CloneFlags, unshare};
use rtnetlink::packet_core::{Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::RouteNetlinkMessage::{self, NewAddress, NewLink, NewRoute, SetLink};
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::sys::Socket;
use rtnetlink::{AddressMessageBuilder, LinkMessageBuilder, LinkUnspec, LinkVeth, RouteMessageBuilder};

const GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
/// Indexes of the interfaces in a sandbox.
const LOOPBACK: u32 = 1;
const POD_LINK: u32 = 2;
/// Index of the node's end of the first pair.
const FIRST_NODE_LINK: u32 = 100;
/// Room for an acknowledgement, which repeats a refused request.
const REPLY_MAX: usize = 1024;

/// Turns IPv6 off for new links of the current namespace, as Bireme does for the node's end of a pair.
pub(super) fn disable_ipv6() -> anyhow::Result<()> {
    match fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.context("cannot turn IPv6 off"),
    }
}

/// Moves the calling process to a new network namespace, with a route to and from the current one.
pub(super) fn enter_connected_namespace(number: u32) -> anyhow::Result<()> {
    let node = Socket::new(libc::NETLINK_ROUTE)?;
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
    let pod = Socket::new(libc::NETLINK_ROUTE)?;
    let namespace = File::open("/proc/self/ns/net")?;

    let (node_link, address) = (FIRST_NODE_LINK + number, Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number));
    let peer = LinkUnspec::new_with_ifindex(POD_LINK).name("eth0".to_owned()).setns_by_fd(namespace.as_raw_fd());
    let pair = LinkMessageBuilder::<LinkVeth>::new(format!("floor{number}"), "eth0").ifindex(node_link).up();
    request(&node, NewLink(pair.set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer.build())])).build()))?;

    let add_address =
        |link, address| NewAddress(AddressMessageBuilder::<Ipv4Addr>::new().ifindex(link).address(address, 32).build());
    let route = |link| RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(link);
    request(&node, add_address(node_link, GATEWAY))?;
    request(&node, NewRoute(route(node_link).destination_prefix(address, 32).build()))?;

    request(&pod, SetLink(LinkUnspec::new_with_ifindex(LOOPBACK).up().build()))?;
    request(&pod, SetLink(LinkUnspec::new_with_ifindex(POD_LINK).up().build()))?;
    request(&pod, add_address(POD_LINK, address))?;
    request(&pod, NewRoute(route(POD_LINK).gateway(GATEWAY).onlink().build()))
}

/// Sends a request, and waits for its acknowledgement.
fn request(socket: &Socket, payload: RouteNetlinkMessage) -> anyhow::Result<()> {
    let mut message = NetlinkMessage::from(payload);
    message.header.flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE;
    let mut bytes = Vec::new();
    message.emit(&mut bytes)?;
    socket.send(&bytes, 0)?;

    let mut reply = vec![0; REPLY_MAX];
    let length = socket.recv(&mut reply, 0)?;
    match NetlinkMessage::<RouteNetlinkMessage>::deserialize(&reply[..length])?.payload {
        NetlinkPayload::Error(status) if status.is_ack() => Ok(()),
        reply => anyhow::bail!("the kernel replies {reply:?} to {:?}", message.payload),
    }
}
