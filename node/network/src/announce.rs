//! Makes the node answer for addresses of Services on the network that contains them, so that other machines of that
//! network find the Service (ARP and NDP).
//!
//! The kernel answers for addresses that an interface has. They are added for a limited time and renewed, so that a node
//! whose agent has died stops answering, and another one can take over.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;

use api::ip_range::IpRange;
use netlink_packet_route::address::{AddressAttribute, AddressCacheInfo, AddressHeaderFlags, AddressMessage};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, bind, send, socket};
use rtnetlink::Handle;
use std_ext::CollectBTree;

use super::error::NetworkError;
use super::links::{LOOPBACK, errno, host_length};

/// Seconds after which an address that is not renewed ends. The agent renews them every 30 seconds.
const LIFETIME: u32 = 90;

/// Announced addresses, and the index of the interface that has each.
#[derive(Debug, Default)]
pub(crate) struct Announcements(BTreeMap<IpAddr, u32>);

impl Announcements {
    /// Addresses that an earlier process announced.
    pub(crate) fn of_earlier_run(addresses: &[IpAddr]) -> Self {
        Self(addresses.iter().map(|address| (*address, 0)).collect_btree())
    }

    /// Answers for exactly these addresses, and tells the network so. Also renews those that are announced already.
    /// Addresses in no network of this machine need a route from elsewhere, and are left out.
    pub(crate) async fn set(&mut self, handle: &Handle, wanted: &[IpAddr]) -> Result<(), NetworkError> {
        if wanted.is_empty() && self.0.is_empty() {
            return Ok(());
        }
        let existing = list(handle).await?;
        let gone: Vec<IpAddr> = self.0.keys().filter(|address| !wanted.contains(address)).copied().collect();
        for address in gone {
            remove_from(handle, &existing, address).await?;
            self.0.remove(&address);
        }
        for &address in wanted {
            let Some(link) = find_link(&existing, address) else { continue };
            let mut request = handle.address().replace_ip(link, address, host_length(address));
            let message = request.message_mut();
            message.header.flags |= AddressHeaderFlags::NoDad;
            // "Not preferred": the machine's own connections do not get this source.
            let mut lifetime = AddressCacheInfo::default();
            (lifetime.ifa_preferred, lifetime.ifa_valid) = (0, LIFETIME);
            message.attributes.push(AddressAttribute::CacheInfo(lifetime));
            request.execute().await.map_err(NetworkError::netlink(format!("add address {address} to link {link}")))?;
            if self.0.insert(address, link) != Some(link) {
                tracing::info!(%address, "announcing the address of a load balancer");
            }
            if let Err(error) = announce(link, address) {
                tracing::warn!(%error, %address, "cannot tell other machines that this node has the address");
            }
        }
        Ok(())
    }
}

/// Removes addresses that an earlier process announced.
pub(crate) async fn remove(handle: &Handle, addresses: &[IpAddr]) -> Result<(), NetworkError> {
    if addresses.is_empty() {
        return Ok(());
    }
    let existing = list(handle).await?;
    for address in addresses {
        remove_from(handle, &existing, *address).await?;
    }
    Ok(())
}

async fn remove_from(handle: &Handle, existing: &[AddressMessage], address: IpAddr) -> Result<(), NetworkError> {
    let is_announced = |message: &&AddressMessage| {
        let is_limited = |attribute: &AddressAttribute| match attribute {
            AddressAttribute::CacheInfo(lifetime) => lifetime.ifa_valid <= LIFETIME,
            _ => false,
        };
        address_of(message) == Some(address) && message.attributes.iter().any(is_limited)
    };
    for message in existing.iter().filter(is_announced) {
        match handle.address().del(message.clone()).execute().await {
            // It ended by itself.
            Err(error) if errno(&error) != -libc::EADDRNOTAVAIL => {
                return Err(NetworkError::netlink(format!("delete address {address}"))(error));
            }
            _ => {}
        }
    }
    Ok(())
}

async fn list(handle: &Handle) -> Result<Vec<AddressMessage>, NetworkError> {
    crate::links::dump(|| handle.address().dump().execute()).await.map_err(NetworkError::netlink("list addresses"))
}

fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    let local = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    local.or_else(|| {
        message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Address(address) => Some(*address),
            _ => None,
        })
    })
}

/// Returns the interface with the smallest network that contains an address.
fn find_link(existing: &[AddressMessage], address: IpAddr) -> Option<u32> {
    let networks = existing.iter().filter(|message| {
        let length = message.header.prefix_len;
        message.header.index != LOOPBACK
            && length < host_length(address)
            && address_of(message).is_some_and(|own| IpRange { address: own, prefix_length: length }.contains(address))
    });
    networks.max_by_key(|message| message.header.prefix_len).map(|message| message.header.index)
}

/// Tells other machines that this node has an address, so that they forget the node that had it before.
fn announce(link: u32, address: IpAddr) -> io::Result<()> {
    let mut links = getifaddrs()?.filter_map(|interface| interface.address?.as_link_addr().copied());
    let link = links.find(|candidate| u32::try_from(candidate.ifindex()) == Ok(link));
    let Some((link, hardware)) = link.and_then(|link| Some((link, link.addr()?))) else { return Ok(()) };
    let frames = match address {
        // Some machines heed only requests, others only replies.
        IpAddr::V4(address) => vec![arp_frame(hardware, address, 1), arp_frame(hardware, address, 2)],
        IpAddr::V6(address) => vec![neighbour_frame(hardware, address)],
    };
    let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    bind(socket.as_raw_fd(), &link)?;
    for frame in frames {
        send(socket.as_raw_fd(), &frame, MsgFlags::empty())?;
    }
    Ok(())
}

/// An announcement by ARP (RFC 5227).
fn arp_frame(hardware: [u8; 6], address: Ipv4Addr, operation: u8) -> Vec<u8> {
    let address = address.octets();
    let header = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4, 0, operation];
    [&[0xff; 6][..], &hardware, &header, &hardware, &address, &hardware, &address].concat()
}

/// An unsolicited neighbour advertisement (RFC 4861) to all nodes of the link.
fn neighbour_frame(hardware: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    const ALL_NODES: [u8; 16] = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    const ICMP: u8 = 58;
    let address = address.octets();
    let mut message = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address, &[2, 1], &hardware].concat();
    let length = u8::try_from(message.len()).unwrap_or_default();
    let pseudo_header = [&address[..], &ALL_NODES, &[0, 0, 0, length, 0, 0, 0, ICMP]].concat();
    let checksum = internet_checksum(&[pseudo_header, message.clone()].concat());
    message[2..4].copy_from_slice(&checksum.to_be_bytes());
    let ethernet = [&[0x33, 0x33, 0, 0, 0, 1][..], &hardware, &[0x86, 0xdd]].concat();
    let header = [&[0x60, 0, 0, 0, 0, length, ICMP, 255][..], &address, &ALL_NODES].concat();
    [ethernet, header, message].concat()
}

/// The checksum of RFC 1071 over an even number of bytes.
fn internet_checksum(bytes: &[u8]) -> u16 {
    let sum: u32 = bytes.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    !u16::try_from((folded & 0xffff) + (folded >> 16)).unwrap_or_default()
}
