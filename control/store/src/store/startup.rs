//! The start of a member in its cluster: it creates one, joins one, or waits for a majority of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use seam::{Elapsed, Seam, Task};

use super::{FIRST_MEMBER, Start, StoreConfig};
use crate::format::Summary;
use crate::log::LogReader;
use crate::members::{self, ANNOUNCE_INTERVAL, Announcer};
use crate::peers::Peers;
use crate::peers::message::Response;
use crate::raft;
use crate::recovery::LocalState;
use crate::replica::Replica;

/// Time limit for joining a cluster.
const JOIN_MAX: Duration = Duration::from_secs(120);

/// Time after which a wait is reported: several elections.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// Time between two reports of the same wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of attempts to write a new address to the log.
const REGISTER_ATTEMPTS: usize = 3;

const REMOVED: &str = "this member was removed from its cluster, or the cluster was reset without it; to rejoin as a new \
                       member, move server/store out of its data directory and pass --join";

/// Status of a member whose start waits for other members.
#[derive(Clone, Debug)]
pub struct WaitStatus {
    /// Text for the operator: the members that are called, and what to do.
    pub message: String,
    /// The member's own state; `None` while it joins.
    pub state: Option<LocalState>,
}

/// Creates a cluster, joins one, or continues in the member's own; returns once the member has recovered.
/// Adds the work that continues after that to `tasks`.
pub(super) async fn enter_cluster(
    config: &StoreConfig,
    replica: &Arc<Replica>,
    log: &LogReader,
    single: bool,
    tasks: &mut Vec<Task>,
) -> Result<(), String> {
    let id = replica.identity.member;
    let mut others = raft::member_addresses(&replica.raft).await?;
    let registered = others.remove(&id);
    let old_address = registered.as_deref().filter(|old| *old != config.address && !config.address.is_empty());
    if let Some(old_address) = old_address.filter(|_| !others.is_empty()) {
        check_reachable(old_address, &config.address)?;
    }

    let recovered = raft::wait_until_recovered(&replica.raft, single && config.start == Start::Bootstrap);
    if registered.is_none() && id != FIRST_MEMBER {
        // A member that knows others has joined before. It is behind or was removed, and joining would undo a removal.
        if others.is_empty() {
            join(config, replica).await?;
        }
        let status = |called: &str| WaitStatus {
            message: format!(
                "waiting for the leader to send the cluster's state; it must be able to connect to {}; calling {called}",
                config.address
            ),
            state: None,
        };
        wait_for_cluster(config, replica, false, Box::pin(recovered), &status).await?;
    } else if others.is_empty() {
        if registered.is_none() && config.start != Start::Bootstrap {
            tracing::warn!("--join is ignored: this store was restored or reset, and starts a cluster of its own");
        }
        raft::bootstrap(&replica.raft, &config.address).await?;
        recovered.await?;
    } else {
        let status = |called: &str| WaitStatus {
            message: format!(
                "waiting for a majority of the control-plane nodes; calling {called}. Start the others; if their addresses \
                 have changed, pass one with --join; if they are lost, stop this one and run `bireme recover reset` (see \
                 docs/operations/recovery.md)"
            ),
            state: Some(LocalState::new(replica, log.clone(), config.keys.clone())),
        };
        wait_for_cluster(config, replica, old_address.is_some(), Box::pin(recovered), &status).await?;
    }
    replica.recovered.send_replace(true);

    if let Some(old_address) = old_address {
        register_address(replica, old_address, &config.address).await;
        let announce =
            members::announce_to_late_members(Arc::clone(replica), config.address.clone(), join_addresses(config));
        tasks.push(replica.seam.spawn("announcement", announce));
    }
    if config.transport.is_some() {
        let announce =
            members::announce_while_leaderless(Arc::clone(replica), config.address.clone(), join_addresses(config));
        tasks.push(replica.seam.spawn("removal check", announce));
    }
    Ok(())
}

/// Refuses a move to loopback, which is the default address of a server and would cut it off from the other members.
fn check_reachable(old: &str, new: &str) -> Result<(), String> {
    let is_loopback = |address: &str| address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    if is_loopback(new) && !is_loopback(old) {
        return Err(format!(
            "the other members know this one at {old}, and cannot reach its new address {new}; pass --listen with an \
             address that they can reach"
        ));
    }
    Ok(())
}

