//! Responses: JSON, errors, and bodies that are written while they are sent.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::header::{CONTENT_TYPE, SERVER};
use http::{HeaderValue, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};
use std_ext::error_chain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::request::{API_MINOR_MAX, STALL_TIMEOUT};
use crate::engine::Engine;
use crate::error::Error;

pub(super) const JSON: &str = "application/json";
pub(super) const TAR: &str = "application/x-tar";
/// Number of bytes that are collected into one chunk of a body.
pub(super) const CHUNK_SIZE: usize = 1 << 16;
/// Maximum number of chunks that wait for a slow client.
const CHUNKS_MAX: usize = 4;

pub(super) type Response = http::Response<UnsyncBoxBody<Bytes, io::Error>>;

pub(super) fn whole(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = http::Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(super) fn empty(status: StatusCode) -> Response {
    whole(status, "text/plain; charset=utf-8", Bytes::new())
}

pub(super) fn no_content() -> Response {
    empty(StatusCode::NO_CONTENT)
}

pub(super) fn ok(value: &Value) -> Response {
    whole(StatusCode::OK, JSON, line(value))
}

pub(super) fn created(value: &Value) -> Response {
    whole(StatusCode::CREATED, JSON, line(value))
}

pub(super) fn failure(error: &Error) -> Response {
    match error {
        Error::NotModified => empty(error.status()),
        _ => whole(error.status(), JSON, line(&json!({"message": error_chain(error)}))),
    }
}

/// Formats one value of a stream of JSON.
pub(super) fn line(value: &Value) -> Bytes {
    format!("{value}\n").into()
}

/// Formats the last value of a stream of progress that has failed.
pub(super) fn error_line(error: &Error) -> Bytes {
    let message = error_chain(error);
    line(&json!({"error": message, "errorDetail": {"message": message}}))
}

/// Adds the headers from which clients learn the version of the API.
pub(super) fn with_identity(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.extend(
        HeaderValue::try_from(format!("1.{API_MINOR_MAX}"))
            .map(|version| (http::HeaderName::from_static("api-version"), version)),
    );
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    headers.insert(SERVER, HeaderValue::from_static(concat!("Bireme/", env!("CARGO_PKG_VERSION"), " (linux)")));
    response
}

/// Returns a response with the chunks of a stream. An error aborts the connection, so the client notices it.
pub(super) fn chunked(
    content_type: &'static str,
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response {
    whole(StatusCode::OK, content_type, "")
        .map(|_| StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync())
}

/// Returns a response with the chunks of a channel.
pub(super) fn received(content_type: &'static str, mut chunks: mpsc::Receiver<io::Result<Bytes>>) -> Response {
    chunked(content_type, futures::stream::poll_fn(move |context| chunks.poll_recv(context)))
}

/// The sending end of a body.
#[derive(Clone, Debug)]
pub(super) struct BodySender(mpsc::Sender<io::Result<Bytes>>);

impl BodySender {
    pub(super) async fn send(&self, chunk: impl Into<Bytes>) {
        // After the client has left, the producer is cancelled.
        drop(self.0.send(Ok(chunk.into())).await);
    }

    /// Sends a chunk unless the client is behind.
    pub(super) fn offer(&self, chunk: Bytes) {
        drop(self.0.try_send(Ok(chunk)));
    }
}

/// Returns a response whose body a task produces. The task is cancelled when the client leaves.
pub(super) fn produced<F>(
    engine: &Engine,
    content_type: &'static str,
    produce: impl FnOnce(BodySender) -> F,
) -> Response
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let producer = Box::pin(produce(BodySender(sender.clone())));
    engine.spawn(async move {
        tokio::select! {
            result = producer => if let Err(error) = result {
                drop(sender.send(Err(error)).await);
            },
            () = sender.closed() => {}
        }
    });
    received(content_type, receiver)
}

/// Returns a response with a tar archive that a blocking function writes.
pub(super) fn archive(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Response {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let runtime = Handle::current();
    runtime.clone().spawn_blocking(move || {
        let mut out =
            BufWriter::with_capacity(CHUNK_SIZE, BodyWriter { sender: sender.clone(), runtime: runtime.clone() });
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            tracing::warn!(%error, "cannot send an archive to a Docker client");
            drop(out.into_parts());
            runtime.spawn(async move { sender.send(Err(error)).await.is_ok() });
        }
    });
    received(TAR, receiver)
}

struct BodyWriter {
    sender: mpsc::Sender<io::Result<Bytes>>,
    runtime: Handle,
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.runtime.block_on(self.sender.send_timeout(Ok(Bytes::copy_from_slice(bytes)), STALL_TIMEOUT));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the client has stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
