//! Servers that listen on `[::]`, on a machine whose default for that is IPv6 alone.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::Arc;

use nix::sched::{CloneFlags, unshare};
use registry_client::serve::{Registry, RegistryConfig, Rights};
use registry_client::{BlobStore, RepositoryStore};

use crate::support::netns::Netns;

async fn check_servers() {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    // The API server, the dashboard and the health checks of Services listen this way.
    let listener = seam::socket::listen_tcp(any).unwrap();

    let tls = agent::insecure_client_config().unwrap();
    let proxy = ingress::Proxy::start(1, 443, &tls, &ingress::Activity::default()).unwrap();
    let http = proxy.accept(ingress::bind(any).unwrap(), 80, false).unwrap();

    let dir = tempfile::tempdir().unwrap();
    let blobs = Arc::new(BlobStore::open(&dir.path().join("blobs")).unwrap());
    let store = Arc::new(RepositoryStore::open(&dir.path().join("repositories"), blobs).unwrap());
    let registry = Registry::start(RegistryConfig::plain(any, Rights::Pull), store).await.unwrap();

    for (name, address) in
        [("API", listener.local_addr().unwrap()), ("Ingress", http.address), ("registry", registry.address())]
    {
        TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).expect(name);
    }
}

#[test]
fn servers_accept_ipv4_despite_bindv6only() {
    let test = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        Netns::of_thread().run("ip link set lo up");
        std::fs::write("/proc/sys/net/ipv6/bindv6only", "1").unwrap();
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_servers());
    });
    test.join().unwrap();
}
