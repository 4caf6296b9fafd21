//! Finds the programs that listen on ports of this machine, as the kernel lists them.
//!
//! Binding a port is not a reliable check. It also fails while a client happens to have the port, and a process that
//! another thread is starting keeps a copy of the socket until its `exec`, so one check can make the next one fail.

use std::fs;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::contract::Protocol;

/// State of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";
/// State of a socket without a peer in `/proc/net/udp`.
const UNCONNECTED: &str = "07";

/// A listening socket.
struct Listener {
    address: SocketAddr,
    inode: String,
}

/// Whether a program listens on a port of this address. `0.0.0.0` stands for all IPv4 addresses, and `::` for all
/// addresses of both families. SCTP servers are not detected.
#[must_use]
pub fn has_listener(protocol: Protocol, address: SocketAddr) -> bool {
    listeners(protocol).iter().any(|listener| covers(listener.address, address) || covers(address, listener.address))
}

/// Whether a socket that is bound to `bound` receives the packets for `address`.
fn covers(bound: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = bound.ip().is_unspecified() && (bound.is_ipv6() || address.is_ipv4());
    bound.port() == address.port() && (is_wildcard || bound.ip() == address.ip())
}

/// Name and id of the process that listens at a TCP port of this machine, if this process may know it.
#[must_use]
pub fn port_owner(port: u16) -> Option<String> {
    let owned = listeners(Protocol::Tcp).into_iter().filter(|listener| listener.address.port() == port);
    let sockets: Vec<String> = owned.map(|listener| format!("socket:[{}]", listener.inode)).collect();
    if sockets.is_empty() {
        return None;
    }
    let processes = fs::read_dir("/proc").ok()?.filter_map(Result::ok);
    let mut processes = processes.filter(|process| process.file_name().to_string_lossy().parse::<u32>().is_ok());
    let owner = processes.find(|process| {
        let files = fs::read_dir(process.path().join("fd")).into_iter().flatten().filter_map(Result::ok);
        let mut links = files.filter_map(|file| fs::read_link(file.path()).ok());
        links.any(|link| sockets.iter().any(|socket| link.to_string_lossy() == *socket))
    })?;
    let name = fs::read_to_string(owner.path().join("comm")).unwrap_or_default();
    Some(format!("{} (process {})", name.trim(), owner.file_name().to_string_lossy()))
}

fn listeners(protocol: Protocol) -> Vec<Listener> {
    let (names, state) = match protocol {
        Protocol::Tcp => (["tcp", "tcp6"], LISTENING),
        Protocol::Udp => (["udp", "udp6"], UNCONNECTED),
        Protocol::Sctp => return Vec::new(),
    };
    // A kernel without IPv6 has no tables for it.
    let tables = names.map(|name| fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| Listener::parse(line, state)).collect()
}

impl Listener {
    /// Reads a line such as `0: 0100007F:1F90 00000000:0000 0A … 4711 …`; `None` if the socket is in another state.
    fn parse(line: &str, state: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (address, port) = fields.get(1)?.split_once(':')?;
        if *fields.get(3)? != state {
            return None;
        }
        // Words of four bytes in the order of the processor.
        let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
        let address = if address.len() == 8 {
            IpAddr::from(word(0)?)
        } else {
            let bytes = [word(0)?, word(8)?, word(16)?, word(24)?].concat();
            Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()
        };
        let address = SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?);
        Some(Self { address, inode: (*fields.get(9)?).to_owned() })
    }
}
