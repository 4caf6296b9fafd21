//! Opens a store: directory, checkpoint, log, then the member.

use std::sync::Arc;

use api::meta::Epoch;
use futures::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use seam::{Seam, Task};
use tokio::sync::{Notify, Semaphore, watch};

use super::{BackgroundTasks, FIRST_MEMBER, IN_FLIGHT_MAX, OpenFiles, Start, Store, StoreConfig, StoreInner, startup};
use crate::barrier::ReadBarrier;
use crate::checkpoint::Checkpoint;
use crate::compaction::{self, MemoryCompactor};
use crate::dir::{self, StoreDir};
use crate::error::OpenError;
use crate::format::Summary;
use crate::history::HistoryLimits;
use crate::integrity::{self, StorePhase};
use crate::log::LogStore;
use crate::members;
use crate::metrics::{StateCollector, StoreMetrics};
use crate::peers::{Peers, Transport};
use crate::progress::Observer;
use crate::raft::{self, StateMachine};
use crate::replica::{self, Replica};
use crate::shared_state::SharedState;
use crate::timing::{LatencyRecorder, TimedLog};

/// Maximum number of queued checkpoint requests; one checkpoint serves all of them.
const CHECKPOINT_QUEUE_MAX: usize = 64;

pub(super) async fn open(config: StoreConfig, seam: Seam) -> Result<Store, OpenError> {
    let dir = StoreDir::open(seam.disk(), &config.dir)?;
    let seam = dir.apply_keys(seam, &config.keys)?;
    if StorePhase::of(seam.disk(), &config.dir)? == StorePhase::Absent {
        Box::pin(create_checkpoint(&config, &seam, &dir)).await?;
    }
    let (mut checkpoint, full_state) = integrity::open_checkpoint(seam.disk(), &dir)?;
    let (log, log_contents) = integrity::open_log(seam.disk(), &dir, &checkpoint, config.log_bytes)?;
    checkpoint.follow_log(log.durable_end());
    let (identity, former_cluster) = (checkpoint.summary().clone(), checkpoint.former_cluster().cloned());
    warn_about_ignored_limits(&config, &identity);

    let voters = full_state.members.voters.iter().map(Vec::len).max().unwrap_or(0);
    let shared = Arc::new(SharedState::new(full_state));
    let metrics = StoreMetrics::new(seam.metrics());
    let log = TimedLog { log, seam: seam.clone(), timing: metrics.sync.clone() };
    let log = LogStore::start(&seam, log, &log_contents).map_err(|error| dir.error(dir::LOG, "read the log", error))?;
    let reader = log.reader();
    let log_ended = log.writer_ended().boxed();
    let single = reader.voters().unwrap_or(voters) <= 1;
    let checkpoint = start_checkpoint_worker(&seam, checkpoint, Arc::clone(&shared), metrics.checkpoint.clone())
        .map_err(|error| dir.error(dir::STATE, "start the thread of the checkpoint", error))?;

    let memory = MemoryCompactor::start(&seam, Arc::clone(&shared))
        .map_err(|error| dir.error(dir::STATE, "start the thread that compresses the history", error))?;

    let not_started = |what| OpenError::NotStarted { dir: config.dir.clone(), what };
    let checkpoint_due = Arc::new(Notify::new());
    let (state, due) = (Arc::clone(&shared), Arc::clone(&checkpoint_due));
    let machine = StateMachine::new(state, checkpoint.clone(), due, seam.clone(), metrics.apply.clone());
    let peers = Arc::new(Peers::new(seam.clone(), config.transport.clone(), identity.cluster, identity.member));
    let raft = raft::start(Arc::clone(&peers), single, log, machine).await.map_err(not_started)?;
    let absolute = std::path::absolute(&config.dir).unwrap_or_else(|_| config.dir.clone());
    let observer = Observer::new(Arc::clone(&shared), &raft, reader.clone(), metrics.clone());
    let mut replica = Replica::new(seam.clone(), raft.clone(), peers, identity, observer.clone(), absolute);
    replica.quota = config.quota_bytes;
    crate::metrics::register_quota(seam.metrics(), config.quota_bytes);
    replica.former_cluster = former_cluster;
    let replica = Arc::new(replica);
    let mut tasks = BackgroundTasks(
        config.transport.clone().map(|transport| spawn_member_tasks(&replica, transport)).unwrap_or_default(),
    );
    Box::pin(startup::enter_cluster(&config, &replica, &reader, single, &mut tasks.0)).await.map_err(not_started)?;

    let leadership = watch::Sender::new(raft::leader_epoch(&raft.metrics().borrow_watched()));
    tasks.0.push(
        seam.spawn(
            "leadership",
            raft::watch_leadership(raft.clone(), leadership.clone(), metrics.leader_changes.clone()),
        ),
    );
    let compaction =
        compaction::run(seam.clone(), checkpoint.clone(), checkpoint_due, memory, reader, config.log_bytes, raft);
    tasks.0.push(seam.spawn("compaction", compaction));
    register_state_metrics(&seam, &dir, observer, leadership.subscribe());
    // From now on, writes wait while the disk is full.
    seam.disk().free_space().set_wait_when_full(true);
    let member = StoreInner {
        shared,
        replica,
        barrier: ReadBarrier::default(),
        leadership,
        in_flight: Semaphore::new(IN_FLIGHT_MAX),
        metrics,
        keys: config.keys,
        tasks,
        disk: Mutex::new(Some(OpenFiles { checkpoint, log_ended, dir })),
        seam,
    };
    Ok(Store { member: Arc::new(member) })
}

