//! Connections to ports without endpoints that wait in the kernel until there is one.
//!
//! Rules lead the first packet of such a connection into a netfilter queue. Once the port has an endpoint, the packet goes
//! on, and the rules send it there like any other. So client and pod speak directly: the pod sees the client's address,
//! network policies apply, and the connection does not depend on this process. A relay would have none of that.
//!
//! Without this process, packets pass the queue and are refused.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use std_ext::CollectBTree;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::allocation::fnv;
use super::contract::{PortAddress, Protocol};
use super::family::Family;
use super::netlink::{MessageBuffer, NetlinkSocket, find_attribute, flags};
use super::rules::HOLD;
use super::set_elements::Transaction;
use super::sys::registered;

/// Longest wait for an endpoint. After that the connection is refused.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Interval at which connections are refused that have waited too long.
const EXPIRY_CHECK: Duration = Duration::from_secs(1);
/// Most packets that wait. The kernel drops further ones, and their senders try again.
const PACKETS_MAX: u32 = 1024;
/// Queues that are tried until one is free: every cluster on a machine needs its own.
const QUEUES_TRIED: u16 = 64;
/// Bytes of a packet that are read: the addresses of IPv6, the longest options of IPv4, and the ports.
const HEADERS: u32 = 64;

/// Numbers from `linux/netfilter/nfnetlink_queue.h`.
const PACKET_VERDICT: u16 = 3 << 8 | 1;
const QUEUE_CONFIG: u16 = 3 << 8 | 2;
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const PAYLOAD: u16 = 10;
const CONFIG_COMMAND: u16 = 1;
const CONFIG_PARAMETERS: u16 = 2;
const CONFIG_LENGTH: u16 = 3;
const BIND: u8 = 1;
const COPY_PACKET: u8 = 2;

/// Numbers from `linux/netfilter/nf_tables.h`.
const NEW_RULE: u16 = 6;
const DELETE_RULE: u16 = 8;
const RULE_TABLE: u16 = 1;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const LIST_ITEM: u16 = 1;
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;

/// Decision about a packet, in the kernel's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Drop = 0,
    Accept = 1,
}

/// Protocol, source and destination of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PacketFlow {
    protocol: Protocol,
    source: SocketAddr,
    destination: SocketAddr,
}

impl PacketFlow {
    /// Reads the headers of IP and of the transport protocol.
    fn read(packet: &[u8]) -> Option<Self> {
        let first = packet.first()?;
        let (protocol, [source, destination], transport) = if first >> 4 == 4 {
            let address = |start| packet.get(start..)?.first_chunk::<4>().map(|bytes| IpAddr::from(*bytes));
            (packet.get(9)?, [address(12)?, address(16)?], usize::from(first & 15) * 4)
        } else {
            let address = |start| packet.get(start..)?.first_chunk::<16>().map(|bytes| IpAddr::from(*bytes));
            (packet.get(6)?, [address(8)?, address(24)?], 40)
        };
        let port = |start| packet.get(start..)?.first_chunk::<2>().map(|bytes| u16::from_be_bytes(*bytes));
        Some(Self {
            protocol: Protocol::of_number(*protocol)?,
            source: SocketAddr::new(source, port(transport)?),
            destination: SocketAddr::new(destination, port(transport + 2)?),
        })
    }
}

/// A packet in the queue.
#[derive(Debug)]
struct HeldPacket {
    id: u32,
    flow: PacketFlow,
    port: PortAddress,
    since: Instant,
}

/// The packets in the queue, and the ports for which they may wait.
#[derive(Debug, Default)]
struct HeldPackets {
    ports: BTreeSet<PortAddress>,
    packets: Vec<HeldPacket>,
}

impl HeldPackets {
    /// Takes a new packet. Returns a packet that need not wait, and its verdict.
    fn arrive(&mut self, id: u32, flow: Option<PacketFlow>, now: Instant) -> Option<(u32, Verdict)> {
        let port = flow.and_then(|flow| Some((flow, find_port(&self.ports, flow.protocol, flow.destination)?)));
        let Some((flow, port)) = port else { return Some((id, Verdict::Accept)) };
        // A client that repeats its first packet needs only one answer. The newer one waits, because the kernel drops all
        // packets of queues when any program removes a chain.
        let is_repeated = |packet: &&mut HeldPacket| flow.protocol == Protocol::Tcp && packet.flow == flow;
        if let Some(earlier) = self.packets.iter_mut().find(is_repeated) {
            return Some((std::mem::replace(&mut earlier.id, id), Verdict::Drop));
        }
        self.packets.push(HeldPacket { id, flow, port, since: now });
        None
    }

    /// Takes out the packets that need not wait any longer.
    fn take_free(&mut self, now: Instant) -> Vec<u32> {
        let Self { ports, packets } = self;
        let is_free =
            |packet: &mut HeldPacket| !ports.contains(&packet.port) || now.duration_since(packet.since) >= WAIT_MAX;
        packets.extract_if(.., is_free).map(|packet| packet.id).collect()
    }

