//! Changes of existing containers: stop, kill, restart, pause, rename and update, and waits for them.

use std::sync::Arc;
use std::time::Duration;

use runtime_contract::{Runtime, SandboxKind};

use super::start::sandbox_limits;
use super::{Container, ContainerRecord, Phase, Run};
use crate::engine::Engine;
use crate::error::{Error, Result, log_failure};
use crate::model::HostConfig;
use crate::spec;

/// Seconds between the stop signal and the kill, unless the container or the request has another number.
const DEFAULT_STOP_TIMEOUT: i64 = 10;
/// Longest grace period when the machine shuts down, in seconds. The parent process does not wait much longer.
const SHUTDOWN_TIMEOUT_MAX: i64 = 15;

/// The event that `docker wait` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitCondition {
    NotRunning,
    NextExit,
    Removed,
}

impl Container {
    /// Returns a future of the exit code. It sees every exit after this call, even before it is first polled.
    pub(crate) fn wait(&self, condition: WaitCondition) -> impl Future<Output = i32> + use<> {
        let mut changes = self.watch();
        let (exits, is_active) = self.read(|record| (record.exits.count, record.state.phase.is_active()));
        let has_happened = move |record: &ContainerRecord| match condition {
            WaitCondition::NotRunning if !is_active => true,
            WaitCondition::NotRunning | WaitCondition::NextExit => record.exits.count > exits || record.is_removed,
            WaitCondition::Removed => record.is_removed,
        };

        async move {
            // The sender is dropped only after the removal, which is the last change.
            drop(changes.wait_for(has_happened).await);
            let record = changes.borrow();
            if record.exits.count > exits { record.exits.last_code } else { record.state.exit_code }
        }
    }

    fn stop_signal(&self) -> i32 {
        let own = self
            .read(|record| spec::signal(&record.config.stop_signal).ok().filter(|_| record.kind == SandboxKind::Linux));
        own.unwrap_or(libc::SIGTERM)
    }

    fn stop_timeout(&self) -> i64 {
        self.read(|record| record.config.stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT))
    }
}

impl Engine {
    /// Sends a signal, and after a timeout in seconds kills the container. A negative timeout never ends.
    pub(crate) async fn stop(&self, container: &Container, signal: Option<i32>, timeout: Option<i64>) -> Result<()> {
        let operation = container.lock().await?;
        if !container.read(|record| record.state.phase.is_active()) {
            return Err(Error::NotModified);
        }
        let ended = container.wait(WaitCondition::NextExit);
        let run = self.suspend_restarts(container).await;
        drop(operation);

        if let Some(run) = run {
            let signal = signal.unwrap_or_else(|| container.stop_signal());
            self.terminate(container, &run, signal, timeout.unwrap_or_else(|| container.stop_timeout()), ended).await?;
        }
        self.publish(container, "stop", &[]);
        Ok(())
    }

    /// Marks an active container, whose lock the caller holds, as stopped by a user. Returns its run, unless it was
    /// waiting for a restart.
    async fn suspend_restarts(&self, container: &Container) -> Option<Run> {
        container.change(|record| {
            record.state.is_stopped_by_user = true;
            if record.state.phase == Phase::Restarting {
                record.state.phase = Phase::Exited;
                record.count_exit(record.state.exit_code);
            }
        });
        // A container must be stoppable on a full disk. One with `--rm` has no policy to suspend.
        if container.read(|record| !record.host_config.auto_remove) {
            log_failure(self.save(container).await);
        }
        container.running().ok()
    }

    async fn terminate(
        &self,
        container: &Container,
        run: &Run,
        signal: i32,
        timeout: i64,
        ended: impl Future,
    ) -> Result<()> {
        let mut ended = std::pin::pin!(ended);
        if signal != libc::SIGKILL {
            self.publish(container, "kill", &[("signal", &signal.to_string())]);
            // Errors mean that the container has just ended. Otherwise it is killed below.
            self.runtime.signal_container(&run.container, signal).await.unwrap_or_default();
            if container.read(|record| record.state.phase == Phase::Paused) {
                self.runtime.set_paused(&run.container, false).await.unwrap_or_default();
            }

            let grace = u64::try_from(timeout).map_or(Duration::MAX, Duration::from_secs);
            if tokio::time::timeout(grace, &mut ended).await.is_ok() {
                return Ok(());
            }
        }

        self.publish(container, "kill", &[("signal", &libc::SIGKILL.to_string())]);
        self.runtime.stop_container(&run.container, 0).await.map_err(Error::runtime("kill the container"))?;
        ended.await;
        Ok(())
    }

    /// Sends a signal. After `SIGKILL`, the container has ended when this returns.
    pub(crate) async fn kill(&self, container: &Container, signal: i32) -> Result<()> {
        let operation = container.lock().await?;
        if !container.read(|record| record.state.phase.is_active()) {
            return container.running().map(drop);
        }
        let ended = container.wait(WaitCondition::NextExit);
        let is_stop = signal == libc::SIGKILL || signal == container.stop_signal();
        let run = if is_stop { self.suspend_restarts(container).await } else { Some(container.running()?) };
        drop(operation);

        let Some(run) = run else { return Ok(()) };
        if signal == libc::SIGKILL {
            return self.terminate(container, &run, signal, 0, ended).await;
        }
        self.publish(container, "kill", &[("signal", &signal.to_string())]);
        self.runtime.signal_container(&run.container, signal).await.map_err(Error::runtime("signal the container"))
    }