/// Registers the metrics that are computed when they are read.
fn register_state_metrics(seam: &Seam, dir: &StoreDir, observer: Observer, leadership: watch::Receiver<Option<Epoch>>) {
    let files = [dir::LOG, dir::STATE].map(|name| (name, dir.file(name))).to_vec();
    seam.metrics().register_collector(StateCollector { observer, leadership, disk: seam.disk().clone(), files });
}

/// Starts the tasks that a member needs when others exist.
fn spawn_member_tasks(replica: &Arc<Replica>, transport: Arc<dyn Transport>) -> Vec<Task> {
    let seam = &replica.seam;
    vec![
        seam.spawn("members", replica::listen(Arc::clone(replica), transport)),
        seam.spawn("promotion", members::promote_learners(Arc::clone(replica))),
        seam.spawn("full disk", members::step_down_when_full(Arc::clone(replica))),
    ]
}

/// Creates the checkpoint of a new member.
async fn create_checkpoint(config: &StoreConfig, seam: &Seam, dir: &StoreDir) -> Result<(), OpenError> {
    let summary = match &config.start {
        Start::Bootstrap => {
            let limits = HistoryLimits { bytes: config.history_bytes, events: config.history_events };
            let cluster = seam.random().u128();
            Summary { cluster, member: FIRST_MEMBER, ..Summary::empty(limits, config.requests) }
        }
        Start::Join(_) => {
            let constants = startup::fetch_cluster_constants(config, seam).await;
            let constants = constants.map_err(|what| OpenError::NotStarted { dir: config.dir.clone(), what })?;
            // A random id below 2^53, so that it is exact in JSON, and never equal to that of another member.
            Summary { member: seam.random().u64() >> 12 | 1 << 52, ..constants }
        }
    };

    let created = Checkpoint::create(seam.disk(), &dir.file(dir::STATE), &summary);
    created.map_err(|error| dir.error(dir::STATE, "create the checkpoint", error))
}

fn warn_about_ignored_limits(config: &StoreConfig, stored: &Summary) {
    let limits = HistoryLimits { bytes: config.history_bytes, events: config.history_events };
    if (stored.history_limits, stored.requests_max) != (limits, config.requests) {
        tracing::warn!(
            ?stored.history_limits,
            stored.requests_max,
            "configured limits ignored; they were fixed at the first start"
        );
    }
}

fn start_checkpoint_worker(
    seam: &Seam,
    mut checkpoint: Checkpoint,
    shared: Arc<SharedState>,
    timing: LatencyRecorder,
) -> std::io::Result<seam::Worker<crate::checkpoint::CheckpointRequest>> {
    let clock = seam.clone();
    seam.worker("checkpoint", CHECKPOINT_QUEUE_MAX, move |requests| {
        let started = clock.moment();
        let last = checkpoint.summary().applied;
        checkpoint.handle_requests(&shared, requests);
        if checkpoint.summary().applied != last {
            timing.record(started, clock.moment());
        }
    })
}
