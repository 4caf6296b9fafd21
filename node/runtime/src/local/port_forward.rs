//! Connects to ports of pods.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use runtime_contract::{Duplex, Result, RuntimeError, SandboxId};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use super::{Inner, system_error};

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Connects to a port in a pod's network. Errors have containerd's text, which tools search for.
pub(super) async fn connect(inner: &Arc<Inner>, id: &SandboxId, port: u16) -> Result<Box<dyn Duplex>> {
    let (netns, pod_addresses) = {
        let state = inner.state();
        let entry = state.sandboxes.get(id).filter(|entry| entry.ready);
        let entry = entry.ok_or_else(|| RuntimeError::NotFound(format!("sandbox of pod {}", id.0)))?;
        (entry.record.config.netns.clone(), entry.record.config.addresses.clone())
    };
    let mut refusals = Vec::new();
    for address in candidate_addresses(&pod_addresses) {
        match dial(netns.clone(), SocketAddr::new(address, port)).await {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(error) => refusals.push((address, error)),
        }
    }
    let namespace = netns.unwrap_or_else(|| PathBuf::from("host"));
    let attempt =
        format!("failed to connect to localhost:{port} inside namespace {:?}", namespace.display().to_string());
    Err(system_error(attempt, io::Error::other(describe_refusals(&refusals, port))))
}

/// Returns the addresses to try, in order: loopback, as containerd does, then the pod's own addresses, for programs
/// that listen only there. A pod in the node's network without root has its own loopback address, and the common ones
/// belong to others.
fn candidate_addresses(pod_addresses: &[IpAddr]) -> Vec<IpAddr> {
    let shared = pod_addresses.is_empty() || !pod_addresses.iter().all(IpAddr::is_loopback);
    LOOPBACK.into_iter().filter(|_| shared).chain(pod_addresses.iter().copied()).collect()
}

fn describe_refusals(refusals: &[(IpAddr, io::Error)], port: u16) -> String {
    let descriptions = refusals.iter().map(|(address, error)| {
        let (family, network) = if address.is_ipv4() { ("IPv4", "tcp4") } else { ("IPv6", "tcp6") };
        let cause = match error.kind() {
            io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
            _ => error.to_string(),
        };
        format!("{family}: dial {network} {}: {cause}", SocketAddr::new(*address, port))
    });
    descriptions.collect::<Vec<_>>().join(" ")
}

async fn dial(netns: Option<PathBuf>, address: SocketAddr) -> io::Result<TcpStream> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = match netns {
        None => new_socket(family)?,
        Some(netns) => run_in_network(netns, move || new_socket(family)).await?,
    };
    let stream = TcpSocket::from_std_stream(socket.into()).connect(address).await?;
    // The client has already decided how to split its data.
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn new_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    Ok(socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?)
}

/// Runs `work` in a network namespace, on a thread that ends afterwards, so that no other work of the agent runs there.
/// Sockets that it opens stay in that network.
async fn run_in_network<T: Send + 'static>(
    netns: PathBuf,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let enter = |netns: &Path| -> io::Result<()> { Ok(setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?) };
    thread::Builder::new().name("pod-network".to_owned()).spawn(move || {
        // The caller may have been cancelled.
        drop(sender.send(enter(&netns).and_then(|()| work())));
    })?;
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the thread in the pod's network ended early")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_tried_before_the_pods_addresses() {
        let check = |pod_addresses: &[&str], expected: &[&str]| {
            let pod_addresses: Vec<IpAddr> = pod_addresses.iter().map(|address| address.parse().unwrap()).collect();
            let actual: Vec<String> = candidate_addresses(&pod_addresses).iter().map(ToString::to_string).collect();
            assert_eq!(actual, expected, "{pod_addresses:?}");
        };
        check(&[], &["127.0.0.1", "::1"]);
        check(&["10.64.0.2"], &["127.0.0.1", "::1", "10.64.0.2"]);
        check(&["127.8.0.3"], &["127.8.0.3"]);
    }

    #[test]
    fn errors_have_containerds_text() {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let refusals = LOOPBACK.map(|address| (address, refused()));
        assert_eq!(
            describe_refusals(&refusals, 99),
            "IPv4: dial tcp4 127.0.0.1:99: connect: connection refused IPv6: dial tcp6 [::1]:99: connect: connection refused"
        );
    }
}
