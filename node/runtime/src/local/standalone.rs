//! Calls for containers that belong to no pod of the API. The Docker engine uses them in addition to
//! [`Runtime`](runtime_contract::Runtime).

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use runtime_contract::{
    CgroupOptions, ContainerId, ContainerState, ExecOptions, Exit, Result, Runtime, RuntimeError, Session,
    StreamOptions, TerminalSize,
};

use super::containers::not_found;
use super::sandboxes::shim_error;
use super::{LocalRuntime, PendingSession, attach, cgroup_error, exec, run_blocking, shim_client, system_error};
use crate::cgroup::{Cgroup, CgroupError};
use crate::images::ImageStore;
use crate::protocol::{Reply, Request};

impl LocalRuntime {
    /// Returns the node's image store.
    pub fn images(&self) -> &Arc<ImageStore> {
        &self.inner.images
    }

    /// Returns the files that the containers of a sandbox have as `/etc/hosts` and `/etc/resolv.conf`.
    pub fn name_files(&self, id: &runtime_contract::SandboxId) -> [std::path::PathBuf; 2] {
        let pod = self.inner.layout.pod(id);
        [pod.hosts(), pod.resolv_conf()]
    }

    /// Waits until a container has ended. Returns `None` if it was removed before.
    pub async fn wait_container(&self, id: &ContainerId) -> Option<Exit> {
        let mut changes = self.inner.state().changes.subscribe();
        loop {
            if let ContainerState::Exited(exit) = self.container_state(id)? {
                return Some(exit);
            }
            changes.changed().await.ok()?;
        }
    }

    /// Attaches to a container that runs or is about to start. The client gets all output: the container waits for it.
    ///
    /// # Errors
    /// The container does not exist, or its shim does not answer.
    pub fn attach_lossless<'a>(
        &'a self,
        id: &'a ContainerId,
        options: StreamOptions,
    ) -> BoxFuture<'a, Result<PendingSession>> {
        Box::pin(attach::attach_lossless(&self.inner, id, options))
    }

    /// Runs a command with its own user, environment and directory.
    ///
    /// # Errors
    /// The container does not run.
    pub fn exec_with<'a>(
        &'a self,
        id: &'a ContainerId,
        command: &'a [String],
        streams: StreamOptions,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<Session>> {
        Box::pin(exec::exec(&self.inner, id, command, streams, Some(Box::new(options))))
    }

    /// Sends a signal to the first process of a container.
    ///
    /// # Errors
    /// The container does not run.
    pub async fn signal_container(&self, id: &ContainerId, signal: i32) -> Result<()> {
        self.control(id, "signal", Request::Signal { container: id.clone(), signal }).await
    }

    /// Sets the size of a container's terminal.
    ///
    /// # Errors
    /// The container does not run.
    pub async fn resize_terminal(&self, id: &ContainerId, TerminalSize { columns, rows }: TerminalSize) -> Result<()> {
        self.control(id, "resize the terminal of", Request::Resize { container: id.clone(), columns, rows }).await
    }

    /// Lists the processes of a container.
    ///
    /// # Errors
    /// Its cgroup cannot be read.
    pub async fn container_processes(&self, id: &ContainerId) -> Result<Vec<i32>> {
        if !self.inner.groups.is_usable() {
            return Ok(super::freeze::processes_without_cgroup(self, id));
        }
        self.with_cgroup(id, "list the container's processes", Cgroup::procs).await
    }

    /// Applies options to the cgroup of a container. A change of its limits resets the swap limit.
    ///
    /// # Errors
    /// The kernel refuses a value, or does not have the setting.
    pub async fn set_cgroup_options(&self, id: &ContainerId, options: CgroupOptions) -> Result<()> {
        if options == CgroupOptions::default() {
            return Ok(());
        }
        let memory = self.inner.state().container(id).and_then(|entry| entry.record.config.limits.memory);
        self.with_cgroup(id, "set the container's limits", move |group| group.set_options(&options, memory)).await
    }

    pub(super) async fn with_cgroup<T: Send + 'static>(
        &self,
        id: &ContainerId,
        attempt: &'static str,
        work: impl FnOnce(&Cgroup) -> std::result::Result<T, CgroupError> + Send + 'static,
    ) -> Result<T> {
        let path = self.inner.state().container(id).ok_or_else(|| not_found(id))?.record.plan.cgroup.clone();
        let group = self.inner.group(&path)?;
        run_blocking(move || work(&group).map_err(|error| cgroup_error(attempt, &error))).await
    }

    async fn control(&self, id: &ContainerId, verb: &str, request: Request) -> Result<()> {
        let sandbox = self.inner.state().container(id).ok_or_else(|| not_found(id))?.record.shim_sandbox().clone();
        let attempt = format!("{verb} container {}", id.0);
        match shim_client::call_with_timeout(&self.inner.shim_address(&sandbox), &request).await {
            Ok(Reply::Done) => Ok(()),
            Ok(Reply::Failed { message, .. }) => Err(RuntimeError::Invalid(message)),
            Ok(other) => Err(system_error(attempt, io::Error::other(format!("the shim answered {other:?}")))),
            Err(error) => Err(shim_error(&attempt, &error)),
        }
    }
}
