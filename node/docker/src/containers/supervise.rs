//! The end of a run: its cleanup, and the restart or removal that follows.

use std::sync::Arc;
use std::time::Duration;

use runtime_contract::{ContainerId, Exit, Runtime, SandboxId};

use super::{Container, ContainerRecord, Phase};
use crate::engine::Engine;
use crate::error::{Error, log_failure};
use crate::spec::Restart;
use crate::time;

/// Exit code of a container whose end nobody saw, because the machine stopped.
const UNKNOWN_EXIT_CODE: i32 = 255;
/// Delay of the first restart. It doubles with each short run.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(100);
/// Longest delay of a restart.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(60);
/// A run of this length resets the delay, in nanoseconds.
const LONG_RUN: i64 = 10 * time::SECOND;

impl Engine {
    /// Checks the health of a running container, and handles its exit.
    pub(super) fn supervise(self: &Arc<Self>, container: &Arc<Container>, id: ContainerId) {
        let (engine, container) = (Arc::clone(self), Arc::clone(container));
        self.spawn(async move {
            let exit = tokio::select! {
                exit = engine.runtime.wait_container(&id) => exit,
                never = engine.monitor_health(&container, &id) => match never {},
            };
            if let Ok(_operation) = container.lock().await {
                engine.finish(&container, exit).await;
            }
        });
    }

    /// Records the exit of a container, whose lock the caller holds.
    pub(super) async fn finish(self: &Arc<Self>, container: &Arc<Container>, exit: Option<Exit>) {
        let code = exit.as_ref().map_or(UNKNOWN_EXIT_CODE, |exit| exit.code);
        let sandbox = self.release_network(container).await;
        self.release_mounts(&container.record()).await;

        let mut delay = None;
        container.change(|record| {
            record.state.finished_at =
                exit.as_ref().map_or_else(time::now, |exit| exit.finished_at).max(record.state.started_at);
            record.state.oom_killed = exit.as_ref().is_some_and(|exit| exit.oom_killed);
            record.state.error = exit.map(|exit| exit.message).unwrap_or_default();
            record.state.exit_code = code;
            if record.state.finished_at - record.state.started_at >= LONG_RUN {
                record.exits.short_runs = 0;
            }
            delay = self.plan_restart(record);
            record.state.phase = if delay.is_some() { Phase::Restarting } else { Phase::Exited };
        });

        if container.read(|record| record.state.oom_killed) {
            self.publish(container, "oom", &[]);
        }
        self.publish(container, "die", &[("exitCode", &code.to_string())]);
        container.change(|record| record.count_exit(code));

        // The runtime keeps the exit until the sandbox is removed, so that comes after the record is written.
        let images = Arc::clone(&self.image_lock).read_owned().await;
        self.settle(container, delay).await;
        self.remove_sandbox(sandbox, images);
    }

    /// Returns the delay after which the restart policy starts a container that has just ended, if it does.
    pub(super) fn plan_restart(&self, record: &mut ContainerRecord) -> Option<Duration> {
        let state = &record.state;
        let policy = Restart::of(&record.host_config.restart_policy).ok()?;
        if state.is_stopped_by_user
            || self.closing.is_cancelled()
            || !policy.applies_after_exit(state.exit_code, state.restart_count)
        {
            return None;
        }

        let delay = RESTART_DELAY_MIN.saturating_mul(2_u32.saturating_pow(record.exits.short_runs));
        record.exits.short_runs = record.exits.short_runs.saturating_add(1);
        Some(delay.min(RESTART_DELAY_MAX))
    }

    /// Removes or saves a container that does not run, whose lock the caller holds, and restarts it after a delay.
    pub(super) async fn settle(self: &Arc<Self>, container: &Arc<Container>, restart_delay: Option<Duration>) {
        if container.read(|record| record.host_config.auto_remove && !record.exits.is_restart) {
            return log_failure(self.delete(container, true).await);
        }
        log_failure(self.save(container).await);
        if let Some(delay) = restart_delay {
            self.restart_after(container, delay);
        }
    }

    /// Starts a container in phase `Restarting`, unless something else happens to it first.
    pub(super) fn restart_after(self: &Arc<Self>, container: &Arc<Container>, delay: Duration) {
        let (engine, container) = (Arc::clone(self), Arc::clone(container));
        let exits = container.read(|record| record.exits.count);
        self.spawn(async move {
            tokio::time::sleep(delay).await;
            let Ok(_operation) = container.lock().await else { return };
            if !container.read(|record| record.state.phase == Phase::Restarting && record.exits.count == exits) {
                return;
            }

            container.change(|record| record.state.restart_count = record.state.restart_count.saturating_add(1));
            if let Err(error) = engine.launch(&container).await {
                // After a reboot, the containers and directories that this one needs may not be there yet.
                log_failure(Err(error));
                let mut delay = None;
                container.change(|record| {
                    delay = engine.plan_restart(record);
                    record.state.phase = if delay.is_some() { Phase::Restarting } else { Phase::Exited };
                });
                engine.settle(&container, delay).await;
            }
        });
    }

    /// Releases all that a start has taken.
    pub(super) async fn release_run(self: &Arc<Self>, container: &Container) {
        let sandbox = self.release_network(container).await;
        self.remove_sandbox(sandbox, Arc::clone(&self.image_lock).read_owned().await);
    }

    /// Removes a sandbox and its interface in the background, because the kernel takes longer for that than for a whole
    /// short run. Until then the sandbox uses its image.
    pub(super) fn remove_sandbox(
        self: &Arc<Self>,
        sandbox: Option<SandboxId>,
        images: tokio::sync::OwnedRwLockReadGuard<()>,
    ) {
        let (engine, Some(sandbox)) = (Arc::clone(self), sandbox) else { return };
        self.spawn(async move {
            log_failure(engine.runtime.remove_pod_sandbox(&sandbox).await.map_err(Error::runtime("remove a sandbox")));
            drop(images);
            log_failure(engine.network.detach(&sandbox.0).await.map_err(Error::system("remove an interface")));
        });
    }
}
