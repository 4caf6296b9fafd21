//! Client side: sessions and port connections that another server provides. It uses SPDY, which every such server
//! supports and in which, unlike in WebSockets before `v5`, a client can close its standard input.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::future::Either;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, duplex};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::exit_status;
use crate::negotiation::{PROTOCOL_VERSION_HEADER, SPDY};
use crate::serve::{STREAM_CREATION_TIMEOUT, copy_input, copy_output};
use crate::session::{Duplex, ExitFuture, Input, Output, Session, StreamOptions, TerminalSize};
use crate::shared_buffer::CHUNK_MAX;
use crate::spdy::{self, Stream, StreamOpener};
use crate::stream::{StreamReader, StreamWriter};

/// Longest final status, in bytes.
const STATUS_MAX: usize = 16 << 10;

/// Kind of streaming connection to request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeRequest {
    /// Session with a process, see [`open_session`].
    Session,
    /// Connection to a port, see [`connect_to_port`].
    PortForward,
}

impl UpgradeRequest {
    /// Headers of the upgrade request; the server answers with 101.
    #[must_use]
    pub fn headers(self) -> HeaderMap {
        let version = match self {
            // Every server since Kubernetes 1.4 supports it, and it reports exit codes.
            Self::Session => "v4.channel.k8s.io",
            Self::PortForward => "portforward.k8s.io",
        };
        HeaderMap::from_iter([
            (CONNECTION, HeaderValue::from_static("Upgrade")),
            (UPGRADE, HeaderValue::from_static(SPDY)),
            (PROTOCOL_VERSION_HEADER.clone(), HeaderValue::from_static(version)),
        ])
    }
}

/// Opens a session over an upgraded connection. `options` are those of the request.
///
/// # Errors
/// If the server does not accept the streams.
pub async fn open_session(io: impl Duplex + 'static, options: StreamOptions) -> io::Result<Session> {
    let (connection, mut opener) = spdy::client_connection(Box::new(io));
    let mut connection = Box::pin(connection);

    // The server waits for all streams that the request announced before it starts the session.
    let streams = run_while_opening(&mut connection, async {
        let error = open_stream(&mut opener, "error", true).await?;
        let stdin = open_stream(&mut opener, "stdin", options.stdin).await?;
        let stdout = open_stream(&mut opener, "stdout", options.stdout).await?;
        let stderr = open_stream(&mut opener, "stderr", options.stderr && !options.tty).await?;
        Ok((error, stdin, stdout, stderr, open_stream(&mut opener, "resize", options.tty).await?))
    });
    let (error, stdin, stdout, stderr, resize) = streams.await?;

    let (size, sizes) = watch::channel(None);
    let (input, input_to_send) = stdin.is_some().then(|| duplex(CHUNK_MAX)).unzip();
    let (output, stdout) = output_pipe(stdout);
    let (error_output, stderr) = output_pipe(stderr);

    // Sending never finishes, so that only the exit status ends the session, and not the end of the input.
    let sending = async move {
        let input_to_send = input_to_send.map(|input_to_send| Box::pin(input_to_send) as Output);
        // The connection's own task reports a lost server.
        drop(tokio::join!(
            copy_output(input_to_send, stdin.as_ref().map(|stdin| &stdin.writer)),
            send_terminal_sizes(sizes, resize.as_ref())
        ));
        std::future::pending::<()>().await;
    };
    // Joining them delays the exit code until all output was delivered.
    let receiving = async move { tokio::join!(stdout, stderr, read_exit_code(error)).2 };

    let exit_code = async move {
        tokio::select! {
            exit_code = run_connection_with(connection, receiving) => exit_code,
            () = sending => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    };

    Ok(Session {
        stdin: input.map(|input| Box::pin(input) as Input),
        stdout: output,
        stderr: error_output,
        terminal_size: options.tty.then_some(size),
        exit_code: Box::pin(exit_code) as ExitFuture,
    })
}

/// Opens a stream of a session if it is wanted.
async fn open_stream(opener: &mut StreamOpener, kind: &str, wanted: bool) -> io::Result<Option<Stream>> {
    if !wanted {
        return Ok(None);
    }
    opener.open(&[("streamtype", kind)]).await.map(Some)
}

/// Opens streams while the connection is driven.
async fn run_while_opening<T>(
    connection: &mut (impl Future<Output = io::Result<()>> + Unpin),
    opening: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        closed = connection => Err(closed.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into())),
        opened = timeout(STREAM_CREATION_TIMEOUT, opening) => opened?,
    }
}

