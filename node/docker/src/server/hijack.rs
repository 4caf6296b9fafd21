//! Connections that carry the streams of a process after the head of the response, and the frames of its output.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use runtime_contract::logs::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest};
use tokio::net::UnixStream;
use tokio_util::io::{ReaderStream, StreamReader};

use super::request::Request;
use super::response::{self, CHUNK_SIZE, Response};
use crate::sys;

/// Number of times that the server looks whether a client has read the head of the response, and the pause between.
const HEAD_CHECKS_MAX: usize = 250;
const HEAD_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The version of the API since which frames have their own content type.
const MULTIPLEXED_SINCE: u32 = 42;

/// The form of a process's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// The bytes of a terminal.
    Raw,
    /// Each chunk follows eight bytes with its stream and its length.
    Multiplexed,
}

impl Framing {
    pub(super) fn of(has_terminal: bool) -> Self {
        if has_terminal { Self::Raw } else { Self::Multiplexed }
    }

    pub(super) fn content_type(self, api_minor: u32) -> &'static str {
        match self {
            Self::Multiplexed if api_minor >= MULTIPLEXED_SINCE => "application/vnd.docker.multiplexed-stream",
            Self::Multiplexed | Self::Raw => "application/vnd.docker.raw-stream",
        }
    }

    /// Appends a chunk of output, which is far shorter than 4 GiB.
    pub(super) fn append(self, out: &mut Vec<u8>, stream: Stream, chunk: &[u8]) {
        if self == Self::Multiplexed {
            out.extend([if stream == Stream::Stdout { 1 } else { 2 }, 0, 0, 0]);
            out.extend(u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_be_bytes());
        }
        out.extend(chunk);
    }
}

/// A connection after the head of its response.
pub(super) struct Connection {
    pub(super) input: Pin<Box<dyn AsyncRead + Send>>,
    pub(super) output: Pin<Box<dyn AsyncWrite + Send>>,
    /// Ends when the client has closed the connection, as opposed to its input.
    pub(super) closed: BoxFuture<'static, ()>,
}

/// Returns the response that takes over a connection, and a future of the connection once that has been sent.
pub(super) fn hijack(mut request: Request, framing: Framing) -> (Response, BoxFuture<'static, io::Result<Connection>>) {
    let content_type = framing.content_type(request.api_minor);
    let Some(upgrade) = request.head.extensions.remove::<OnUpgrade>() else {
        let (ours, theirs) = tokio::io::duplex(CHUNK_SIZE);
        let (mut end, output) = tokio::io::split(ours);
        let body = futures::stream::iter(request.body.0.take().map(BodyExt::into_data_stream));
        let input = Box::pin(StreamReader::new(futures::StreamExt::flatten(body).map_err(io::Error::other)));
        let closed = async move { drop(end.read_u8().await) }.boxed();

        let response = response::chunked(content_type, ReaderStream::with_capacity(theirs, CHUNK_SIZE));
        return (response, async move { Ok(Connection { input, output: Box::pin(output), closed }) }.boxed());
    };

    let mut response = response::whole(StatusCode::SWITCHING_PROTOCOLS, content_type, "");
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
    let connection = async move {
        let Connection { input, output, closed } = take_over(upgrade.await.map_err(io::Error::other)?).await?;
        Ok(Connection { input, output, closed: closed.map(move |()| drop(request.slot)).boxed() })
    };
    (response, connection.boxed())
}

async fn take_over(upgraded: Upgraded) -> io::Result<Connection> {
    let parts = match upgraded.downcast::<TokioIo<UnixStream>>() {
        Ok(parts) => parts,
        Err(tls) => {
            let (input, output) = tokio::io::split(TokioIo::new(tls));
            return Ok(Connection {
                input: Box::pin(input),
                output: Box::pin(output),
                closed: std::future::pending().boxed(),
            });
        }
    };
    let socket = parts.io.into_inner();

    // Docker's Python SDK loses the output that it reads together with the head.
    for _ in 0..HEAD_CHECKS_MAX {
        if !sys::has_unread_output(socket.as_fd())? {
            break;
        }
        tokio::time::sleep(HEAD_CHECK_INTERVAL).await;
    }

    let closed = hang_up(UnixStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?).boxed();
    let (input, output) = socket.into_split();
    Ok(Connection { input: Box::pin(io::Cursor::new(parts.read_buf).chain(input)), output: Box::pin(output), closed })
}

/// Waits until the peer has closed a socket. It takes a duplicate, because it resets the readiness for writing.
async fn hang_up(socket: UnixStream) {
    while socket.ready(Interest::WRITABLE).await.is_ok_and(|state| !state.is_write_closed()) {
        socket.try_io(Interest::WRITABLE, || Err(io::ErrorKind::WouldBlock.into())).unwrap_or(());
    }
}
