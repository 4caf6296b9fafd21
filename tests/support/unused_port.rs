//! Ports for servers that cannot be told to choose one.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

/// These are below the node ports, and below the ports that the kernel gives to clients and to servers that bind port 0.
const PORTS: Range<u32> = 20_000..30_000;
/// Distance between the first ports of test programs that run at once.
const PORTS_PER_PROGRAM: u32 = 50;

/// Returns a port that is free, and that no other test gets, even while its server is stopped.
pub(crate) fn unused_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let next = |_| {
        let offset = std::process::id() * PORTS_PER_PROGRAM + NEXT.fetch_add(1, Ordering::Relaxed);
        u16::try_from(PORTS.start + offset % (PORTS.end - PORTS.start)).unwrap()
    };
    PORTS.map(next).find(|port| probe(*port).is_some()).expect("all ports are in use")
}

/// Returns a socket that is bound to the port, if a server could listen on that port.
pub(crate) fn probe(port: u16) -> Option<TcpSocket> {
    // A process that another test starts has a copy of this socket until its `exec`. If the socket listened, that copy
    // would accept the connections that are meant for the real server, and then reset them.
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::UNSPECIFIED, port).into()).ok()?;
    Some(socket)
}
