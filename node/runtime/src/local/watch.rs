//! Watches shims: one task per sandbox, as long as its shim is alive.

use std::io;
use std::sync::{Arc, Weak};

use jiff::Timestamp;
use runtime_contract::privileges::Privileges;
use runtime_contract::{ContainerId, ContainerState, Exit, LinuxUser, RuntimeEvent, SandboxId, runfile};
use std_ext::error_chain;

use super::Inner;
use super::shim_client::{ShimClientError, ShimConnection};
use super::state::ContainerEntry;
use crate::cgroup::Cgroup;
use crate::protocol::{Reply, Request};

/// Exit code of a container whose exit is unknown, as if it had been killed.
const UNKNOWN_EXIT_CODE: i32 = 137;

/// Starts the task for a sandbox, which must be in the state.
pub(super) fn start(inner: &Arc<Inner>, id: &SandboxId) {
    let watcher = tokio::spawn(watch(Arc::downgrade(inner), id.clone(), None));
    store_watcher(inner, id, watcher);
}

/// Starts the task with an existing connection, on which the initial state was read.
pub(super) fn resume(inner: &Arc<Inner>, id: &SandboxId, connection: ShimConnection) {
    let watcher = tokio::spawn(watch(Arc::downgrade(inner), id.clone(), Some(connection)));
    store_watcher(inner, id, watcher);
}

fn store_watcher(inner: &Inner, id: &SandboxId, watcher: tokio::task::JoinHandle<()>) {
    if let Some(entry) = inner.state().sandboxes.get_mut(id) {
        entry.watcher = Some(watcher);
    }
}

async fn watch(inner: Weak<Inner>, id: SandboxId, mut connection: Option<ShimConnection>) {
    loop {
        let ended = match connection.take() {
            Some(connection) => listen(&inner, connection).await,
            None => match open(&inner, &id).await {
                Some(Ok(connection)) => listen(&inner, connection).await,
                Some(Err(error)) => Err(error),
                None => return,
            },
        };
        match ended {
            // A shim closes the connection of a slow watcher, which then connects again. A dead shim refuses the
            // connection.
            Ok(()) => {}
            Err(ShimClientError::Gone(_)) => break,
            Err(error @ (ShimClientError::Broken(_) | ShimClientError::Timeout)) => {
                tracing::warn!(
                    pod = %id.0, error = %error_chain(&error),
                    "lost the connection to a shim; connecting again"
                );
            }
        }
    }
    if let Some(inner) = inner.upgrade() {
        for event in handle_lost_shim(&inner, &id) {
            send_event(&inner, event).await;
        }
    }
}

async fn open(inner: &Weak<Inner>, id: &SandboxId) -> Option<Result<ShimConnection, ShimClientError>> {
    let shim = inner.upgrade()?.shim_address(id);
    Some(ShimConnection::open(&shim, &Request::Watch, &[]).await)
}

async fn listen(inner: &Weak<Inner>, mut connection: ShimConnection) -> Result<(), ShimClientError> {
    while let Some(reply) = connection.next().await? {
        let Some(inner) = inner.upgrade() else { return Ok(()) };
        if let Some(event) = apply_reply(&inner, reply) {
            send_event(&inner, event).await;
        }
    }
    Ok(())
}

/// Applies a shim's report about a container; returns an event if it is new.
pub(super) fn apply_reply(inner: &Inner, reply: Reply) -> Option<RuntimeEvent> {
    match reply {
        Reply::Running { container, pid, started_at, user, log_loss } => {
            let mut state = inner.state();
            state.set_running(&container, pid, started_at, user);
            let container_view = state.container(&container).map(ContainerEntry::to_container);
            Some(RuntimeEvent::LogLoss { container: Box::new(container_view?), why: log_loss? })
        }
        Reply::Ended { container, exit, user } => record_exit(inner, &container, exit, user.map(|user| *user)),
        Reply::Ready { .. }
        | Reply::Started { .. }
        | Reply::Joined { .. }
        | Reply::ExecEnded { .. }
        | Reply::Figures(_)
        | Reply::Used { .. }
        | Reply::Done
        | Reply::Failed { .. } => None,
    }
}

fn record_exit(inner: &Inner, container: &ContainerId, exit: Exit, user: Option<LinuxUser>) -> Option<RuntimeEvent> {
    inner.state().set_exited(container, exit, user).map(|container| RuntimeEvent::Exited(Box::new(container)))
}

pub(super) async fn send_event(inner: &Inner, event: RuntimeEvent) {
    if inner.events.send(event).await.is_err() {
        tracing::debug!("nobody receives the runtime's events");
    }
}

/// Kills the remaining processes of a dead shim and records the exits of its containers. Returns the events.
pub(super) fn handle_lost_shim(inner: &Inner, id: &SandboxId) -> Vec<RuntimeEvent> {
    if inner.privileges == Privileges::Rootless && !inner.groups.is_usable() {
        crate::processes::kill_orphans();
    }
    let killed = inner.groups.possible_pod_cgroups(id).and_then(|groups| {
        let killed = groups.iter().try_for_each(Cgroup::kill_all);
        killed.map_err(|error| super::cgroup_error("kill the cgroup of a lost pod", &error))
    });
    if let Err(error) = killed {
        tracing::error!(
            pod = %id.0, error = %error_chain(&error),
            "cannot kill the processes of a lost pod; they may still run"
        );
    }
    let (expected, containers) = {
        let mut state = inner.state();
        let Some(entry) = state.sandboxes.get_mut(id) else { return Vec::new() };
        entry.ready = false;
        // The agent does not know shared workers, so it gets only the events of their containers.
        let expected = entry.stopping || entry.record.shared;
        state.notify_change();
        let running = state.containers_of(id).into_iter();
        let running = running.filter(|entry| matches!(entry.state, ContainerState::Running { .. }));
        (expected, running.cloned().collect::<Vec<_>>())
    };
    let exits =
        containers.iter().filter_map(|entry| record_exit(inner, &entry.record.id, recorded_exit(inner, entry), None));
    let mut events: Vec<RuntimeEvent> = exits.collect();
    if !expected {
        events.push(RuntimeEvent::SandboxLost(id.clone()));
    }
    events
}

fn started_at(state: &ContainerState) -> i64 {
    match state {
        ContainerState::Running { started_at, .. } => *started_at,
        ContainerState::Created => 0,
        ContainerState::Exited(exit) => exit.started_at,
    }
}

/// Returns the exit of a dead shim's container: the one that the shim recorded, or otherwise an unknown one.
pub(super) fn recorded_exit(inner: &Inner, entry: &ContainerEntry) -> Exit {
    let file = inner.layout.pod(&entry.record.config.sandbox).exit_file(&entry.record.id);
    match runfile::read(&file) {
        Ok(Some(exit)) => return exit,
        Ok(None) => {}
        Err(error) => tracing::warn!(error = %error_chain(&error), "cannot read a container's recorded exit"),
    }
    let exit = Exit {
        started_at: started_at(&entry.state),
        finished_at: i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX),
        code: UNKNOWN_EXIT_CODE,
        signal: None,
        oom_killed: false,
        message: "the pod's shim exited, and its containers were killed".to_owned(),
        reason: "ContainerStatusUnknown".to_owned(),
    };
    if let Err(error) = runfile::write(&file, &exit).map_err(io::Error::other) {
        tracing::warn!(%error, "cannot record a container's exit; it is only in memory");
    }
    exit
}