    fn waiting_ports(&self) -> BTreeSet<PortAddress> {
        self.packets.iter().map(|packet| packet.port).collect_btree()
    }
}

/// The port of a Service, or else of the node, to which packets with this destination go.
pub(crate) fn find_port(
    ports: &BTreeSet<PortAddress>,
    protocol: Protocol,
    destination: SocketAddr,
) -> Option<PortAddress> {
    let of_service = PortAddress { address: destination.ip(), protocol, port: destination.port() };
    let unspecified = if destination.is_ipv4() { IpAddr::from([0; 4]) } else { IpAddr::from([0; 16]) };
    [of_service, PortAddress { address: unspecified, ..of_service }].into_iter().find(|port| ports.contains(port))
}

/// The queue of a node. Packets in it are dropped when this is dropped.
#[derive(Debug)]
pub(crate) struct HeldConnections {
    queue: Arc<Queue>,
    task: JoinHandle<()>,
}

impl Drop for HeldConnections {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Debug)]
struct Queue {
    number: u16,
    socket: AsyncFd<NetlinkSocket>,
    held: Mutex<HeldPackets>,
    /// Ports for which connections wait.
    waiting: Arc<watch::Sender<BTreeSet<PortAddress>>>,
}

impl HeldConnections {
    /// Opens a queue in the network namespace of the calling thread. `name` is the node's, and `waiting` gets the ports
    /// for which connections wait.
    pub(crate) fn open(name: &str, waiting: Arc<watch::Sender<BTreeSet<PortAddress>>>) -> io::Result<Self> {
        let socket = NetlinkSocket::netfilter()?;
        let [.., high, low] = fnv(name.as_bytes()).to_be_bytes();
        let first = u16::from_be_bytes([high, low]);
        let last = first.wrapping_add(QUEUES_TRIED - 1);

        let mut number = first;
        while let Err(error) = bind(&socket, number) {
            // The kernel reports a queue that another socket has bound with EPERM, not with EBUSY.
            if error.kind() != io::ErrorKind::PermissionDenied || number == last {
                return Err(error);
            }
            number = number.wrapping_add(1);
        }

        let queue = Arc::new(Queue { number, socket: registered(socket)?, held: Mutex::default(), waiting });
        Ok(Self { task: tokio::spawn(Arc::clone(&queue).run()), queue })
    }

    /// Number of the queue.
    pub(crate) fn number(&self) -> u16 {
        self.queue.number
    }

    /// Lets connections wait for further ports, before the rules lead them here.
    pub(crate) fn add_ports(&self, ports: &BTreeSet<PortAddress>) {
        self.queue.lock().ports.extend(ports);
    }

    /// Lets connections wait for exactly these ports. Others go on, so the rules must know their endpoints before.
    pub(crate) fn set_ports(&self, ports: BTreeSet<PortAddress>) {
        self.queue.lock().ports = ports;
        self.queue.release();
    }
}

fn bind(socket: &NetlinkSocket, number: u16) -> io::Result<()> {
    let mut request = MessageBuffer::default();
    request.message(QUEUE_CONFIG, flags::REQUEST | flags::ACK, 0, number, |message| {
        message.attribute(CONFIG_COMMAND, &[BIND, 0, 0, 0]);
        let [a, b, c, d] = HEADERS.to_be_bytes();
        message.attribute(CONFIG_PARAMETERS, &[a, b, c, d, COPY_PACKET]);
        message.attribute(CONFIG_LENGTH, &PACKETS_MAX.to_be_bytes());
    });
    socket.list(&request, |_| ())
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, HeldPackets> {
        self.held.lock()
    }

    async fn run(self: Arc<Self>) {
        loop {
            let has_packets = !self.lock().packets.is_empty();
            tokio::select! {
                ready = self.socket.readable() => {
                    let Ok(mut ready) = ready else { return };
                    // Other errors mean that packets were dropped. Their senders try again.
                    drop(ready.try_io(|socket| self.receive(socket.get_ref())));
                }
                () = tokio::time::sleep(EXPIRY_CHECK), if has_packets => self.release(),
            }
        }
    }

    /// Reads one packet.
    fn receive(&self, socket: &NetlinkSocket) -> io::Result<()> {
        let mut arrived = Vec::new();
        socket.receive_arrived(|_, message| {
            let id = find_attribute(message, PACKET_HEADER).and_then(|header| header.first_chunk().copied());
            let flow = find_attribute(message, PAYLOAD).and_then(PacketFlow::read);
            arrived.extend(id.map(|id| (u32::from_be_bytes(id), flow)));
        })?;
        let now = Instant::now();
        for (id, flow) in arrived {
            let decided = self.lock().arrive(id, flow, now);
            if let Some((id, verdict)) = decided {
                self.decide(id, verdict);
            }
        }
        self.report();
        Ok(())
    }

    /// Lets packets go on that need not wait any longer.
    fn release(&self) {
        let free = self.lock().take_free(Instant::now());
        free.into_iter().for_each(|id| self.decide(id, Verdict::Accept));
        self.report();
    }

    fn decide(&self, id: u32, verdict: Verdict) {
        let mut request = MessageBuffer::default();
        request.message(PACKET_VERDICT, flags::REQUEST, 0, self.number, |message| {
            let [a, b, c, d] = (verdict as u32).to_be_bytes();
            let [e, f, g, h] = id.to_be_bytes();
            message.attribute(VERDICT_HEADER, &[a, b, c, d, e, f, g, h]);
        });
        if let Err(error) = self.socket.get_ref().transmit(&request) {
            tracing::debug!(%error, "cannot let a connection to a Service go on; its client tries again");
        }
    }

    fn report(&self) {
        let ports = self.lock().waiting_ports();
        self.waiting.send_if_modified(|reported| {
            let has_changed = *reported != ports;
            *reported = ports;
            has_changed
        });
    }
}