/// Waits until `recovered` ends, and meanwhile announces this member's address. `status` gets the called addresses.
async fn wait_for_cluster(
    config: &StoreConfig,
    replica: &Replica,
    has_moved: bool,
    recovered: impl Future<Output = Result<(), String>>,
    status: &(dyn Fn(&str) -> WaitStatus + Sync),
) -> Result<(), String> {
    let configured = join_addresses(config);
    let announcer = Announcer::new(replica, &config.address, &configured);
    let announce = async {
        // In an ordinary restart, the leader reaches this member before then.
        if !has_moved {
            replica.seam.sleep(ANNOUNCE_INTERVAL).await;
        }
        announcer.run().await;
    };
    let wait = async {
        tokio::select! {
            biased;
            () = replica.wait_until_removed() => Err(REMOVED.to_owned()),
            result = recovered => result,
            () = announce => Err("it has stopped calling the other members".to_owned()),
        }
    };

    report_while(config, &replica.seam, Box::pin(wait), || status(&announcer.describe())).await
}

/// Writes this member's new address to the log, unless another member has done so.
async fn register_address(replica: &Replica, old: &str, new: &str) {
    for _ in 0..REGISTER_ATTEMPTS {
        if let Response::Changed(Ok(())) = replica.forward_join(replica.identity.member, new.to_owned()).await {
            return tracing::info!(old, new, "address of this member changed");
        }
    }
    tracing::warn!(old, new, "cannot record the new address of this member; restart it to try again");
}

/// Fetches the parameters of the cluster that a new member is going to join.
pub(super) async fn fetch_cluster_constants(config: &StoreConfig, seam: &Seam) -> Result<Summary, String> {
    let peers = Arc::new(Peers::new(seam.clone(), config.transport.clone(), 0, 0));
    let addresses = join_addresses(config);
    while_joining(config, seam, Box::pin(members::fetch_cluster_constants(&peers, &addresses))).await
}

async fn join(config: &StoreConfig, replica: &Replica) -> Result<(), String> {
    if config.start == Start::Bootstrap {
        return Err(
            "it has not finished joining a cluster; start it with the addresses of that cluster's members".to_owned()
        );
    }

    let addresses = join_addresses(config);
    let joined = members::join_cluster(&replica.peers, &addresses, replica.identity.member, &config.address);
    while_joining(config, &replica.seam, Box::pin(joined)).await?.map_err(|error| error.to_string())
}

/// Runs a step of joining with its time limit.
async fn while_joining<T>(config: &StoreConfig, seam: &Seam, step: impl Future<Output = T>) -> Result<T, String> {
    let addresses = join_addresses(config).join(", ");
    let status = || WaitStatus {
        message: format!("waiting to join the cluster at {addresses}; it must be reachable and have a leader"),
        state: None,
    };
    let result: Result<T, Elapsed> = report_while(config, seam, seam.timeout(JOIN_MAX, step), status).await;
    result.map_err(|elapsed| format!("it could not join the cluster at {addresses}: {elapsed}"))
}

/// The configured addresses of the cluster, without the member's own.
fn join_addresses(config: &StoreConfig) -> Vec<String> {
    match &config.start {
        Start::Bootstrap => Vec::new(),
        Start::Join(addresses) => addresses.iter().filter(|address| **address != config.address).cloned().collect(),
    }
}

/// Runs `work`, and publishes the status at intervals if it takes long.
async fn report_while<T>(
    config: &StoreConfig,
    seam: &Seam,
    work: impl Future<Output = T>,
    status: impl Fn() -> WaitStatus,
) -> T {
    let mut work = std::pin::pin!(work);
    let mut delay = REPORT_AFTER;
    loop {
        if let Ok(result) = seam.timeout(delay, work.as_mut()).await {
            config.wait_status.send_replace(None);
            return result;
        }

        let status = status();
        tracing::warn!("{}", status.message);
        config.wait_status.send_replace(Some(status));
        delay = REPORT_INTERVAL;
    }
}

#[test]
fn a_member_cannot_move_from_a_network_to_loopback() {
    assert!(check_reachable("192.0.2.1:6443", "192.0.2.2:6443").is_ok());
    assert!(check_reachable("127.0.0.1:6443", "127.0.0.2:6443").is_ok());
    let error = check_reachable("192.0.2.1:6443", "127.0.0.1:6443").unwrap_err();
    assert!(error.contains("192.0.2.1:6443") && error.contains("--listen"), "{error}");
}
