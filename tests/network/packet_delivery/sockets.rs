//! Servers that answer with their name and the client's address, and their clients.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;

use crate::support::netns::Netns;
use crate::support::wait::{self, LIMIT};

/// Outcome of a connection that is refused.
pub(super) const REFUSED: &str = "refused";
/// Outcome of one whose packets are dropped.
pub(super) const DROPPED: &str = "dropped";
/// Time after which packets count as dropped.
const DROPPED_AFTER: Duration = Duration::from_millis(500);
/// Connections that show who answers. One of two endpoints gets all of them once in a million times.
const SAMPLES: usize = 20;
/// Longest message, in bytes.
const MESSAGE_MAX: usize = 4096;

/// Protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Tcp,
    Udp,
}

/// Destination of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target(pub(super) Transport, pub(super) SocketAddr);

/// Servers in network namespaces, which end with this value.
pub(super) struct Servers(Runtime);

impl Servers {
    pub(super) fn new() -> Self {
        Self(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap())
    }

    /// Answers each message with a name and the client's address.
    pub(super) fn echo(&self, netns: &Netns, name: &str, port: u16) {
        let name = name.to_owned();
        self.serve(netns, port, move |_, _, client| format!("{name} {client}").into_bytes());
    }

    /// Answers messages at a port of all addresses. Over TCP, each has its length before it, as in DNS.
    pub(super) fn serve(
        &self,
        netns: &Netns,
        port: u16,
        respond: impl Fn(Transport, &[u8], IpAddr) -> Vec<u8> + Send + Sync + 'static,
    ) {
        let any = (Ipv6Addr::UNSPECIFIED, port);
        let (listener, socket) = netns.enter(|| (TcpListener::bind(any).unwrap(), UdpSocket::bind(any).unwrap()));
        listener.set_nonblocking(true).and_then(|()| socket.set_nonblocking(true)).unwrap();
        let respond = Arc::new(respond);
        let respond_by_udp = Arc::clone(&respond);
        self.0.spawn(async move {
            let (socket, mut buffer) = (tokio::net::UdpSocket::from_std(socket).unwrap(), vec![0; MESSAGE_MAX]);
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let response = respond_by_udp(Transport::Udp, &buffer[..length], client.ip().to_canonical());
                // The client notices a lost response.
                socket.send_to(&response, client).await.ok();
            }
        });
        self.0.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((mut stream, client)) = listener.accept().await {
                let respond = Arc::clone(&respond);
                tokio::spawn(async move {
                    while let Ok(length) = stream.read_u16().await {
                        let mut message = vec![0; length.into()];
                        stream.read_exact(&mut message).await?;
                        stream
                            .write_all(&framed(&respond(Transport::Tcp, &message, client.ip().to_canonical())))
                            .await?;
                    }
                    io::Result::Ok(())
                });
            }
        });
    }
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&u16::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

/// The socket of a client.
#[derive(Debug)]
pub(super) enum Connection {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

impl Connection {
    /// Opens one that is meant to work, so it waits long for responses.
    #[track_caller]
    pub(super) fn open(from: &Netns, target: Target) -> Self {
        from.enter(|| Self::connect(target, LIMIT)).unwrap_or_else(|error| panic!("{target:?}: {error}"))
    }

    /// Opens one from the namespace of the calling thread.
    fn connect(Target(transport, address): Target, patience: Duration) -> io::Result<Self> {
        if transport == Transport::Tcp {
            let stream = TcpStream::connect_timeout(&address, patience)?;
            return stream.set_read_timeout(Some(patience)).map(|()| Self::Tcp(stream));
        }
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(address)?;
        socket.set_read_timeout(Some(patience)).map(|()| Self::Udp(socket))
    }

    /// Sends a message, and returns the response.
    pub(super) fn exchange(&mut self, message: &[u8]) -> io::Result<Vec<u8>> {
        let mut response = vec![0; MESSAGE_MAX];
        match self {
            Self::Tcp(stream) => {
                stream.write_all(&framed(message))?;
                let mut length = [0; 2];
                stream.read_exact(&mut length)?;
                response.resize(u16::from_be_bytes(length).into(), 0);
                stream.read_exact(&mut response)?;
            }
            Self::Udp(socket) => {
                socket.send(message)?;
                let length = socket.recv(&mut response)?;
                response.truncate(length);
            }
        }
        Ok(response)
    }

    /// Name of the server, and the address that it sees of the client.
    pub(super) fn ask(&mut self) -> io::Result<(String, IpAddr)> {
        let response = String::from_utf8(self.exchange(b"?")?).unwrap();
        let (name, client) = response.split_once(' ').unwrap();
        Ok((name.to_owned(), client.parse().unwrap()))
    }
}

/// Name of the server that answers a new connection, or the kind of failure.
fn outcome(target: Target) -> String {
    match Connection::connect(target, DROPPED_AFTER).and_then(|mut connection| connection.ask()) {
        Ok((name, _)) => name,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => REFUSED.to_owned(),
        Err(error) if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => DROPPED.to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Outcomes of new connections, up to the first one that is unexpected or takes long.
fn sample(target: Target, expected: &BTreeSet<String>) -> BTreeSet<String> {
    let mut outcomes = BTreeSet::new();
    for _ in 0..SAMPLES {
        outcomes.insert(outcome(target));
        if outcomes.contains(DROPPED) || !outcomes.is_subset(expected) {
            break;
        }
    }
    outcomes
}

/// Waits until new connections to each target have exactly these outcomes.
#[track_caller]
pub(super) fn expect(from: &Netns, targets: &[Target], expected: &[&str]) {
    let expected: BTreeSet<String> = expected.iter().map(ToString::to_string).collect();
    let mut last = Vec::new();
    let reached = wait::poll(LIMIT, || {
        last = std::thread::scope(|scope| {
            let expected = &expected;
            let threads = targets.iter().map(|target| scope.spawn(move || from.enter(|| sample(*target, expected))));
            threads.collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        last.iter().all(|outcomes| *outcomes == expected).then_some(())
    });
    assert!(reached.is_some(), "want {expected:?}, got {:?}", targets.iter().zip(last).collect::<Vec<_>>());
}

/// Waits until one server answers at each target, and checks that it sees the client's own address.
#[track_caller]
pub(super) fn expect_source(from: &Netns, own: [IpAddr; 2], targets: &[Target], server: &str) {
    expect(from, targets, &[server]);
    for target in targets {
        let (_, seen) = Connection::open(from, *target).ask().unwrap();
        assert_eq!(seen, own[usize::from(target.1.is_ipv6())], "{target:?}");
    }
}
