//! A small server for one container. It answers the names that the container's networks have, and asks other servers
//! for the rest.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use seam::{Seam, Task};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use crate::message::{DnsAnswer, Query, Question, Refusal, ResponseCode};
use crate::server::{ACCEPT_PAUSE, IDLE, QUERY_MAX};
use crate::upstream::Penalties;

/// Maximum number of queries and connections of one container that are served at a time.
const CONCURRENT_MAX: usize = 256;

/// The names that one container sees.
pub trait Scope: Send + Sync + 'static {
    /// Answers a question; `None` if other servers must be asked.
    fn look_up(&self, question: &Question) -> Option<DnsAnswer>;

    /// Returns the servers for other names. Without any, such questions fail.
    fn upstreams(&self) -> Vec<SocketAddr>;
}

/// A server, which closes its sockets when it is dropped.
#[derive(Debug)]
pub struct Forwarder([Task; 2]);

struct Context {
    seam: Seam,
    scope: Box<dyn Scope>,
    penalties: Penalties,
    slots: Arc<Semaphore>,
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.0.iter().for_each(Task::abort);
    }
}

impl Forwarder {
    /// Serves bound sockets, which may belong to another network namespace.
    ///
    /// # Errors
    /// If the sockets cannot be registered.
    pub fn serve(
        seam: &Seam,
        udp: std::net::UdpSocket,
        tcp: std::net::TcpListener,
        scope: impl Scope,
    ) -> io::Result<Self> {
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);

        let slots = Arc::new(Semaphore::new(CONCURRENT_MAX));
        let context =
            Arc::new(Context { seam: seam.clone(), scope: Box::new(scope), penalties: Penalties::default(), slots });
        Ok(Self([
            seam.spawn("container dns over udp", Arc::clone(&context).serve_datagrams(Arc::new(udp))),
            seam.spawn("container dns over tcp", context.accept(tcp)),
        ]))
    }
}

impl Context {
    /// Returns the response to a message, unless it deserves none.
    async fn respond(&self, message: &[u8], is_datagram: bool) -> Option<Vec<u8>> {
        let query = match Query::parse(message) {
            Ok(query) => query,
            Err(Refusal::Ignored) => return None,
            Err(Refusal::Response(response)) => return Some(response),
        };

        let answer = match self.scope.look_up(&query.question) {
            Some(answer) => answer,
            None => {
                let asked = self.penalties.ask(&self.seam, &self.scope.upstreams(), &query.question).await;
                asked.unwrap_or_else(|_| DnsAnswer::empty(ResponseCode::SERVER_FAILURE))
            }
        };
        // Several containers can have one name, and clients take the first address.
        let turn = usize::from(self.seam.random().u64().to_be_bytes()[0]);
        Some(query.respond(&answer, turn, is_datagram.then(|| query.datagram_max())))
    }

    async fn serve_datagrams(self: Arc<Self>, socket: Arc<UdpSocket>) {
        let mut buffer = vec![0; QUERY_MAX];
        while let Ok(slot) = Arc::clone(&self.slots).acquire_owned().await {
            // An error is the failure of an earlier response.
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };

            let (context, socket, message) = (Arc::clone(&self), Arc::clone(&socket), buffer[..length].to_vec());
            self.seam.spawn("container dns query", async move {
                if let Some(response) = context.respond(&message, true).await {
                    // The client asks again if this is lost.
                    socket.send_to(&response, client).await.unwrap_or_default();
                }
                drop(slot);
            });
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        while let Ok(slot) = Arc::clone(&self.slots).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                self.seam.sleep(ACCEPT_PAUSE).await;
                continue;
            };

            let context = Arc::clone(&self);
            self.seam.spawn("container dns connection", async move {
                let mut stream = stream;
                while let Ok(Ok(())) = context.seam.timeout(IDLE, context.exchange(&mut stream)).await {}
                drop(slot);
            });
        }
    }

    async fn exchange(&self, stream: &mut TcpStream) -> io::Result<()> {
        let mut message = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut message).await?;

        let response = self.respond(&message, false).await.ok_or(io::ErrorKind::InvalidData)?;
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), &*response].concat()).await
    }
}
