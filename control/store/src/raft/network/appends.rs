//! Replication of entries to a follower: many requests are in flight on one connection, and are answered in order.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use openraft::error::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::sync::mpsc;

use super::MemberClient;
use crate::format::{MEMBER_REQUEST, MEMBER_RESPONSE, Position};
use crate::peers::connection::{MessageReader, MessageWriter, PeerConnection, read_message, send_message};
use crate::peers::message::{AppendEntries, AppendResponse};
use crate::peers::timed_out;
use crate::raft::types::{Types, encode_entry};

/// Maximum number of requests in flight to one follower.
const IN_FLIGHT_MAX: usize = 64;

/// Timeout for a follower's response: longer than its disk's slowest syncs. Heartbeats have a shorter one.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

type AppendResult = Result<openraft::raft::AppendResult<Types>, RPCError<Types>>;

/// Sends all requests and returns the responses, up to the first error.
pub(super) fn send<'a, S>(client: &'a MemberClient, requests: S) -> impl Stream<Item = AppendResult> + Send + 'a
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    futures::stream::unfold(Some(StreamState::Start(client, requests)), |state| async {
        match state? {
            StreamState::Start(client, mut requests) => {
                // Connect only now: openraft backs off between attempts by delaying the first request.
                let first = requests.next().await?;
                let connection = match client.peers.append_connection(&client.to).await {
                    Ok(connection) => connection,
                    Err(error) => return Some((Err(RPCError::Unreachable(client.unreachable(&error))), None)),
                };
                AppendStream::new(client, connection, stream::iter([first]).chain(requests)).next().await
            }
            StreamState::Running(appends) => appends.next().await,
        }
    })
}

/// Ends the responses with an error if one of them takes longer than `limit`.
pub(super) fn with_timeout<'a>(
    client: &'a MemberClient,
    responses: BoxStream<'a, AppendResult>,
    limit: Duration,
) -> impl Stream<Item = AppendResult> + Send + 'a {
    stream::unfold(Some(responses), move |responses| async move {
        let mut responses = responses?;
        match client.peers.seam.timeout(limit, responses.next()).await {
            Ok(response) => Some((response?, Some(responses))),
            Err(elapsed) => Some((Err(RPCError::Unreachable(client.unreachable(&timed_out(elapsed)))), None)),
        }
    })
}

enum StreamState<'a, S> {
    Start(&'a MemberClient, S),
    Running(AppendStream<'a>),
}

/// Sends all requests, then returns the writer.
async fn send_appends<S>(
    mut writer: MessageWriter,
    mut requests: S,
    sent: mpsc::Sender<()>,
) -> io::Result<MessageWriter>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    while let Some(request) = requests.next().await {
        let append = AppendEntries {
            ballot: (&request.vote).into(),
            after: request.prev_log_id.map(Position::from),
            committed: request.leader_commit.map(Position::from),
            entries: request.entries.iter().map(encode_entry).collect::<Result<_, _>>()?,
        };
        if sent.send(()).await.is_err() {
            break;
        }
        send_message(&mut writer, MEMBER_REQUEST, &append).await?;
    }
    Ok(writer)
}

struct AppendStream<'a> {
    client: &'a MemberClient,
    sending: Option<BoxFuture<'static, io::Result<MessageWriter>>>,
    finished_writer: Option<MessageWriter>,
    reader: MessageReader,
    in_flight: mpsc::Receiver<()>,
}

impl<'a> AppendStream<'a> {
    fn new<S>(client: &'a MemberClient, PeerConnection { reader, writer }: PeerConnection, requests: S) -> Self
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let (sent, in_flight) = mpsc::channel(IN_FLIGHT_MAX);
        Self {
            client,
            sending: Some(Box::pin(send_appends(writer, requests, sent))),
            finished_writer: None,
            reader,
            in_flight,
        }
    }

    async fn next<S>(mut self) -> Option<(AppendResult, Option<StreamState<'a, S>>)> {
        let result = match self.next_response().await {
            Ok(Some(AppendResponse::UpTo(last))) => {
                return Some((Ok(Ok(last.map(Into::into))), Some(StreamState::Running(self))));
            }
            Ok(Some(AppendResponse::Conflict(at))) => Ok(Err(AppendError::Conflict { log_id: at.into(), hint: None })),
            Ok(Some(AppendResponse::Outvoted(by))) => Ok(Err(AppendError::HigherVote(by.into()))),
            Ok(Some(AppendResponse::Stranger(reason))) => Err(io::Error::other(reason)),
            Ok(None) => {
                let Self { client, finished_writer, reader, .. } = self;
                if let Some(writer) = finished_writer {
                    client.peers.keep_idle(&client.to, PeerConnection { reader, writer });
                }
                return None;
            }
            Err(error) => Err(error),
        };
        Some((result.map_err(|error| RPCError::Unreachable(self.client.unreachable(&error))), None))
    }

    /// Continues sending until the next response arrives. Returns `None` when nothing is in flight and nothing is left
    /// to send.
    async fn next_response(&mut self) -> io::Result<Option<AppendResponse>> {
        let Self { client, sending, finished_writer, reader, in_flight } = self;
        let mut response = pin!(async {
            if in_flight.recv().await.is_none() {
                return Ok(None);
            }
            let message = client
                .peers
                .seam
                .timeout(RESPONSE_MAX, read_message(reader, MEMBER_RESPONSE))
                .await
                .map_err(timed_out)??;
            message.ok_or_else(|| io::ErrorKind::UnexpectedEof.into()).map(Some)
        });
        while let Some(future) = sending {
            let writer = match select(future, response.as_mut()).await {
                Either::Left((writer, _)) => writer?,
                Either::Right((response, _)) => return response,
            };
            *finished_writer = Some(writer);
            *sending = None;
        }
        response.await
    }
}
