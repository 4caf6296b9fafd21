//! The sockets of the DNS server inside a container.
//!
//! Clients expect the server on port 53, but the container's own servers must be able to bind that port on all addresses. So it
//! listens on another port, and a table in the container's namespace rewrites the port in both directions. Unlike address
//! translation, that does not make the kernel track the container's connections.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, UdpSocket};
use std::path::Path;

use futures::future::BoxFuture;

use super::ContainerLinks;
use crate::contract::Protocol;
use crate::error::NetworkError;
use crate::expressions::{self, EQUAL, Field, NEW_TABLE, REGISTER};
use crate::family::Family;
use crate::netlink::{MessageBuffer, NetlinkSocket, flags};
use crate::netns;
use crate::set_elements::Transaction;
use crate::tables::{TABLE_NAME, TableHandle};

/// The address at which containers reach the server. Configurations of nginx name it literally.
pub const RESOLVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);
/// The port that the server listens on. It is above the ephemeral ports, so that it stays free while the node restarts.
const LISTENING_PORT: u16 = 65053;
/// Name of the table.
const TABLE: &str = "bireme-dns";

/// Numbers from `linux/netfilter.h` and `linux/netfilter/nf_tables.h`.
const HOOK_OUTPUT: u32 = 3;
const HOOK_POSTROUTING: u32 = 4;
const META_PROTOCOL: u32 = 16;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const INTERNET_CHECKSUM: u32 = 1;

/// The protocols, each with the offset of the checksum in its header.
const PROTOCOLS: [(Protocol, u32); 2] = [(Protocol::Udp, 6), (Protocol::Tcp, 16)];

/// The change of the packets of one direction.
struct Rewrite {
    chain: &'static str,
    hook: u32,
    priority: i32,
    /// Offsets of the server's address in the IP header, and of its port in the next one.
    offsets: (u32, u32),
    /// The port before and after.
    ports: (u16, u16),
}

/// If the container tracks connections, it does so between these two changes, and sees the same port in both directions.
const REWRITES: [Rewrite; 2] = [
    Rewrite {
        chain: "queries",
        hook: HOOK_OUTPUT,
        priority: -350,
        offsets: (16, 2),
        ports: (RESOLVER.port(), LISTENING_PORT),
    },
    Rewrite {
        chain: "replies",
        hook: HOOK_POSTROUTING,
        priority: 350,
        offsets: (12, 0),
        ports: (LISTENING_PORT, RESOLVER.port()),
    },
];

/// The sockets that receive a container's queries to [`RESOLVER`].
#[derive(Debug)]
pub struct ResolverSockets {
    /// For datagrams.
    pub udp: UdpSocket,
    /// For connections.
    pub tcp: TcpListener,
}

impl ContainerLinks {
    /// Opens the sockets in a network namespace, and directs queries to them.
    ///
    /// # Errors
    /// When the namespace is gone, or the kernel refuses.
    pub fn open_resolver<'a>(&'a self, netns: &'a Path) -> BoxFuture<'a, Result<ResolverSockets, NetworkError>> {
        Box::pin(netns::within(netns, || {
            let port = match create_table() {
                // Recent kernels let no user namespace rewrite packets. Port 53 is then not free for the container.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => RESOLVER.port(),
                created => created.map(|()| LISTENING_PORT)?,
            };
            let address = SocketAddr::from((*RESOLVER.ip(), port));
            Ok(ResolverSockets { udp: UdpSocket::bind(address)?, tcp: TcpListener::bind(address)? })
        }))
    }
}

/// Creates the table in the network namespace of the calling thread, unless an earlier run has done that.
fn create_table() -> io::Result<()> {
    let socket = NetlinkSocket::netfilter()?;
    if TableHandle::of(&socket, Family::V4.number(), TABLE).map_err(io::Error::other)?.is_some() {
        return Ok(());
    }

    let mut transaction = Transaction::new(TABLE, Family::V4);
    transaction.message(NEW_TABLE, flags::CREATE, |message| message.text(TABLE_NAME, TABLE));
    for rewrite in &REWRITES {
        transaction.add_base_chain(rewrite.chain, rewrite.hook, rewrite.priority);
        for (protocol, checksum) in PROTOCOLS {
            transaction.add_rule(rewrite.chain, |list| rewrite.write_rule(list, protocol, checksum));
        }
    }
    transaction.commit(&socket)
}

impl Rewrite {
    /// Writes a rule such as `ip daddr 127.0.0.11 udp dport 53 udp dport set 65053`.
    fn write_rule(&self, list: &mut MessageBuffer, protocol: Protocol, checksum: u32) {
        use Field::{Absent, Data, Number};
        let Self { offsets: (address, port), ports: (before, after), .. } = *self;
        let mut expression = |name: &str, fields: &[Field<'_>]| expressions::write(list, name, fields);

        expression("payload", &[Number(REGISTER), Number(NETWORK_HEADER), Number(address), Number(4)]);
        expression("cmp", &[Number(REGISTER), Number(EQUAL), Data(&RESOLVER.ip().octets())]);
        expression("meta", &[Number(REGISTER), Number(META_PROTOCOL)]);
        expression("cmp", &[Number(REGISTER), Number(EQUAL), Data(&[protocol.number()])]);
        expression("payload", &[Number(REGISTER), Number(TRANSPORT_HEADER), Number(port), Number(2)]);
        expression("cmp", &[Number(REGISTER), Number(EQUAL), Data(&before.to_be_bytes())]);

        expression("immediate", &[Number(REGISTER), Data(&after.to_be_bytes())]);
        expression(
            "payload",
            &[
                Absent,
                Number(TRANSPORT_HEADER),
                Number(port),
                Number(2),
                Number(REGISTER),
                Number(INTERNET_CHECKSUM),
                Number(checksum),
            ],
        );
    }
}
