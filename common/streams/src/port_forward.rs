//! Port forwarding, served to clients in any supported protocol.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};

use crate::channels::{self, ChannelEncoding};
use crate::negotiation::{Negotiated, Transport};
use crate::serve::{open_transport, serve_until_closed};
use crate::session::Duplex;
use crate::shared_buffer::{self, CHUNK_MAX};
use crate::spdy::{self, Stream};
use crate::stream::{Io, StreamReader, StreamWriter};

/// Connections for which the client has opened only one of two streams.
const UNPAIRED_STREAMS_MAX: usize = 100;
/// Ports that a request may name if channels carry them: each needs two channels, and a channel's number is a byte.
pub const PORTS_MAX: usize = 127;

/// Connection to a port, or the error message for the client.
pub type ConnectResult = Result<Box<dyn Duplex>, String>;

/// Forwards connections to ports over an upgraded connection until both sides have closed them. `ports` are those of
/// the request, see [`Negotiated::requires_ports_in_request`]. All of them end if the client disconnects.
///
/// # Errors
/// The client's connection failed.
pub async fn serve_port_forward<I, C, F>(io: I, negotiated: &Negotiated, ports: &[u16], connect: C) -> io::Result<()>
where
    I: Duplex + 'static,
    C: Fn(u16) -> F,
    F: Future<Output = ConnectResult>,
{
    match negotiated.transport {
        Transport::Channels(encoding) => forward_channels(Box::new(io), encoding, ports, connect).await,
        Transport::Spdy | Transport::Tunnel => {
            let (client, opened) = spdy::server_connection(open_transport(io, negotiated.transport).await);
            serve_until_closed(client, forward_streams(opened, connect)).await
        }
    }
}

/// A forwarded connection, seen from the client.
struct ForwardedConnection {
    port: u16,
    reader: StreamReader,
    writer: StreamWriter,
    error: StreamWriter,
    /// Resolves when the client resets the connection. Channels have no message for that.
    reset: oneshot::Receiver<()>,
    /// Keep the streams registered with the client's connection.
    stream_guards: Vec<spdy::StreamGuard>,
}

/// Forwards one connection to each port. Channels cannot be closed one by one, so the client sees the end once all
/// connections have ended.
async fn forward_channels<C, F>(io: Io, encoding: ChannelEncoding, ports: &[u16], connect: C) -> io::Result<()>
where
    C: Fn(u16) -> F,
    F: Future<Output = ConnectResult>,
{
    let mut senders = Vec::new();
    let mut readers = Vec::new();
    for _ in ports {
        let (sender, reader) = mpsc::channel(1);
        senders.extend([Some(sender), None]);
        readers.push(StreamReader::new(reader, None));
    }
    let (client, writer) = channels::open(io, encoding, senders);
    let connections =
        readers.into_iter().zip(ports).zip((0..).step_by(2)).map(|((reader, port), channel)| ForwardedConnection {
            port: *port,
            reader,
            writer: writer(channel),
            error: writer(channel + 1),
            reset: oneshot::channel().1,
            stream_guards: Vec::new(),
        });
    let connections: Vec<ForwardedConnection> = connections.collect();
    drop(writer);
    let forwarding = async {
        for connection in &connections {
            // Both channels begin with the port's number.
            let port = Bytes::copy_from_slice(&connection.port.to_le_bytes());
            connection.writer.send(port.clone()).await?;
            connection.error.send(port).await?;
        }
        // A client that cannot close its side still gets everything that the port sends, and the connection ends then.
        let mut connections: FuturesUnordered<_> =
            connections.into_iter().map(|connection| connection.forward(&connect, true)).collect();
        while connections.next().await.is_some() {}
        Ok(())
    };
    serve_until_closed(client, forwarding).await
}

/// Forwards a connection for each pair of streams that the client opens, until it disconnects.
///
/// Pairing has its own future and never blocks the connections: one that waits to send to the client may be given a
/// slot of the queue at any time, and holds it until it is polled.
async fn forward_streams<C, F>(opened: mpsc::Receiver<Stream>, connect: C) -> io::Result<()>
where
    C: Fn(u16) -> F,
    F: Future<Output = ConnectResult>,
{
    let (pairs, mut paired) = mpsc::channel::<ForwardedConnection>(1);
    let forwarding = async {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(connection) = paired.recv() => connections.push(connection.forward(&connect, false)),
                Some(()) = connections.next() => {}
                else => return Ok(()),
            }
        }
    };
    tokio::try_join!(pair_streams(opened, pairs), forwarding).map(drop)
}

