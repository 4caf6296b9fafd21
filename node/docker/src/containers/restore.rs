//! Continues with the containers of an earlier run of the node, which may have ended at any moment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runtime_contract::{ContainerState, Runtime, SandboxId, SandboxOwner};
use std_ext::CollectBTree;
use tokio::sync::watch;

use super::{Container, ContainerRecord, Phase, SANDBOX_PREFIX};
use crate::engine::Engine;
use crate::error::{Error, Result, log_failure};
use crate::spec::Restart;

/// Wait before a failed restoration of the rules is tried again.
const RULES_RETRY: Duration = Duration::from_secs(1);

impl Engine {
    /// Adopts the running containers, records the exits of the others, and applies restart policies.
    pub(crate) async fn restore(self: &Arc<Self>, is_first_start_since_boot: bool) -> Result<()> {
        self.discard_leftovers()?;
        self.unmount_subpaths(None)?;
        let containers = self.containers();
        self.remove_unknown_sandboxes(&containers).await?;

        let runs = containers
            .iter()
            .filter_map(|container| Some((container, container.read(|record| record.state.run.clone())?)));
        let runs: Vec<_> =
            runs.map(|(container, run)| (container, self.runtime.container_state(&run.container), run)).collect();
        // No rule must be made for containers that have ended.
        for (container, ..) in
            runs.iter().filter(|(_, state, _)| !matches!(state, Some(ContainerState::Running { .. })))
        {
            container.change(|record| record.change_attachment(|attachment| attachment.ports.clear()));
        }
        let deletions = self.network.monitor().deletions();
        self.prepare_networks().await;
        self.update_rules().await?;

        for container in containers.iter().filter(|container| container.read(|record| record.state.run.is_none())) {
            self.restore_stopped(container, is_first_start_since_boot).await;
        }
        for (container, state, run) in runs {
            let _operation = container.lock().await?;
            match state {
                Some(ContainerState::Running { .. }) => {
                    log_failure(self.resume_network(container, &run).await);
                    self.supervise(container, run.container);
                }
                Some(ContainerState::Exited(exit)) => self.finish(container, Some(exit)).await,
                Some(ContainerState::Created) | None => self.finish(container, None).await,
            }
        }

        self.dns.set_outdated();
        self.spawn(Arc::clone(self).follow_names());
        self.unmount_unused_volumes(self.volumes()).await;
        self.spawn(Arc::clone(self).restore_rules(deletions));
        Ok(())
    }

    /// Loads the rules again whenever another program deletes them, which would end the isolation of networks.
    async fn restore_rules(self: Arc<Self>, mut deletions: watch::Receiver<()>) {
        while deletions.changed().await.is_ok() {
            while let failure @ Err(_) = self.update_rules().await {
                log_failure(failure);
                tokio::time::sleep(RULES_RETRY).await;
            }
        }
    }

    /// Finishes the creations and removals that were interrupted.
    fn discard_leftovers(&self) -> Result<()> {
        for files in [&self.network_files, &self.volume_files] {
            files.leftovers::<serde::de::IgnoredAny>()?.iter().try_for_each(|(name, _)| files.discard(name))?;
        }
        let containers = self.container_files.leftovers::<ContainerRecord>()?;
        containers.iter().try_for_each(|(id, record)| self.discard_staged(id, record.as_ref()))
    }

    /// Removes the engine's sandboxes that no record names: their start was interrupted, or their cleanup.
    async fn remove_unknown_sandboxes(&self, containers: &[Arc<Container>]) -> Result<()> {
        let sandbox =
            |container: &Arc<Container>| container.read(|record| Some(record.state.run.as_ref()?.sandbox.clone()));
        let known: BTreeSet<SandboxId> = containers.iter().filter_map(sandbox).collect_btree();

        for sandbox in self.runtime.list_pod_sandboxes().await.map_err(Error::runtime("list the sandboxes"))? {
            let id = &sandbox.config.id;
            if matches!(&sandbox.config.owner, SandboxOwner::Client(client) if client.is_docker) && !known.contains(id)
            {
                self.runtime.remove_pod_sandbox(id).await.map_err(Error::runtime("remove a sandbox"))?;
                self.network.detach(&id.0).await.map_err(Error::system("remove an interface"))?;
            }
        }

        // A start creates the network namespace before the sandbox.
        let namespaces = self.network.namespaces().map_err(Error::system("list the network namespaces"))?;
        for id in namespaces
            .iter()
            .filter(|id| id.starts_with(SANDBOX_PREFIX) && !known.contains(&SandboxId(id.as_str().into())))
        {
            self.network.detach(id).await.map_err(Error::system("remove an interface"))?;
        }
        Ok(())
    }

    async fn restore_stopped(self: &Arc<Self>, container: &Arc<Container>, is_first_start_since_boot: bool) {
        let record = container.record();
        let policy = Restart::of(&record.host_config.restart_policy).unwrap_or(Restart::Never);
        let is_due = is_first_start_since_boot && policy.applies_after_boot(record.state.is_stopped_by_user);

        match record.state.phase {
            // Its client has lost the connection, and will not start it.
            _ if record.host_config.auto_remove => log_failure(self.delete(container, true).await),
            Phase::Restarting => self.restart_after(container, Duration::ZERO),
            Phase::Exited if is_due => {
                container.change(|record| {
                    (record.state.phase, record.state.is_stopped_by_user) = (Phase::Restarting, false);
                });
                self.restart_after(container, Duration::ZERO);
            }
            Phase::Created | Phase::Running | Phase::Paused | Phase::Exited => {}
        }
    }
}
