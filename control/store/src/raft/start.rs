//! Starts openraft, and waits until this member has recovered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::RaftError;
use openraft::metrics::WaitError;
use openraft::{Config, ConfigError, SnapshotPolicy};
use std_ext::CollectBTree;

use super::apply::StateMachine;
use super::network::Network;
use super::types::{Member, Types};
use crate::log::LogStore;
use crate::member_id::MemberId;
use crate::peers::Peers;

/// The running openraft member.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// Heartbeat interval of a leader, in milliseconds. openraft waits as long for the response, so it is longer than a round
/// trip between continents, or a short pause of a busy machine. A leader without responses loses its lease and answers
/// no request.
const HEARTBEAT: u64 = 250;

/// Election timeout in milliseconds: a follower stands for election after silence of the larger value plus a random
/// time between both. The values are far apart, so that two followers rarely stand at once, which costs another round.
/// The smaller one is also openraft's timeout for a vote.
const ELECTION_MIN: u64 = 300;
/// See [`ELECTION_MIN`].
const ELECTION_MAX: u64 = 700;

/// Maximum number of entries in one replication message. The log limits its size in bytes.
const MESSAGE_ENTRIES: u64 = 4_096;

/// Time limit for replaying the log.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// Starts openraft on this member. It does not form or join a cluster by itself.
///
/// # Errors
/// openraft's error as text, since its types are private to this module.
pub(crate) async fn start(
    peers: Arc<Peers>,
    single: bool,
    log: LogStore,
    machine: StateMachine,
) -> Result<Raft, String> {
    let config = Config {
        cluster_name: "bireme".to_owned(),
        heartbeat_interval: HEARTBEAT,
        election_timeout_min: ELECTION_MIN,
        election_timeout_max: ELECTION_MAX,
        enable_pre_vote: Some(true),
        // A single member elects itself again at once. With other voters, one of them may lead by now.
        enable_leader_restore: Some(single),
        // Snapshots and purges depend on bytes and are triggered in [`crate::compaction`].
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: MESSAGE_ENTRIES,
        ..Config::default()
    };
    let config = Arc::new(config.validate().map_err(|error| error.to_string())?);
    spawn_core(config, peers, log, machine).await.map_err(|error| error.to_string())
}

/// Starts openraft's tasks. This is no `async fn`, because each crate that awaits one compiles all its generic code again.
fn spawn_core(
    config: Arc<Config>,
    peers: Arc<Peers>,
    log: LogStore,
    machine: StateMachine,
) -> BoxFuture<'static, Result<Raft, RaftError<Types, ConfigError>>> {
    Box::pin(Raft::new(peers.member_id(), config, Network(peers), log, machine))
}

/// The addresses of all members by id, according to the newest membership in the log.
///
/// # Errors
/// See [`start`].
pub(crate) async fn member_addresses(raft: &Raft) -> Result<BTreeMap<MemberId, String>, String> {
    let addresses = raft.with_raft_state(|state| {
        state.membership_state.effective().nodes().map(|(id, member)| (*id, member.address.clone())).collect_btree()
    });
    addresses.await.map_err(|error| error.to_string())
}

/// Creates a cluster with this member, unless it belongs to one.
///
/// # Errors
/// See [`start`].
pub(crate) async fn bootstrap(raft: &Raft, address: &str) -> Result<(), String> {
    if raft.is_initialized().await.map_err(|error| error.to_string())? {
        return Ok(());
    }
    let members = BTreeMap::from([(*raft.node_id(), Member { address: address.to_owned() })]);
    raft.initialize(members).await.map_err(|error| error.to_string())
}

/// Returns when this member has applied everything it had before the restart. With other voters, that needs a majority
/// of them.
///
/// # Errors
/// See [`start`].
pub(crate) async fn wait_until_recovered(raft: &Raft, single: bool) -> Result<(), String> {
    loop {
        match raft.wait_for_recovery(Some(RECOVERY_MAX)).await {
            Ok(_) => return Ok(()),
            Err(WaitError::Timeout(..)) if !single => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}
