//! Serves the requests of other members.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{Either, select};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, mpsc, watch};

use super::{HOLD_MAX, LeaderAttempt, LeaderError, Replica};
use crate::format::{Ballot, MEMBER_HELLO, MEMBER_REQUEST, MEMBER_RESPONSE, Position, Summary};
use crate::peers::connection::{
    MessageReader, MessageWriter, PeerConnection, read_message, send_message, write_message,
};
use crate::peers::message::{AppendResponse, ForwardedOutcome, Hello, Request, RequestVote, Response};
use crate::peers::{Transport, timed_out};
use crate::raft::{self, Proposal, Types, Vote};
use crate::snapshot::IncomingSnapshot;

/// Time until the next attempt after a connection could not be accepted.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for the first message of a new connection.
const HELLO_MAX: Duration = Duration::from_secs(5);

/// Maximum number of received append messages that wait for openraft, per connection.
const WAITING_MAX: usize = 16;

/// Maximum number of concurrent requests per connection; further ones wait.
const REQUESTS_MAX: usize = 1_024;

/// Maximum number of connections; further ones wait. Each member has a handful.
const CONNECTIONS_MAX: usize = 256;

/// Accepts connections of other members until this future is dropped.
pub(crate) async fn listen(replica: Arc<Replica>, transport: Arc<dyn Transport>) {
    let stop = watch::Sender::new(());
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        match transport.accept().await {
            Ok(stream) => {
                let replica = Arc::clone(&replica);
                let mut stop = stop.subscribe();
                let seam = replica.seam.clone();
                drop(seam.spawn("connection of a member", async move {
                    let served = serve_connection(&replica, PeerConnection::new(stream));
                    if let Either::Left((Err(error), _)) = select(pin!(served), pin!(stop.changed())).await {
                        tracing::debug!(%error, "connection of a member failed");
                    }
                    drop(permit);
                }));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of another member");
                replica.seam.sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Serves one connection until its end.
async fn serve_connection(replica: &Arc<Replica>, connection: PeerConnection) -> io::Result<()> {
    let PeerConnection { mut reader, mut writer } = connection;
    let hello = replica.seam.timeout(HELLO_MAX, read_message(&mut reader, MEMBER_HELLO)).await.map_err(timed_out)??;
    let hello: Hello = hello.ok_or(io::ErrorKind::UnexpectedEof)?;
    replica.dismiss_former_member(&hello).await;
    let mismatch = identity_mismatch(&replica.identity, &hello);
    if !hello.appends {
        return serve_requests(replica, reader, writer, hello, mismatch).await;
    }
    match mismatch {
        Some(reason) => send_message(&mut writer, MEMBER_RESPONSE, &AppendResponse::Stranger(reason)).await,
        None => serve_appends(replica, reader, writer).await,
    }
}

/// Handles requests concurrently, each in its own task.
async fn serve_requests(
    replica: &Arc<Replica>,
    mut reader: MessageReader,
    mut writer: MessageWriter,
    hello: Hello,
    mismatch: Option<String>,
) -> io::Result<()> {
    let (sender, mut responses) = mpsc::channel(REQUESTS_MAX);
    let receive = async {
        while let Some((number, request)) = read_message::<(u64, Request)>(&mut reader, MEMBER_REQUEST).await? {
            let Ok(sender) = sender.clone().reserve_owned().await else { break };
            let is_join = matches!(request, Request::Constants | Request::Join { .. });
            let error = match &mismatch {
                None if hello.cluster == 0 && !is_join => {
                    Some("a member that has not joined the cluster may only request to join")
                }
                mismatch => mismatch.as_deref(),
            };
            if let Some(reason) = error {
                drop(sender.send((number, Response::Stranger(reason.to_owned()))));
                continue;
            }
            let member = Arc::clone(replica);
            drop(replica.seam.spawn("request of a member", async move {
                let result = member.handle_request(request).await;
                let response = result.unwrap_or_else(|error| Response::Failed(error.to_string()));
                drop(sender.send((number, response)));
            }));
        }
        Ok(())
    };
    let send = async {
        while let Some(first) = responses.recv().await {
            write_message(&mut writer, MEMBER_RESPONSE, &first).await?;
            while let Ok(next) = responses.try_recv() {
                write_message(&mut writer, MEMBER_RESPONSE, &next).await?;
            }
            writer.flush().await?;
        }
        Ok(())
    };
    match select(pin!(receive), pin!(send)).await {
        Either::Left((result, _)) | Either::Right((result, _)) => result,
    }
}

/// Returns an error message if this is not the member that the sender wants to reach.
fn identity_mismatch(own: &Summary, hello: &Hello) -> Option<String> {
    let Summary { cluster, member, .. } = own;
    match hello.to {
        Some(wanted) if wanted != *member => {
            Some(format!("member {wanted} no longer has this address: this is member {member}"))
        }
        None if hello.cluster == 0 => None,
        _ if hello.cluster == *cluster => None,
        _ => Some(format!("member {member} belongs to another cluster")),
    }
}

/// Passes entries to openraft as they arrive, and its responses back in order. The first error ends the connection,
/// since later requests are already in flight.
async fn serve_appends(replica: &Replica, mut reader: MessageReader, mut writer: MessageWriter) -> io::Result<()> {
    let (sender, requests) = mpsc::channel(WAITING_MAX);
    let requests = futures::stream::unfold(requests, |mut requests| async { Some((requests.recv().await?, requests)) });
    let receive = async {
        while let Some(append) = read_message(&mut reader, MEMBER_REQUEST).await? {
            replica.has_heard_leader.store(true, Ordering::Relaxed);
            if sender.send(raft::to_append_request(&append)?).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let send = async {
        let mut responses = pin!(replica.raft.stream_append(requests));
        while let Some(response) = responses.next().await {
            let appended = match response.map_err(io::Error::other)? {
                Ok(last) => AppendResponse::UpTo(last.map(Position::from)),
                Err(AppendError::Conflict { log_id, hint: _ }) => AppendResponse::Conflict(log_id.into()),
                Err(AppendError::HigherVote(vote)) => AppendResponse::Outvoted((&vote).into()),
            };
            send_message(&mut writer, MEMBER_RESPONSE, &appended).await?;
        }
        Ok(())
    };
    match select(pin!(receive), pin!(send)).await {
        Either::Left((result, _)) | Either::Right((result, _)) => result,
    }
}

impl Replica {
    async fn handle_request(&self, request: Request) -> io::Result<Response> {
        Ok(match request {
            Request::Vote(request_vote) => vote_response(
                &self.raft.vote(vote_request(request_vote, self.ballot())).await.map_err(io::Error::other)?,
            ),
            Request::PreVote(request_vote) => vote_response(
                &self.raft.pre_vote(vote_request(request_vote, self.ballot())).await.map_err(io::Error::other)?,
            ),
            Request::HandOver { ballot, to, last } => {
                let request = TransferLeaderRequest::new(Vote::from(ballot), to, last.map(Into::into));
                let result = self.raft.handle_transfer_leader(request).await.map_err(io::Error::other)?;
                Response::HandedOver(result.map_err(|error| error.to_string()))
            }
            Request::Snapshot(summary) => self.begin_snapshot(*summary),
            Request::Part { nth, parts } => self.receive_part(|incoming| incoming.add_message(nth, parts))?,
            Request::Install(ballot) => self.install_snapshot(ballot).await?,
            Request::Constants => {
                let Summary { cluster, history_limits, requests_max, .. } = self.identity;
                Response::Constants(Box::new(Summary { cluster, ..Summary::empty(history_limits, requests_max) }))
            }
            Request::Join { id, address } => self.forward_join(id, address).await,
            Request::Announce { id, address } => self.accept_announcement(id, address).await,
            Request::Progress => self.progress_response(),
            Request::Dismissed => {
                self.removed.send_replace(true);
                Response::Changed(Ok(()))
            }
            // The other requests need a leader that has applied everything it has acknowledged.
            _ if !*self.recovered.borrow() => Response::NotLeading,
            Request::Propose(encoded) => {
                let proposal = Proposal::decode(encoded)?;
                to_response(self.propose_as_leader(proposal).await, |outcome| {
                    Response::Proposed(ForwardedOutcome::new(&outcome, self.shared.view().revision()))
                })
            }
            Request::Read => to_response(self.read_index().await, Response::Read),
            Request::Remove(id) => {
                // A removal that waits for its turn must not begin long after its client has given up.
                let removed = self.seam.timeout(HOLD_MAX, self.remove_as_leader(id)).await;
                to_response(removed.unwrap_or(Err(LeaderError::NoLeader)), Response::Changed)
            }
        })
    }

    /// Begins a snapshot; responds with the parts that are here already.
    fn begin_snapshot(&self, summary: Summary) -> Response {
        if self.shared.applied().0 >= summary.applied {
            return Response::Installed(self.ballot());
        }
        let mut incoming = self.incoming_snapshot.lock();
        let incoming = match incoming.take().filter(|incoming| incoming.matches(&summary)) {
            Some(snapshot) => incoming.insert(snapshot),
            None => incoming.insert(IncomingSnapshot::new(summary)),
        };
        Response::Parts(incoming.next())
    }

    fn receive_part(&self, add: impl FnOnce(&mut IncomingSnapshot) -> io::Result<()>) -> io::Result<Response> {
        let mut incoming = self.incoming_snapshot.lock();
        let incoming = incoming.as_mut().ok_or_else(|| io::Error::other("no snapshot was begun"))?;
        add(incoming)?;
        Ok(Response::Parts(incoming.next()))
    }

    /// Replaces the running state by the received snapshot.
    async fn install_snapshot(&self, ballot: Ballot) -> io::Result<Response> {
        let snapshot = self.incoming_snapshot.lock().take();
        let full_state = snapshot.ok_or_else(|| io::Error::other("no snapshot has arrived"))?.finish()?;
        let installed = self.raft.install_full_snapshot(ballot.into(), raft::full_snapshot(full_state)?).await;
        Ok(Response::Installed((&installed.map_err(io::Error::other)?.vote).into()))
    }

    fn ballot(&self) -> Ballot {
        (&self.raft.server_metrics().borrow_watched().vote).into()
    }
}

/// Converts a request for the vote of a member that has cast `own`.
fn vote_request(message: RequestVote, own: Ballot) -> VoteRequest<Types> {
    let request = VoteRequest::new(Vote::from(message.ballot), message.last.map(Into::into));
    // The message does not name the leader that hands over, but it is the only one of the term before the candidate's.
    let follows_that_leader = own.elected && own.term.checked_add(1) == Some(message.ballot.term);
    let leadership_transfer_from = (message.handover && follows_that_leader).then(|| Vote::from(own));
    VoteRequest { leadership_transfer_from, ..request }
}

fn vote_response(response: &VoteResponse<Types>) -> Response {
    let last = response.last_log_id.map(Position::from);
    Response::Vote { ballot: (&response.vote).into(), granted: response.vote_granted, last }
}

/// Converts the result of a leader operation to a response.
pub(crate) fn to_response<T>(
    result: Result<LeaderAttempt<T>, LeaderError>,
    convert: impl FnOnce(T) -> Response,
) -> Response {
    match result {
        Ok(LeaderAttempt::Done(outcome)) => convert(outcome),
        Ok(LeaderAttempt::NotLeader(_)) | Err(LeaderError::NoLeader) => Response::NotLeading,
        Err(LeaderError::Full(reason)) => Response::Full(reason),
        Err(LeaderError::Stopped(reason)) => Response::Failed(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_handover_from_the_current_leader_overrides_its_lease() {
        let overrides = |handover, term, elected| {
            let request = RequestVote { ballot: Ballot { term: 8, member: 2, elected: false }, last: None, handover };
            vote_request(request, Ballot { term, member: 1, elected }).leadership_transfer_from.is_some()
        };

        assert!(overrides(true, 7, true));
        assert!(!overrides(false, 7, true));
        assert!(!overrides(true, 7, false));
        assert!(!overrides(true, 6, true) && !overrides(true, 8, true));
    }
}
