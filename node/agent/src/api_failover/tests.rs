//! Failover between members that send their name to every client.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use nix::sys::socket::{Shutdown, shutdown};
use seam::Task;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

struct Member {
    address: String,
    task: Task,
    socket: OwnedFd,
    /// Keeps the port from other tests after the member has stopped listening.
    reservation: TcpSocket,
}

impl Member {
    /// Stops listening, and returns the socket that keeps the port reserved.
    async fn stop(self) -> TcpSocket {
        self.task.abort();
        self.task.ended().await;
        // Closing is not enough while a process that another test is starting has a copy of the socket.
        shutdown(self.socket.as_raw_fd(), Shutdown::Read).unwrap();
        self.reservation
    }
}

async fn member(name: u8) -> Member {
    let reservation = TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let listener = TcpListener::bind(reservation.local_addr().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let socket = listener.as_fd().try_clone_to_owned().unwrap();
    let task = Seam::real().spawn("member", async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[name]).await.unwrap();
            open.push(stream);
        }
    });
    Member { address, task, socket, reservation }
}

fn connector(dir: &Path, configured: &Member) -> FailoverConnector {
    FailoverConnector::open(&format!("https://{}", configured.address).parse().unwrap(), dir, Seam::real())
}

/// Name of the member that answers, and the connection to it.
async fn connect(connector: &FailoverConnector) -> (u8, MemberConnection) {
    let mut connection = connector.clone().connect().await.unwrap().into_inner();
    (connection.read_u8().await.unwrap(), connection)
}

#[tokio::test]
async fn a_switch_ends_the_connections_to_the_old_member() {
    let dir = tempfile::tempdir().unwrap();
    let a = member(b'a').await;
    let b = member(b'b').await;
    let connector = connector(dir.path(), &a);
    let (name, mut first) = connect(&connector).await;
    connector.switch_member();
    assert_eq!((name, connect(&connector).await.0), (b'a', b'a'), "no other member is known");
    connector.set_members(vec![b.address.clone()]);
    let (name, mut second) = connect(&connector).await;
    assert_eq!(name, b'a', "a working member stays in use when another is added");
    connector.switch_member();
    assert_eq!(first.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(second.write_u8(0).await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(connect(&connector).await.0, b'b');
}

#[tokio::test]
async fn an_unreachable_member_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let a = member(b'a').await;
    let b = member(b'b').await;
    let connector = connector(dir.path(), &a);
    connector.set_members(vec![b.address.clone(), a.address.clone()]);
    let _port_of_a = a.stop().await;
    assert_eq!(connect(&connector).await.0, b'b');
    let _port_of_b = b.stop().await;
    assert!(connector.connect().await.unwrap_err().to_string().contains("connect to 127.0.0.1:"));
}

#[tokio::test]
async fn the_error_of_a_request_names_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    let gone = member(b'a').await;
    let connector = connector(dir.path(), &gone);
    let mut config = Config::new(format!("https://{}", gone.address).parse().unwrap());
    config.root_cert = Some(vec![rcgen::generate_simple_self_signed([]).unwrap().cert.der().to_vec()]);
    let _port = gone.stop().await;

    let error = connector.client(&config).unwrap().0.apiserver_version().await.unwrap_err().to_string();
    assert!(error.contains("client error (Connect): connect to 127.0.0.1:"), "{error}");
}

#[test]
fn members_are_the_endpoints_of_the_apis_service() {
    let slice = |namespace: &str, service: &str, addresses: &[&str], port: u16| -> EndpointSlice {
        serde_json::from_value(json!({
            "metadata": {"name": "s", "namespace": namespace, "labels": {"kubernetes.io/service-name": service}},
            "addressType": "IPv4",
            "endpoints": addresses.iter().map(|address| json!({"addresses": [address]})).collect::<Vec<_>>(),
            "ports": [{"name": "https", "port": port}],
        }))
        .unwrap()
    };
    let slices = [
        slice("default", "kubernetes", &["10.0.0.1", "10.0.0.2"], 6443),
        slice("default", "kubernetes", &["fd00::1", "127.0.0.1"], 443),
        slice("default", "other", &["10.0.0.3"], 80),
        slice("team", "kubernetes", &["10.0.0.4"], 80),
    ];
    assert_eq!(api_members(slices.iter(), false), ["10.0.0.1:6443", "10.0.0.2:6443", "[fd00::1]:443"]);
    assert_eq!(api_members(slices.iter(), true).last().unwrap(), "127.0.0.1:443");
}