/// Drives the connection until `work` is done. Data that arrived before the connection ended is still delivered.
async fn run_connection_with<T>(
    connection: impl Future<Output = io::Result<()>> + Unpin,
    work: impl Future<Output = T>,
) -> T {
    let work = std::pin::pin!(work);
    match futures::future::select(work, connection).await {
        Either::Left((work, _)) => work,
        Either::Right((_, work)) => work.await,
    }
}

/// Returns a pipe to read an output from, and the future that fills it.
fn output_pipe(stream: Option<Stream>) -> (Option<Output>, impl Future<Output = ()> + Send) {
    let (near, far) = stream.is_some().then(|| duplex(CHUNK_MAX)).unzip();
    let copy = async move {
        let Some(Stream { reader, guard, .. }) = stream else { return };
        copy_input(Some(reader), far.map(|far| Box::pin(far) as Input)).await;
        drop(guard);
    };
    (near.map(|near| Box::pin(near) as Output), copy)
}

/// Sends the terminal's size whenever it changes.
async fn send_terminal_sizes(
    mut sizes: watch::Receiver<Option<TerminalSize>>,
    resize: Option<&Stream>,
) -> io::Result<()> {
    let Some(Stream { writer, .. }) = resize else { return Ok(()) };
    while sizes.changed().await.is_ok() {
        let size = *sizes.borrow_and_update();
        if let Some(TerminalSize { columns, rows }) = size {
            writer.send(format!("{{\"Width\":{columns},\"Height\":{rows}}}").into()).await?;
        }
    }
    Ok(())
}

/// Reads the exit code from the error stream.
async fn read_exit_code(error: Option<Stream>) -> io::Result<i32> {
    let Some(Stream { reader, guard, .. }) = error else { return Err(io::ErrorKind::NotFound.into()) };
    let status = read_text(reader).await;
    drop(guard);
    if status.is_empty() {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the session ended without a status"));
    }
    exit_status::parse_status(&status).map_err(io::Error::other)
}

/// Reads a stream to its end, up to [`STATUS_MAX`] bytes.
async fn read_text(mut reader: StreamReader) -> String {
    let mut text = Vec::new();
    while let Some(chunk) = reader.next().await {
        text.extend(chunk);
        text.truncate(STATUS_MAX);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Connects to a port over an upgraded connection. A refused connection shows up later: the first read fails with
/// [`io::ErrorKind::ConnectionRefused`] and the server's message.
///
/// # Errors
/// If the server does not accept the streams.
pub async fn connect_to_port(io: impl Duplex + 'static, port: u16) -> io::Result<Box<dyn Duplex>> {
    let (connection, mut opener) = spdy::client_connection(Box::new(io));
    let mut connection = Box::pin(connection);

    // Both streams have the same request id, by which the server pairs them.
    let port = port.to_string();
    let headers = |kind| [("streamtype", kind), ("port", port.as_str()), ("requestid", "0")];
    let (error, data) = run_while_opening(&mut connection, async {
        let error = opener.open(&headers("error")).await?;
        Ok((error, opener.open(&headers("data")).await?))
    })
    .await?;

    let (near, far) = duplex(CHUNK_MAX);
    let refusal = Arc::new(OnceLock::new());
    let copying = copy_both_ways(far, data, error, Arc::clone(&refusal));
    let task = tokio::spawn(async move { run_connection_with(connection, copying).await });
    Ok(Box::new(PortConnection { pipe: near, refusal, task }))
}

/// Copies bytes in both directions until the port has closed its side.
async fn copy_both_ways(far: DuplexStream, data: Stream, error: Stream, refusal: Arc<OnceLock<String>>) {
    let (from, mut to) = tokio::io::split(far);
    let Stream { mut reader, writer, guard, .. } = data;
    let guards = (guard, error.guard);

    // Each direction is closed on its own: after either side has closed one, the other goes on.
    let to_port = async { drop(copy_output(Some(Box::pin(from)), Some::<&StreamWriter>(&writer)).await) };
    let from_port = async {
        while let Some(chunk) = reader.next().await {
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
        let message = read_text(error.reader).await;
        if !message.is_empty() {
            refusal.get_or_init(|| message);
        }
        drop(to.shutdown().await);
    };

    tokio::select! {
        () = from_port => {}
        () = async { to_port.await; std::future::pending().await } => {}
    }
    drop(guards);
}

/// A connection to a port. Dropping it closes it.
struct PortConnection {
    pipe: DuplexStream,
    /// Error message of the server if nothing listens on the port.
    refusal: Arc<OnceLock<String>>,
    task: JoinHandle<()>,
}

impl Drop for PortConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl AsyncRead for PortConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer))?;
        match self.refusal.get() {
            Some(message) if buffer.filled().len() == before => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionRefused, message.clone())))
            }
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for PortConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