/// Accepts streams and pairs those of the same connection.
async fn pair_streams(mut opened: mpsc::Receiver<Stream>, pairs: mpsc::Sender<ForwardedConnection>) -> io::Result<()> {
    let mut unpaired: BTreeMap<String, Stream> = BTreeMap::new();
    while let Some(stream) = opened.recv().await {
        let Some(port) = stream_port(&stream).filter(|_| unpaired.len() < UNPAIRED_STREAMS_MAX) else {
            stream.refuse().await?;
            continue;
        };
        stream.accept().await?;
        let request = request_id(&stream);
        match unpaired.remove(&request) {
            Some(other) if stream_type(&other) != stream_type(&stream) => {
                let (data, error) = if stream_type(&stream) == DATA { (stream, other) } else { (other, stream) };
                let Stream { reader, writer, reset, guard, .. } = data;
                let stream_guards = vec![guard, error.guard];
                let connection =
                    ForwardedConnection { port, reader, writer, error: error.writer, reset, stream_guards };
                // The receiver is gone only if the client's connection has ended.
                drop(pairs.send(connection).await);
            }
            // A second stream of the same type replaces the first.
            _ => drop(unpaired.insert(request, stream)),
        }
    }
    Ok(())
}

/// Stream types.
const DATA: &str = "data";
const ERROR: &str = "error";

fn stream_type(stream: &Stream) -> &str {
    stream.headers.get("streamtype")
}

/// Returns the port of a stream, if its headers are complete.
fn stream_port(stream: &Stream) -> Option<u16> {
    let port = stream.headers.get("port").parse().ok().filter(|port| *port != 0);
    port.filter(|_| matches!(stream_type(stream), DATA | ERROR))
}

/// Returns the id that the two streams of a connection share. Clients before 1.2 send none, but open the data stream
/// right after the error stream.
fn request_id(stream: &Stream) -> String {
    match stream.headers.get("requestid") {
        "" if stream_type(stream) == DATA => format!("stream {}", stream.id.saturating_sub(2)),
        "" => format!("stream {}", stream.id),
        request => request.to_owned(),
    }
}

impl ForwardedConnection {
    /// Connects to the port and copies bytes until both sides are closed, or only the port's if `once`.
    async fn forward<C, F>(self, connect: &C, once: bool)
    where
        C: Fn(u16) -> F,
        F: Future<Output = ConnectResult>,
    {
        let Self { port, reader, writer, error, reset, stream_guards } = self;
        let mut finished = false;
        let copying = async {
            let (from, to) = match connect(port).await {
                Ok(stream) => tokio::io::split(stream),
                Err(message) => return error.send(message.into()).await,
            };
            let to_port = copy_to_port(reader, to);
            let from_port = async {
                let message = copy_to_client(from, &writer).await?;
                error.send(message.into()).await?;
                writer.finish().await?;
                // Clients take this as the end of the connection.
                finished = true;
                error.finish().await
            };
            if once {
                tokio::select! {
                    result = from_port => result,
                    result = async { to_port.await; pending().await } => result,
                }
            } else {
                tokio::join!(to_port, from_port).1
            }
        };
        let outcome = tokio::select! {
            Ok(()) = reset => Ok(()),
            result = copying => result,
        };
        if outcome.is_ok() && !finished {
            // The client may have disconnected.
            drop(writer.finish().await.and(error.finish().await));
        }
        drop(stream_guards);
    }
}

/// Copies the client's data to a port. A port that stops reading may still send.
async fn copy_to_port(mut from: StreamReader, mut to: WriteHalf<Box<dyn Duplex>>) {
    while let Some(chunk) = from.next().await {
        if to.write_all(&chunk).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
    // The port may be closed already.
    drop(to.shutdown().await);
}

/// Copies a port's data to the client. Returns the error message if the connection is refused only now, see
/// [`crate::client::connect_to_port`].
async fn copy_to_client(mut from: ReadHalf<Box<dyn Duplex>>, to: &StreamWriter) -> io::Result<String> {
    loop {
        match shared_buffer::read(&mut from, CHUNK_MAX).await {
            Ok(chunk) if !chunk.is_empty() => to.send(chunk).await?,
            Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => return Ok(refused.to_string()),
            // A connection that breaks off counts as closed.
            Ok(_) | Err(_) => return Ok(String::new()),
        }
    }
}

#[cfg(test)]
mod tests;
