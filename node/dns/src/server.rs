//! The listeners of a resolver: UDP, and TCP for long answers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, bind, setsockopt, socket, sockopt};
use seam::{Moment, Seam, Task};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use crate::message::{DnsAnswer, Query, Refusal, ResponseCode};
use crate::metrics::Transport;
use crate::resolver::{Lookup, Resolver};

/// Most sockets for UDP. The kernel spreads clients over them.
const SOCKETS_MAX: usize = 4;
/// Queries that a socket answers before other tasks get a turn.
const BATCH: usize = 64;
/// Longest query by UDP.
pub(crate) const QUERY_MAX: usize = 4096;
/// Bytes of queries that wait in a socket.
const RECEIVE_BUFFER: usize = 1 << 20;
/// Maximum number of connections.
const CONNECTIONS_MAX: usize = 1000;
/// Time after which an idle connection is closed.
pub(crate) const IDLE: Duration = Duration::from_secs(10);
/// Pause after a failed accept, such as when no descriptors are left.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A server, which closes its sockets when it is dropped.
#[derive(Debug)]
pub struct Server {
    /// Address for datagrams.
    pub udp: SocketAddr,
    /// Address for connections.
    pub tcp: SocketAddr,
    tasks: Vec<Task>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.iter().for_each(Task::abort);
    }
}

impl Server {
    /// Listens on an address. The system chooses the ports if its port is 0.
    ///
    /// # Errors
    /// If the address does not exist or is in use.
    pub fn open(resolver: &Arc<Resolver>, address: SocketAddr) -> BoxFuture<'_, io::Result<Self>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            let tcp = listener.local_addr()?;
            let mut sockets = vec![datagram_socket(address)?];
            let udp = sockets[0].local_addr()?;
            let count = std::thread::available_parallelism().map_or(1, usize::from).min(SOCKETS_MAX);
            for _ in 1..count {
                sockets.push(datagram_socket(udp)?);
            }
            let seam = &resolver.seam;
            let mut tasks = vec![seam.spawn("dns over tcp", accept(Arc::clone(resolver), listener))];
            tasks.extend(sockets.into_iter().map(|socket| {
                let served = serve_datagrams(Arc::clone(resolver), Arc::new(socket));
                seam.spawn("dns over udp", served)
            }));
            Ok(Self { udp, tcp, tasks })
        })
    }
}

/// Binds a socket that shares its address with others of this process.
fn datagram_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let socket = socket(family, SockType::Datagram, flags, None)?;
    setsockopt(&socket, sockopt::ReusePort, &true)?;
    // The kernel may allow less.
    setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER)?;
    bind(std::os::fd::AsRawFd::as_raw_fd(&socket), &SockaddrStorage::from(address))?;
    UdpSocket::from_std(std::net::UdpSocket::from(socket))
}

async fn serve_datagrams(resolver: Arc<Resolver>, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0; QUERY_MAX];
    loop {
        if let Err(error) = socket.readable().await {
            tracing::error!(%error, "cannot wait for DNS queries");
            return;
        }
        for _ in 0..BATCH {
            let (length, client) = match socket.try_recv_from(&mut buffer) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The failure of an earlier response.
                Err(_) => continue,
            };
            let query = match Query::parse(&buffer[..length]) {
                Ok(query) => query,
                Err(Refusal::Ignored) => continue,
                Err(Refusal::Response(response)) => {
                    send(&socket, &response, client);
                    continue;
                }
            };
            let exchange = Exchange::begin(&resolver, query, Transport::Udp, client);
            match resolver.look_up(&exchange.query.question) {
                Lookup::Answer(answer) => send(&socket, &exchange.finish(&resolver, &answer), client),
                lookup @ Lookup::Ask { .. } => {
                    let (resolver, socket) = (Arc::clone(&resolver), Arc::clone(&socket));
                    let seam = resolver.seam.clone();
                    seam.spawn("forwarded dns query", async move {
                        let answer = complete(&resolver, lookup, client).await;
                        send(&socket, &exchange.finish(&resolver, &answer), client);
                    });
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Sends a response, or drops it if the socket is full: the client asks again.
fn send(socket: &UdpSocket, response: &[u8], client: SocketAddr) {
    if let Err(error) = socket.try_send_to(response, client) {
        tracing::debug!(%error, %client, "cannot send a DNS response");
    }
}

/// A query that waits for its response.
struct Exchange {
    query: Query,
    transport: Transport,
    began: Moment,
}

impl Exchange {
    fn begin(resolver: &Resolver, query: Query, transport: Transport, client: SocketAddr) -> Self {
        resolver.metrics.count_request(transport, client.is_ipv4(), query.question.record_type);
        Self { query, transport, began: resolver.seam.moment() }
    }

    /// Returns the response.
    fn finish(&self, resolver: &Resolver, answer: &DnsAnswer) -> Vec<u8> {
        let length_max = (self.transport == Transport::Udp).then(|| self.query.datagram_max());
        let response = self.query.respond(answer, resolver.next_turn(), length_max);
        resolver.metrics.count_response(answer.code, resolver.seam.moment().since(self.began));
        response
    }
}

/// Completes an answer by asking other servers, if necessary and if not too many wait for them.
async fn complete(resolver: &Arc<Resolver>, lookup: Lookup, client: SocketAddr) -> DnsAnswer {
    match lookup {
        Lookup::Answer(answer) => answer,
        Lookup::Ask { aliases, question } => match resolver.wait_for_others() {
            Some(_permit) => resolver.ask(aliases, &question, client.ip()).await,
            None => DnsAnswer::empty(ResponseCode::SERVER_FAILURE),
        },
    }
}

async fn accept(resolver: Arc<Resolver>, listener: TcpListener) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, client)) => {
                let resolver = Arc::clone(&resolver);
                let seam: Seam = resolver.seam.clone();
                seam.spawn("dns connection", async move {
                    let outcome = serve_connection(&resolver, stream, client).await;
                    tracing::trace!(%client, ?outcome, "DNS connection closed");
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a DNS connection");
                resolver.seam.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Answers the queries of a connection in turn until the client closes it or is idle.
async fn serve_connection(resolver: &Arc<Resolver>, mut stream: TcpStream, client: SocketAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let too_late = |_| io::Error::from(io::ErrorKind::TimedOut);
    loop {
        let read = async {
            let mut message = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut message).await.map(|_| message)
        };
        let message = resolver.seam.timeout(IDLE, read).await.map_err(too_late)??;
        let response = match Query::parse(&message) {
            Ok(query) => {
                let exchange = Exchange::begin(resolver, query, Transport::Tcp, client);
                let lookup = resolver.look_up(&exchange.query.question);
                let answer = complete(resolver, lookup, client).await;
                exchange.finish(resolver, &answer)
            }
            Err(Refusal::Ignored) => return Ok(()),
            Err(Refusal::Response(response)) => response,
        };
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        let written = async { stream.write_all(&[&length.to_be_bytes(), &*response].concat()).await };
        resolver.seam.timeout(IDLE, written).await.map_err(too_late)??;
    }
}
