//! Addresses of members: a member that waits for its cluster announces its own, so that the others can reach it even if
//! it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std_ext::CollectBTree;

use super::{DISMISSAL_MAX, JOIN_MAX};
use crate::error::ChangeError;
use crate::member_id::MemberId;
use crate::peers::Peer;
use crate::peers::message::{Hello, Request, Response};
use crate::replica::Replica;

/// Time between two rounds of announcements.
pub(crate) const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of rounds in which a member that has moved looks for members that start after it.
const LATE_ROUNDS_MAX: usize = 600;

/// Time without a message from a leader after which a running member asks whether it was removed: several elections.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Announces this member's address to the others, and keeps their latest responses.
pub(crate) struct Announcer<'a> {
    replica: &'a Replica,
    address: &'a str,
    /// Further addresses of the cluster, from the configuration.
    configured: &'a [String],
    /// Description of the latest response, by address.
    responses: Mutex<BTreeMap<String, String>>,
}

impl<'a> Announcer<'a> {
    pub(crate) fn new(replica: &'a Replica, address: &'a str, configured: &'a [String]) -> Self {
        Self { replica, address, configured, responses: Mutex::default() }
    }

    fn targets(&self) -> BTreeSet<String> {
        let all = self.replica.peers.addresses().into_iter().chain(self.configured.iter().cloned());
        all.filter(|address| address != self.address).collect_btree()
    }

    /// Runs until this future is dropped.
    pub(crate) async fn run(&self) {
        loop {
            self.announce_to_all().await;
            self.replica.seam.sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    async fn announce_to_all(&self) {
        let mut calls = Vec::new();
        for target in self.targets() {
            calls.push(self.announce_to(target));
        }
        join_all(calls).await;
    }

    async fn announce_to(&self, target: String) {
        // Without an id the request has a connection of its own, which a release that cannot read it may close.
        let peer = Peer { id: None, address: target };
        let request = Request::Announce { id: self.replica.identity.member, address: self.address.to_owned() };
        let description = match self.replica.peers.call(&peer, request, JOIN_MAX).await {
            Ok(Response::Changed(Ok(()))) => "has a leader".to_owned(),
            Ok(Response::Changed(Err(ChangeError::Unknown(_)))) => {
                self.replica.removed.send_replace(true);
                return;
            }
            Ok(_) => "has no leader either".to_owned(),
            Err(error) => error.to_string(),
        };
        self.responses.lock().insert(peer.address, description);
    }

    /// Lists the called addresses, each with its latest response.
    pub(crate) fn describe(&self) -> String {
        let responses = self.responses.lock();
        let describe =
            |target: String| format!("{target} ({})", responses.get(&target).map_or("no response yet", String::as_str));
        self.targets().into_iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

/// Announces the address of a running member while no leader contacts it. The responses are the only way for it to learn
/// that it was removed while it was unreachable.
pub(crate) async fn announce_while_leaderless(replica: Arc<Replica>, address: String, configured: Vec<String>) {
    loop {
        replica.seam.sleep(LEADER_SILENCE_MAX).await;
        let leads = replica.raft.server_metrics().borrow_watched().state == ServerState::Leader;
        if !replica.has_heard_leader.swap(false, Ordering::Relaxed) && !leads {
            Announcer::new(&replica, &address, &configured).announce_to_all().await;
        }
    }
}

/// Announces a new address to each configured address that belongs to no known member, until it responds.
///
/// A majority can find each other before the member at such an address starts. If that one has moved too, nothing else
/// tells it where the cluster is.
pub(crate) async fn announce_to_late_members(replica: Arc<Replica>, address: String, mut targets: Vec<String>) {
    for _ in 0..LATE_ROUNDS_MAX {
        let known = replica.peers.addresses();
        targets.retain(|target| !known.contains(target));
        if targets.is_empty() {
            return;
        }

        for target in std::mem::take(&mut targets) {
            let peer = Peer { id: None, address: target };
            let request = Request::Announce { id: replica.identity.member, address: address.clone() };
            if replica.peers.call(&peer, request, JOIN_MAX).await.is_err() {
                targets.push(peer.address);
            }
        }
        replica.seam.sleep(ANNOUNCE_INTERVAL).await;
    }
}

impl Replica {
    /// Handles the announcement of another member. The address is used at once, because an election may need that
    /// member, and it is written to the log if there is a leader.
    pub(crate) async fn accept_announcement(&self, id: MemberId, address: String) -> Response {
        self.peers.redirect(id, &address);

        // Only a member that is up to date can tell whether the other one was removed.
        let is_recovered = *self.recovered.borrow();
        if !is_recovered || self.read().await.is_err() {
            return Response::NotLeading;
        }

        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        match membership.get_node(&id) {
            None => Response::Changed(Err(ChangeError::Unknown(id))),
            Some(member) if member.address == address => Response::Changed(Ok(())),
            Some(_) => self.forward_join(id, address).await,
        }
    }

    /// Stops the sender of a greeting if it belongs to the cluster that was reset here. Former members have the same
    /// keys, and a majority of them would otherwise serve clients as a second cluster.
    pub(crate) async fn dismiss_former_member(&self, hello: &Hello) {
        let Some(former) = self.former_cluster.as_ref().filter(|former| former.cluster == hello.cluster) else {
            return;
        };
        let Some((id, address)) = former.addresses.iter().find(|(id, _)| *id == hello.from) else { return };

        let peers = Arc::new(self.peers.for_cluster(former.cluster));
        let peer = Peer { id: Some(*id), address: address.clone() };
        match peers.call(&peer, Request::Dismissed, DISMISSAL_MAX).await {
            Ok(_) => {
                tracing::warn!(id, address, "a member from before the cluster reset has returned; it was told to stop");
            }
            Err(error) => {
                tracing::warn!(id, address, %error, "a member from before the cluster reset has returned; stop it");
            }
        }
    }
}