    /// Stops a container if it runs, and starts it.
    pub(crate) async fn restart(
        self: &Arc<Self>,
        container: &Arc<Container>,
        signal: Option<i32>,
        timeout: Option<i64>,
    ) -> Result<()> {
        let ignore_unchanged = |result| if matches!(result, Err(Error::NotModified)) { Ok(()) } else { result };

        container.change(|record| record.exits.is_restart = true);
        let stopped = ignore_unchanged(self.stop(container, signal, timeout).await);
        // The exit is handled under the lock, and must see the flag to its end.
        let operation = container.lock().await;
        container.change(|record| record.exits.is_restart = false);
        drop(operation);

        stopped?;
        ignore_unchanged(self.start(container).await)?;
        self.publish(container, "restart", &[]);
        Ok(())
    }

    /// Stops all containers because the machine shuts down. Their restart policies apply at the next boot.
    pub(crate) async fn stop_all(&self) {
        self.closing.cancel();
        let stop = async |container: Arc<Container>| {
            let Ok(operation) = container.lock().await else { return };
            let (run, ended) = (container.running(), container.wait(WaitCondition::NextExit));
            drop(operation);

            let Ok(run) = run else { return };
            let timeout = Some(container.stop_timeout()).filter(|seconds| (0..SHUTDOWN_TIMEOUT_MAX).contains(seconds));
            let timeout = timeout.unwrap_or(SHUTDOWN_TIMEOUT_MAX);
            log_failure(self.terminate(&container, &run, container.stop_signal(), timeout, ended).await);
            // The exit is written under the lock.
            drop(container.lock().await);
        };
        futures::future::join_all(self.containers().into_iter().map(stop)).await;
    }

    /// Freezes the processes of a container, or resumes them.
    pub(crate) async fn set_paused(&self, container: &Container, is_paused: bool) -> Result<()> {
        let _operation = container.lock().await?;
        let run = container.running()?;
        if container.read(|record| record.state.phase == Phase::Paused) == is_paused {
            let state = if is_paused { "already paused" } else { "not paused" };
            return Err(Error::Conflict(format!("Container {} is {state}", container.id)));
        }

        let (phase, action) = if is_paused { (Phase::Paused, "pause") } else { (Phase::Running, "unpause") };
        self.runtime.set_paused(&run.container, is_paused).await.map_err(Error::runtime(action))?;
        container.change(|record| record.state.phase = phase);
        self.publish(container, action, &[]);
        self.save(container).await
    }

    pub(crate) async fn rename(&self, container: &Container, name: &str) -> Result<()> {
        let name = name.trim_start_matches('/');
        spec::check_name("container", name)?;
        let _operation = container.lock().await?;
        self.objects().reserve_name(name, &container.id)?;

        let old = container.read(|record| record.name.clone());
        let saved = self.change_durably(container, |record| name.clone_into(&mut record.name)).await;
        self.objects().names.remove(if saved.is_ok() { old.as_str() } else { name });
        saved?;
        log_failure(self.update_names().await);
        self.publish(container, "rename", &[("oldName", &format!("/{old}"))]);
        Ok(())
    }

    /// Changes the limits and the restart policy of a container.
    pub(crate) async fn update(&self, container: &Container, update: HostConfig) -> Result<()> {
        let _operation = container.lock().await?;
        let mut host = container.read(|record| record.host_config.clone());
        host.update(update);
        spec::check_host_config(&host)?;

        if let Ok(run) = container.running() {
            let (limits, failed) = (spec::limits(&host)?, || Error::runtime("update the container"));
            self.runtime.update_container(&run.container, limits).await.map_err(failed())?;
            self.runtime.update_pod_sandbox(&run.sandbox, sandbox_limits(limits)).await.map_err(failed())?;
            self.runtime.set_cgroup_options(&run.container, spec::cgroup_options(&host)?).await.map_err(failed())?;
        }
        self.change_durably(container, |record| record.host_config = host).await?;
        self.publish(container, "update", &[]);
        Ok(())
    }

    /// Removes a link, which is named `container/alias`.
    pub(crate) async fn remove_link(&self, name: &str) -> Result<()> {
        let parts = name.trim_start_matches('/').split_once('/');
        let (owner, alias) = parts.ok_or_else(|| Error::invalid("link", name, "container/alias"))?;
        let container = self.container(owner)?;
        let _operation = container.lock().await?;

        let is_other = |link: &String| spec::networks::split_link(link).1 != alias;
        if container.read(|record| record.host_config.links.iter().all(is_other)) {
            return Err(super::no_such_container(name));
        }
        self.change_durably(&container, |record| record.host_config.links.retain(is_other)).await?;
        log_failure(self.update_names().await);
        Ok(())
    }

    /// Changes the configuration of a container, whose lock the caller holds. It stays as it was if the record cannot
    /// be written.
    pub(crate) async fn change_durably(
        &self,
        container: &Container,
        change: impl FnOnce(&mut ContainerRecord),
    ) -> Result<()> {
        let earlier = container.record();
        container.change(change);
        self.save(container).await.inspect_err(|_| {
            container.change(|record| {
                *record = ContainerRecord { state: record.state.clone(), exits: record.exits, ..earlier }
            });
        })
    }
}
