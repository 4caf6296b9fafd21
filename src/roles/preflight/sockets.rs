//! Checks that a start can open the configured sockets, once the cluster that runs in its data directory has closed its own.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use nix::sys::socket::{getsockopt, sockopt};
use runtime_contract::privileges::Privileges;
use tokio::net::TcpSocket;

use super::paths;
use crate::roles::addresses::LISTEN;
use crate::roles::docker::DockerSettings;
use crate::roles::instance::holder;
use crate::roles::settings::{Parts, Settings};

pub(super) fn check(settings: &Settings, data: &Path) -> anyhow::Result<()> {
    let (has_server, has_node) = (settings.parts != Parts::Node, settings.parts != Parts::Server);
    // A rootless node listens in its own network namespace.
    let node_uses_host = has_node && settings.privileges != Privileges::Rootless;
    let docker = settings.docker.as_ref().filter(|_| has_node);
    let addresses = [
        ("--listen (listen)", has_server.then_some(settings.listen)),
        ("dashboard: listen", settings.dashboard.configured_address().filter(|_| has_server)),
        ("registry: listen", settings.registry.as_ref().map(|registry| registry.listen).filter(|_| node_uses_host)),
        ("docker: tcp: listen", docker.and_then(DockerSettings::tcp_address).filter(|_| node_uses_host)),
    ];
    let mut earlier = optional_listeners(settings, has_server, node_uses_host);
    for (key, address) in addresses.into_iter().filter_map(|(key, address)| Some((key, address?))) {
        if let Some((other, _)) = earlier.iter().find(|(_, other)| overlap(address, *other)) {
            bail!("{key}: port {} is also that of {other}: choose another port", address.port());
        }
        check_address(address, data).context(key)?;
        earlier.push((key, address));
    }

    let cri = settings.cri.as_ref().filter(|_| has_node).map(|cri| cri.listen.as_path());
    let docker = docker.and_then(|docker| docker.socket.as_deref());
    ensure!(cri.is_none() || cri != docker, "cri: listen and docker: socket are the same: choose another path");
    cri.map_or(Ok(()), |path| check_path(path, data)).context("cri: listen")?;
    docker.map_or(Ok(()), |path| check_path(path, data)).context("docker: socket")
}

/// Returns the listeners without which a start goes on if another program has their port. The cluster itself must not have it.
fn optional_listeners(settings: &Settings, has_server: bool, node_uses_host: bool) -> Vec<(&'static str, SocketAddr)> {
    let ingress = |port: Option<NonZeroU16>| {
        let port = port.filter(|_| node_uses_host && settings.ingress.enabled)?;
        Some(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port.get())))
    };
    let dashboard = settings.dashboard.default_address(settings.listen.port() == LISTEN.port()).filter(|_| has_server);
    let listeners = [
        ("the dashboard", dashboard),
        ("ingress: httpPort", ingress(settings.ingress.http_port)),
        ("ingress: httpsPort", ingress(settings.ingress.https_port)),
    ];
    listeners.into_iter().filter_map(|(key, address)| Some((key, address?))).collect()
}

/// Whether only one of two addresses can have a listener. One on `[::]` also accepts IPv4.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |a: SocketAddr, b: SocketAddr| a.ip().is_unspecified() && (a.is_ipv6() || b.is_ipv4());
    a.port() != 0 && a.port() == b.port() && (a.ip() == b.ip() || covers(a, b) || covers(b, a))
}

fn check_address(address: SocketAddr, data: &Path) -> anyhow::Result<()> {
    // The socket never listens, so it takes neither a connection nor the port from a server that starts meanwhile.
    let bind = || -> io::Result<()> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)
    };
    match bind() {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            ensure!(
                !holder::proxy_has_port(address.port()),
                "{address} is in use by an Ingress proxy, which keeps its ports during a restart: choose another port, or \
                 first restart with other ports in the section ingress",
            );
            ensure!(
                holder::owns_port(data, address.port()),
                "{address} is in use, and not by the cluster in {}: stop the program that listens there, or choose another port",
                data.display(),
            );
            Ok(())
        }
        result => result.with_context(|| format!("cannot listen on {address}")),
    }
}

fn check_path(path: &Path, data: &Path) -> anyhow::Result<()> {
    let name = path.display();
    paths::check_directory(paths::directory_of(path)?)?;
    let is_other_file = path.symlink_metadata().is_ok_and(|file| !file.file_type().is_socket());
    ensure!(!is_other_file, "{name} exists and is not a socket: remove it, or choose another path");

    match UnixStream::connect(path) {
        Ok(connection) => {
            let pid = getsockopt(&connection, sockopt::PeerCredentials)?.pid();
            ensure!(
                holder::owns_process(data, pid),
                "{name} is in use by process {pid}: stop that process, or choose another path"
            );
            Ok(())
        }
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("cannot use {name} as a socket")),
    }
}
