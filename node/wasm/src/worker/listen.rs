//! Listening sockets of an HTTP worker.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind as bind_socket, listen, setsockopt, socket,
    sockopt,
};

/// Connections that wait to be accepted, for each socket.
const BACKLOG: i32 = 4096;

/// Maximum number of unsent bytes in the kernel for each connection. They count against the container's memory limit, and
/// a client that stops reading would otherwise hold megabytes.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// Binds a socket for each IP family of the pod; without addresses (on the host's network) for both, if the machine
/// supports them. If all addresses are loopback, only these are bound.
///
/// # Errors
/// The port is in use, or the process may not bind it.
pub fn bind_listeners(port: u16, addresses: &[IpAddr]) -> io::Result<Vec<TcpListener>> {
    let v4 = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
    let v6 = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
    if addresses.is_empty() {
        let mut listeners = vec![bind(v4)?];
        match bind(v6) {
            Ok(listener) => listeners.push(listener),
            Err(error) if [Some(libc::EAFNOSUPPORT), Some(libc::EADDRNOTAVAIL)].contains(&error.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
        return Ok(listeners);
    }
    if addresses.iter().all(IpAddr::is_loopback) {
        return addresses.iter().map(|address| bind(SocketAddr::new(*address, port))).collect();
    }
    let families = [(addresses.iter().any(IpAddr::is_ipv4), v4), (addresses.iter().any(IpAddr::is_ipv6), v6)];
    families.into_iter().filter(|(present, _)| *present).map(|(_, address)| bind(address)).collect()
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let listener = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    // A restarted container can bind its port while its predecessor's connections linger.
    setsockopt(&listener, sockopt::ReuseAddr, &true)?;
    if address.is_ipv6() {
        setsockopt(&listener, sockopt::Ipv6V6Only, &true)?;
    }
    bind_socket(listener.as_raw_fd(), &SockaddrStorage::from(address))?;
    // Accepted connections inherit it.
    socket2::SockRef::from(&listener).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    // `Backlog::new` refuses more than the C library's `SOMAXCONN`.
    listen(&listener, Backlog::new(BACKLOG).unwrap_or(Backlog::MAXALLOWABLE))?;
    Ok(TcpListener::from(listener))
}
