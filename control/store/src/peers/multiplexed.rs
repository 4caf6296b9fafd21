//! One connection that carries many concurrent requests. Responses arrive in any order.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, select};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};

use super::connection::{MessageReader, MessageWriter, PeerConnection, read_message, write_message};
use super::message::{Request, Response};
use super::{Peer, Peers};
use crate::format::{MEMBER_REQUEST, MEMBER_RESPONSE};

/// Maximum number of requests that wait to be sent; further callers wait.
const QUEUE_MAX: usize = 256;

/// Number of unanswered requests above which abandoned ones are forgotten.
const IN_FLIGHT_MAX: usize = 4_096;

/// Passes the response, or the error, to the caller.
type ReplySender = oneshot::Sender<Result<Response, String>>;

pub(super) struct QueuedRequest {
    pub(super) request: Request,
    pub(super) reply: ReplySender,
}

/// Sends requests over one connection, which ends when all clones are dropped and all requests are answered.
pub(super) type MultiplexedConnection = mpsc::Sender<QueuedRequest>;

/// Opens a connection in the background. Requests can be queued at once.
pub(super) fn open(peers: &Arc<Peers>, peer: Peer) -> MultiplexedConnection {
    let (sender, mut requests) = mpsc::channel(QUEUE_MAX);
    let peers_of_task = Arc::clone(peers);
    drop(peers.seam.spawn("connection to a member", async move {
        let result = match peers_of_task.connect_and_log(&peer, false).await {
            Ok(connection) => {
                drop(peers_of_task);
                exchange_messages(connection, &mut requests).await
            }
            Err(error) => Err(error),
        };
        let reason = result.map_or_else(|error| error.to_string(), |()| "the connection was closed".to_owned());
        requests.close();
        while let Some(QueuedRequest { reply, .. }) = requests.recv().await {
            send_reply(reply, Err(reason.clone()));
        }
    }));
    sender
}

fn send_reply(reply: ReplySender, response: Result<Response, String>) {
    if reply.send(response).is_err() {
        tracing::debug!("response received; the caller is gone");
    }
}

/// Callers that wait for a response, by the number of their request.
#[derive(Default)]
struct PendingReplies(Mutex<BTreeMap<u64, ReplySender>>);

impl PendingReplies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, ReplySender>> {
        self.0.lock()
    }
}

/// Sends requests and receives responses until no more requests can come, or the connection ends.
async fn exchange_messages(connection: PeerConnection, requests: &mut mpsc::Receiver<QueuedRequest>) -> io::Result<()> {
    let PeerConnection { reader, writer } = connection;
    let waiting = PendingReplies::default();
    let send = pin!(send_requests(writer, requests, &waiting));
    let receive = pin!(receive_replies(reader, &waiting));
    let result = match select(send, receive).await {
        Either::Left((result, _)) | Either::Right((result, _)) => result,
    };
    let reason = result.as_ref().map_or_else(ToString::to_string, |()| "the connection was closed".to_owned());
    for reply in std::mem::take(&mut *waiting.lock()).into_values() {
        send_reply(reply, Err(reason.clone()));
    }
    result
}

async fn send_requests(
    mut writer: MessageWriter,
    requests: &mut mpsc::Receiver<QueuedRequest>,
    waiting: &PendingReplies,
) -> io::Result<()> {
    let mut number = 0_u64;
    while let Some(first) = requests.recv().await {
        let mut next = Some(first);
        // Send everything that is queued before flushing.
        while let Some(QueuedRequest { request, reply }) = next {
            number += 1;
            {
                let mut waiting = waiting.lock();
                if waiting.len() >= IN_FLIGHT_MAX {
                    waiting.retain(|_, reply| !reply.is_closed());
                }
                waiting.insert(number, reply);
            }
            write_message(&mut writer, MEMBER_REQUEST, &(number, request)).await?;
            next = requests.try_recv().ok();
        }
        writer.flush().await?;
    }
    Ok(())
}

async fn receive_replies(mut reader: MessageReader, waiting: &PendingReplies) -> io::Result<()> {
    while let Some((number, response)) = read_message(&mut reader, MEMBER_RESPONSE).await? {
        let reply = waiting.lock().remove(&number);
        if let Some(reply) = reply {
            send_reply(reply, Ok(response));
        }
    }
    Ok(())
}
