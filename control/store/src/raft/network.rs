//! openraft's network: converts its messages to ours, and sets their timeouts.

mod appends;
mod snapshot;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::error::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, RaftNetworkFactory};

use super::apply::SnapshotData;
use super::types::{Member, Types};
use crate::format::Position;
use crate::member_id::MemberId;
use crate::peers::message::{Request, RequestVote, Response};
use crate::peers::{Peer, Peers, unexpected_response};

/// Wait between two attempts to reach a member: doubles from the first to the longest value.
const BACKOFF_FIRST: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Creates clients for members.
#[derive(Clone, Debug)]
pub(crate) struct Network(pub(crate) Arc<Peers>);

/// Sends openraft's messages to one member.
#[derive(Clone, Debug)]
pub(crate) struct MemberClient {
    peers: Arc<Peers>,
    to: Peer,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> MemberClient {
        MemberClient { peers: Arc::clone(&self.0), to: Peer { id: Some(target), address: member.address.clone() } }
    }
}

impl MemberClient {
    fn unreachable(&self, error: &io::Error) -> Unreachable<Types> {
        let Peer { id, address } = &self.to;
        Unreachable::from_string(format!("member {} at {address}: {error}", id.unwrap_or_default()))
    }

    async fn call(&self, request: Request, timeout: Duration) -> Result<Response, RPCError<Types>> {
        let response = self.peers.call(&self.to, request, timeout).await;
        response.map_err(|error| RPCError::Unreachable(self.unreachable(&error)))
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        option: RPCOption,
        to_request: impl FnOnce(RequestVote) -> Request,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = RequestVote {
            ballot: (&request.vote).into(),
            last: request.last_log_id.map(Position::from),
            handover: request.leadership_transfer_from.is_some(),
        };
        match self.call(to_request(message), option.hard_ttl()).await? {
            Response::Vote { ballot, granted, last } => {
                Ok(VoteResponse::new(VoteOf::<Types>::from(ballot), last.map(Into::into), granted))
            }
            other => Err(RPCError::Unreachable(self.unreachable(&unexpected_response(&other)))),
        }
    }
}

impl NetVote<Types> for MemberClient {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, option, Request::Vote).await
    }

    /// Must be implemented: openraft's default grants every pre-vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, option, Request::PreVote).await
    }
}

impl NetStreamAppend<Types> for MemberClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // A stream of one request is a heartbeat. openraft sends no further one until it ends, so it must end in time.
        let is_heartbeat = input.size_hint().1 == Some(1);
        Box::pin(async move {
            let responses = appends::send(self, input).boxed();
            Ok(if is_heartbeat { appends::with_timeout(self, responses, option.hard_ttl()).boxed() } else { responses })
        })
    }
}

impl NetSnapshot<Types> for MemberClient {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        snapshot::send(self, vote, snapshot, cancel).await
    }
}

impl NetTransferLeader<Types> for MemberClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let last = request.last_log_id().copied().map(Position::from);
        let hand_over = Request::HandOver { ballot: request.from_leader().into(), to: *request.to_node_id(), last };
        match self.call(hand_over, option.hard_ttl()).await? {
            Response::HandedOver(Ok(())) => Ok(Ok(())),
            Response::HandedOver(Err(reason)) => {
                Err(RPCError::Unreachable(self.unreachable(&io::Error::other(reason))))
            }
            other => Err(RPCError::Unreachable(self.unreachable(&unexpected_response(&other)))),
        }
    }
}

impl NetBackoff<Types> for MemberClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::successors(Some(BACKOFF_FIRST), |last| Some((*last * 2).min(BACKOFF_MAX)))))
    }
}
