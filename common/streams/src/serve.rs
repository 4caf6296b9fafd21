//! Sessions with a process, served to clients in any supported protocol.

use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;

use serde::Deserialize;
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::channels::{self, ChannelEncoding};
use crate::disconnect::{CLOSE_TIMEOUT, Disconnect, DrainLimits, SessionWatch};
use crate::exit_status::{SessionKind, StatusFormat};
use crate::negotiation::{Negotiated, Transport};
use crate::session::{Duplex, Input, Output, Session, StreamOptions, TerminalSize};
use crate::shared_buffer::{self, CHUNK_MAX};
use crate::spdy::{self, Stream};
use crate::stream::{Io, StreamReader, StreamWriter};
use crate::websocket::Tunnel;

/// Longest wait for the client to open its streams; the kubelet's value.
pub(crate) const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest message with a terminal's size.
const RESIZE_MESSAGE_MAX: usize = 256;

/// Channels to the client. Channel 0 carries standard input and 4 the terminal's size.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;

/// The client's streams of a session.
struct ClientStreams {
    stdin: Option<StreamReader>,
    resize: Option<StreamReader>,
    stdout: Option<StreamWriter>,
    stderr: Option<StreamWriter>,
    error: StreamWriter,
}

/// Serves a session over an upgraded connection. `start` starts it once the client's streams are open; its error and
/// the exit code are sent to the client. If the client disconnects, the session ends once its input is processed.
///
/// # Errors
/// The connection failed.
pub async fn serve_session<I, S, F>(
    io: I,
    negotiated: &Negotiated,
    options: StreamOptions,
    kind: SessionKind,
    start: S,
) -> io::Result<()>
where
    I: Duplex + 'static,
    S: FnOnce(StreamOptions) -> F,
    F: Future<Output = Result<Session, String>>,
{
    let options = StreamOptions { stderr: options.stderr && !options.tty, ..options };
    let (watch, io) = SessionWatch::new(io, DrainLimits::of(kind, options));
    match negotiated.transport {
        Transport::Channels(encoding) => {
            let (client, connection) = ClientStreams::open_channels(Box::new(io), encoding, options);
            let serving = async {
                // A client that has disconnected already may have sent input.
                drop(client.first_output().send_empty().await);
                client.serve(start(options), negotiated.status_format, kind, &watch).await
            };
            watch.run(connection, serving).await
        }
        Transport::Spdy | Transport::Tunnel => {
            let (connection, mut opened) = spdy::server_connection(open_transport(io, negotiated.transport).await);
            let serving = async {
                let resize = options.tty && negotiated.has_resize_stream;
                let streams =
                    timeout(STREAM_CREATION_TIMEOUT, ClientStreams::accept_streams(&mut opened, options, resize)).await;
                // Further streams are refused.
                drop(opened);
                match streams {
                    Ok(Some((client, _guards))) => {
                        client.serve(start(options), negotiated.status_format, kind, &watch).await
                    }
                    Ok(None) | Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the client opened no streams")),
                }
            };
            watch.run(connection, serving).await
        }
    }
}

/// Opens the connection that carries SPDY.
pub(crate) async fn open_transport(io: impl Duplex + 'static, transport: Transport) -> Io {
    if transport == Transport::Tunnel { Box::new(Tunnel::new(Box::new(io)).await) } else { Box::new(io) }
}

/// Serves until `work` is done or the client disconnects, then waits for the client to disconnect.
pub(crate) async fn serve_until_closed(
    client: impl Future<Output = io::Result<Disconnect>>,
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let mut client = pin!(client);
    tokio::select! {
        result = &mut client => return result.map(drop),
        result = work => result?,
    }
    timeout(CLOSE_TIMEOUT, client).await.map_or(Ok(()), |closed| closed.map(drop))
}

impl ClientStreams {
    fn open_channels(
        io: Io,
        encoding: ChannelEncoding,
        options: StreamOptions,
    ) -> (Self, impl Future<Output = io::Result<Disconnect>>) {
        // One message may wait while another is processed: they can be long.
        let (input, stdin) = mpsc::channel(1);
        let (sizes, resize) = mpsc::channel(1);
        let senders = vec![options.stdin.then_some(input), None, None, None, options.tty.then_some(sizes)];
        let (connection, writer) = channels::open(io, encoding, senders);
        let client = Self {
            stdin: options.stdin.then(|| StreamReader::new(stdin, None)),
            resize: options.tty.then(|| StreamReader::new(resize, None)),
            stdout: options.stdout.then(|| writer(STDOUT)),
            stderr: options.stderr.then(|| writer(STDERR)),
            error: writer(ERROR),
        };
        (client, connection)
    }