/// Makes the chain [`HOLD`] lead to a queue. `nft` could do it only on kernels that have the expression for it. Others may
/// have the older target for `iptables`.
pub(crate) fn lead_to_queue(socket: &NetlinkSocket, table: &str, family: Family, queue: u16) -> io::Result<()> {
    /// Packets pass if nobody reads the queue.
    const BYPASS: u16 = 1;
    let replace = |name: &str, data: &dyn Fn(&mut MessageBuffer)| {
        let mut transaction = Transaction::new(table, family);
        let chain = |message: &mut MessageBuffer| {
            message.text(RULE_TABLE, table);
            message.text(RULE_CHAIN, HOLD);
        };
        transaction.message(DELETE_RULE, 0, chain);
        transaction.message(NEW_RULE, flags::CREATE | flags::APPEND, |message| {
            chain(message);
            message.nested(RULE_EXPRESSIONS, |list| {
                list.nested(LIST_ITEM, |item| {
                    item.text(EXPRESSION_NAME, name);
                    item.nested(EXPRESSION_DATA, data);
                });
            });
        });
        transaction.commit(socket)
    };
    let expression = |data: &mut MessageBuffer| {
        data.attribute(1, &queue.to_be_bytes());
        data.attribute(2, &1_u16.to_be_bytes());
        data.attribute(3, &BYPASS.to_be_bytes());
    };
    let target = |data: &mut MessageBuffer| {
        data.text(1, "NFQUEUE");
        data.attribute(2, &3_u32.to_be_bytes());
        // `struct xt_NFQ_info_v3`, filled up to eight bytes.
        let fields = [queue, 1, BYPASS, 0];
        data.attribute(3, &fields.iter().flat_map(|field| field.to_ne_bytes()).collect::<Vec<_>>());
    };
    replace("queue", &expression).or_else(|_| replace("target", &target))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A packet with a header of IPv4 without options, and one of IPv6.
    fn packets() -> [Vec<u8>; 2] {
        let ports = [0x9c, 0x40, 0, 80];
        let v4 = [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0, 10, 1, 0, 2, 10, 96, 0, 10], &ports[..]].concat();
        let mut v6 = vec![0x60, 0, 0, 0, 0, 0, 17, 64];
        v6.extend("fd10::2".parse::<std::net::Ipv6Addr>().unwrap().octets());
        v6.extend("fd96::a".parse::<std::net::Ipv6Addr>().unwrap().octets());
        v6.extend(ports);
        [v4, v6]
    }

    #[test]
    fn a_packet_says_where_it_goes() {
        let [v4, v6] = packets().map(|packet| PacketFlow::read(&packet).unwrap());
        assert_eq!((v4.source, v4.protocol), ("10.1.0.2:40000".parse().unwrap(), Protocol::Tcp));
        assert_eq!((v6.destination, v6.protocol), ("[fd96::a]:80".parse().unwrap(), Protocol::Udp));
        assert_eq!(PacketFlow::read(&packets()[0][..22]), None, "a packet without ports");
        assert_eq!(PacketFlow::read(&[]), None);
    }

    #[test]
    fn packets_wait_for_an_endpoint_but_not_forever() {
        let flow = PacketFlow::read(&packets()[0]);
        let node_port = PortAddress { address: [0; 4].into(), protocol: Protocol::Tcp, port: 80 };
        let start = Instant::now();
        let mut held = HeldPackets::default();
        assert_eq!(held.arrive(1, flow, start), Some((1, Verdict::Accept)), "the port has an endpoint by now");
        held.ports = BTreeSet::from([node_port]);
        assert_eq!(held.arrive(2, flow, start), None);
        assert_eq!(held.arrive(3, flow, start), Some((2, Verdict::Drop)), "the client repeats its packet");
        assert_eq!(held.waiting_ports(), held.ports);
        assert_eq!(held.take_free(start + WAIT_MAX / 2), [0; 0]);
        assert_eq!(held.take_free(start + WAIT_MAX), [3]);
        assert_eq!(held.arrive(4, flow, start), None);
        held.ports.clear();
        assert_eq!(held.take_free(start), [4]);
    }
}
