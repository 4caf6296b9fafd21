//! Sessions: connections that a client opens, and on which the server calls the client's services.

mod client;
mod layout;
mod receive;
mod send;
mod stat;

use std::io;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use http::uri::{PathAndQuery, Uri};
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use prost::Message;
use tokio::io::AsyncRead;
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::Service;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status, Streaming};
use tonic_prost::ProstCodec;

pub(crate) use self::client::SessionClient;
pub(crate) use self::layout::{EXPORT_STORE, cache_store};
use crate::error::Error;
use crate::executor::ScopedExecutor;
use crate::limits::{
    CHUNK_BYTES_MAX, CONNECTION_WINDOW_BYTES, HEADER_BYTES_MAX, MESSAGE_BYTES_MAX, PING_INTERVAL, PING_WAIT_MAX,
    STREAM_WINDOW_BYTES,
};
use crate::proto::session::PolicyResponse;
use crate::proto::{BytesMessage, Empty};
use crate::rendezvous::Rendezvous;
use crate::server::Connection;

const CHECK_POLICY: &str = "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy";
const ID_HEADER: &str = "x-docker-expose-session-uuid";
const SHARED_KEY_HEADER: &str = "x-docker-expose-session-sharedkey";

/// A gRPC client for the services of a session. Calls fail once the session has ended.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    channel: Channel,
    shared_key: String,
}

/// Keeps a session in the table until its connection ends.
pub(crate) fn serve<'a>(
    sessions: &'a Rendezvous<Session>,
    headers: &'a HeaderMap,
    stream: Box<dyn Connection>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let header = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let id = header(ID_HEADER).ok_or_else(|| Error::invalid(ID_HEADER, "", "the id of the session"))?;

        let (executor, _tasks) = ScopedExecutor::new();
        let handshake = http2::Builder::new(executor)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_WAIT_MAX)
            .keep_alive_while_idle(true)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(TokioIo::new(stream));

        // A client that needs nothing from its session may close it before the handshake.
        let closed = match handshake.await {
            Ok((sender, connection)) => {
                let session =
                    Session { channel: Channel(sender), shared_key: header(SHARED_KEY_HEADER).unwrap_or_default() };
                let _registration = sessions.register(&id, session)?;
                connection.await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = closed {
            tracing::debug!(%error, session = id, "BuildKit session closed");
        }
        Ok(())
    })
}

impl Session {
    /// Returns the client's name for its build context, which is the same in each build of that directory.
    pub(crate) fn shared_key(&self) -> &str {
        &self.shared_key
    }

    /// Whether the session's policy verifier has any policy. buildx also offers one after it has searched a remote or
    /// uploaded context in vain. That one allows even a request without a source, which every real policy rejects.
    pub(crate) async fn has_source_policy(&self) -> bool {
        let response = self.unary(CHECK_POLICY, Empty {}).await;
        !matches!(response, Ok(PolicyResponse { decision: Some(decision) }) if decision.action == 0)
    }

    /// Calls a method that has one request and one response.
    async fn unary<Q, R>(&self, method: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let path = PathAndQuery::from_static(method);
        Ok(self.grpc().unary(tonic::Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    /// Calls a method with streams in both directions. Requests flow at once, but this function only returns when the
    /// client has sent its first response or has ended the call.
    async fn streaming<Q, R>(
        &self,
        method: &'static str,
        headers: HeaderMap,
        requests: BoxStream<'static, Q>,
    ) -> Result<Streaming<R>, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let request = tonic::Request::from_parts(MetadataMap::from_headers(headers), Extensions::new(), requests);
        let path = PathAndQuery::from_static(method);
        Ok(self.grpc().streaming(request, path, ProstCodec::default()).await?.into_inner())
    }

    fn grpc(&self) -> Grpc<Channel> {
        let origin = Uri::from_static("http://localhost");
        Grpc::with_origin(self.channel.clone(), origin).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// Joins messages into a byte stream.
pub(crate) fn reader(messages: Streaming<BytesMessage>) -> impl AsyncRead + Send + Unpin {
    StreamReader::new(messages.map_ok(|message| message.data).map_err(io_error))
}

/// Splits a byte stream into messages, until it ends or fails.
fn messages(reader: impl AsyncRead + Send + 'static) -> impl Stream<Item = BytesMessage> + Send {
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES_MAX);
    chunks.filter_map(|chunk| std::future::ready(chunk.ok().map(|data| BytesMessage { data })))
}

/// Keeps only the message of a status, because its usual text includes the client's stack trace.
#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn io_error(status: Status) -> io::Error {
    let kind = if status.code() == tonic::Code::NotFound { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
    io::Error::new(kind, status.message())
}

/// The HTTP/2 connection of a session, as tonic needs it.
#[derive(Clone, Debug)]
struct Channel(http2::SendRequest<Body>);

impl Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