    /// Accepts the streams that the options require; `None` if the client disconnects first. Dropping the guards
    /// unregisters the streams.
    async fn accept_streams(
        opened: &mut mpsc::Receiver<Stream>,
        options: StreamOptions,
        resize: bool,
    ) -> Option<(Self, Vec<spdy::StreamGuard>)> {
        let expected = [true, options.stdin, options.stdout, options.stderr, resize]
            .iter()
            .filter(|requested| **requested)
            .count();
        let mut stdin = None;
        let mut sizes = None;
        let mut stdout = None;
        let mut stderr = None;
        let mut error = None;
        let mut guards = Vec::new();
        while guards.len() < expected {
            let stream = opened.recv().await?;
            stream.accept().await.ok()?;
            match stream.headers.get("streamtype") {
                "error" => error = Some(stream.writer),
                "stdin" => stdin = Some(stream.reader),
                "stdout" => stdout = Some(stream.writer),
                "stderr" => stderr = Some(stream.writer),
                "resize" => sizes = Some(stream.reader),
                _ => continue,
            }
            guards.push(stream.guard);
        }
        Some((Self { stdin, resize: sizes, stdout, stderr, error: error? }, guards))
    }

    /// Returns the first stream to the client.
    fn first_output(&self) -> &StreamWriter {
        self.stdout.as_ref().or(self.stderr.as_ref()).unwrap_or(&self.error)
    }

    /// Serves a session from its start, and sends the exit code.
    async fn serve<F>(
        mut self,
        start: F,
        format: StatusFormat,
        kind: SessionKind,
        watch: &SessionWatch,
    ) -> io::Result<()>
    where
        F: Future<Output = Result<Session, String>>,
    {
        let result = match start.await {
            Ok(session) => self.copy_streams(session, watch).await.map_err(|error| error.to_string()),
            Err(error) => {
                // Clients read these streams to their ends before they look at the error.
                for output in [&self.stdout, &self.stderr].into_iter().flatten() {
                    output.finish().await?;
                }
                Err(error)
            }
        };
        self.error.send(format.encode(kind, &result).into()).await?;
        self.error.finish().await
    }

    /// Copies all streams until the process has ended and its output is queued.
    async fn copy_streams(&mut self, session: Session, watch: &SessionWatch) -> io::Result<i32> {
        let Session { stdin, stdout, stderr, terminal_size: size, exit_code } = session;
        let from_client = self.stdin.take();
        let input = async {
            copy_input(from_client, stdin).await;
            watch.input_delivered();
        };
        let sizes = copy_terminal_sizes(self.resize.take(), size);
        let outputs = async {
            tokio::join!(
                copy_or_discard_output(stdout, self.stdout.as_ref()),
                copy_or_discard_output(stderr, self.stderr.as_ref()),
                exit_code
            )
        };
        tokio::select! {
            (stdout, stderr, exit_code) = outputs => stdout.and(stderr).and(exit_code),
            // A client that has closed its input still reads.
            exit_code = async { tokio::join!(input, sizes); pending().await } => exit_code,
        }
    }
}

/// Copies a stream to a process or another reader. A closed input ends only this copy.
pub(crate) async fn copy_input(from: Option<StreamReader>, to: Option<Input>) {
    let (Some(mut from), Some(mut to)) = (from, to) else { return };
    while let Some(chunk) = from.next().await {
        if to.write_all(&chunk).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
    // The process may have closed its input already.
    drop(to.shutdown().await);
}

/// Copies a process's output to the client, and closes the stream.
pub(crate) async fn copy_output(mut from: Option<Output>, to: Option<&StreamWriter>) -> io::Result<()> {
    send_output(from.as_mut(), to).await
}

/// Copies like [`copy_output`]. Output for a client that has disconnected is discarded, so that the process is neither
/// blocked nor killed by SIGPIPE before it has read its input.
async fn copy_or_discard_output(mut from: Option<Output>, to: Option<&StreamWriter>) -> io::Result<()> {
    let sent = send_output(from.as_mut(), to).await;
    if let Some(mut from) = from.filter(|_| sent.is_err()) {
        tokio::io::copy(&mut from, &mut tokio::io::sink()).await?;
    }
    sent
}

async fn send_output(from: Option<&mut Output>, to: Option<&StreamWriter>) -> io::Result<()> {
    let Some(to) = to else { return Ok(()) };
    if let Some(from) = from {
        loop {
            let chunk = shared_buffer::read(from, CHUNK_MAX).await?;
            if chunk.is_empty() {
                break;
            }
            to.send(chunk).await?;
        }
    }
    to.finish().await
}

/// Passes the client's sizes on to the terminal.
async fn copy_terminal_sizes(from: Option<StreamReader>, to: Option<watch::Sender<Option<TerminalSize>>>) {
    let (Some(mut from), Some(to)) = (from, to) else { return };
    let mut text = Vec::new();
    while let Some(chunk) = from.next().await {
        text.extend(chunk);
        if let Some(size) = take_latest_size(&mut text) {
            to.send_replace(Some(size));
        }
    }
}

/// Terminal size in the clients' JSON.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ResizeMessage {
    #[serde(alias = "width")]
    width: u16,
    #[serde(alias = "height")]
    height: u16,
}

/// Removes complete sizes from the front of the buffer and returns the last one.
fn take_latest_size(text: &mut Vec<u8>) -> Option<TerminalSize> {
    let mut sizes = serde_json::Deserializer::from_slice(text).into_iter::<ResizeMessage>();
    let latest = sizes.by_ref().map_while(Result::ok).last();
    let read = sizes.byte_offset();
    text.drain(..read);
    if text.len() > RESIZE_MESSAGE_MAX {
        text.clear();
    }
    latest.map(|size| TerminalSize { columns: size.width, rows: size.height })
}

#[cfg(test)]
mod tests;
