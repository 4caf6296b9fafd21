//! A connection to the Docker engine of a node.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use anyhow::Context;
use http::header::{HOST, SERVER};
use http_body_util::{BodyExt, StreamBody};
use http_util::connection::{Body, Sender, box_body, handshake};
use hyper::body::{Bytes, Frame};
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// Size of the chunks of an upload, and maximum number of chunks that wait for the socket.
const CHUNK_SIZE: usize = 1 << 17;
const CHUNKS_MAX: usize = 8;

/// A connection whose peer is Bireme.
pub(super) struct Connection(Sender);

impl Connection {
    pub(super) async fn open(socket: &Path) -> anyhow::Result<Self> {
        let stream =
            UnixStream::connect(socket).await.with_context(|| format!("cannot connect to {}", socket.display()))?;
        let (mut sender, connection) = handshake(Box::new(stream)).await?;
        tokio::spawn(connection);

        // An image that another engine builds would not reach any pod.
        let pong =
            sender.send_request(http::Request::head("/_ping").header(HOST, "docker").body(Body::default())?).await?;
        let is_bireme = pong.headers().get(SERVER).is_some_and(|server| server.as_bytes().starts_with(b"Bireme/"));
        anyhow::ensure!(is_bireme, "{} is the socket of another engine", socket.display());
        sender.ready().await?;
        Ok(Self(sender))
    }

    /// Sends the body that a blocking function writes, and passes each JSON line of the response on.
    pub(super) async fn post(
        mut self,
        request: http::request::Builder,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
        mut handle: impl FnMut(Value) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
        let writing = tokio::task::spawn_blocking(move || {
            let written = write(&mut BufWriter::with_capacity(CHUNK_SIZE, Upload(sender.clone())));
            // Otherwise the engine would build the part that it has received.
            written.inspect_err(|error| drop(sender.blocking_send(Err(error.kind().into()))))
        });
        let body = box_body(StreamBody::new(futures::stream::poll_fn(move |context| chunks.poll_recv(context))));

        let reading = async {
            let response = self.0.send_request(request.header(HOST, "docker").body(body)?).await?;
            let (is_refused, mut body, mut pending) =
                (!response.status().is_success(), response.into_body(), Vec::new());
            while let Some(frame) = body.frame().await {
                pending.extend_from_slice(
                    &frame.context("the node has closed the connection")?.into_data().unwrap_or_default(),
                );
                while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                    let line: Value = serde_json::from_slice(pending.drain(..=end).as_slice())?;
                    anyhow::ensure!(!is_refused, "{}", line["message"].as_str().unwrap_or_default());
                    handle(line)?;
                }
            }
            Ok(())
        };

        let read = reading.await;
        match writing.await? {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error).context("cannot read the context"),
            Ok(()) | Err(_) => read,
        }
    }
}

struct Upload(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let frame = Frame::data(Bytes::copy_from_slice(bytes));
        self.0.blocking_send(Ok(frame)).map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
