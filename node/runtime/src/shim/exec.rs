//! Runs commands in a running Linux container, and calls exports of a running Wasm container.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use nix::unistd::Pid;
use runtime_contract::{ContainerId, ExecOptions, ProcessOptions, Security, Ulimit};
use std_ext::error_chain;

use super::container::Container;
use super::server::{Shim, WaitingFor};
use super::sessions::ExecSession;
use super::stderr_log::log_message;
use crate::linux;
use crate::protocol::{ExecPlan, FailureReason, LinuxPlan, Reply};
use crate::wasm_worker::WorkerHandle;

/// Settings of a container's first process that later commands inherit.
#[derive(Clone, Debug)]
pub(super) struct ExecDefaults {
    env: Vec<(String, String)>,
    cwd: PathBuf,
    image_user: Option<String>,
    security: Security,
    ulimits: Vec<Ulimit>,
}

impl ExecDefaults {
    pub(super) fn new(env: &[(String, String)], plan: &LinuxPlan) -> ExecDefaults {
        ExecDefaults {
            env: env.to_vec(),
            cwd: plan.working_dir.clone(),
            image_user: plan.image_user.clone(),
            security: plan.security.clone(),
            ulimits: plan.options.as_ref().map(|options| options.process.ulimits.clone()).unwrap_or_default(),
        }
    }

    /// Returns the process of a command.
    fn process(&self, command: Vec<String>, stdio: linux::Stdio, options: ExecOptions) -> linux::Process {
        let privileged = self.security.privileged || options.privileged;
        let inherited = self.env.iter().filter(|(name, _)| !options.removed_env.contains(name));
        linux::Process {
            command,
            env: inherited.cloned().chain(options.env).collect(),
            cwd: options.working_dir.unwrap_or_else(|| self.cwd.clone()),
            image_user: options.user.or_else(|| self.image_user.clone()),
            security: Security { privileged, ..self.security.clone() },
            stdio,
            oom_score_adj: None,
            options: ProcessOptions {
                ulimits: self.ulimits.clone(),
                terminal_size: options.terminal_size,
                init: false,
            },
        }
    }
}

/// Starts a command with the given standard streams, or with a terminal, whose master is returned.
fn start(
    container: &Container,
    defaults: &ExecDefaults,
    users: Option<Arc<linux::UserNamespace>>,
    plan: ExecPlan,
    descriptors: Vec<OwnedFd>,
) -> Result<(Pid, Option<OwnedFd>), Reply> {
    let stdio = match <[OwnedFd; 3]>::try_from(descriptors) {
        _ if plan.tty => linux::Stdio::Terminal,
        Ok([stdin, stdout, stderr]) => linux::Stdio::Pipes { stdin: Some(stdin), stdout, stderr },
        Err(_) => {
            let message = "an exec needs three descriptors: standard input, output and error".to_owned();
            return Err(Reply::Failed { reason: FailureReason::Invalid, message });
        }
    };
    let spec = linux::ExecSpec {
        process: defaults.process(plan.argv, stdio, plan.options.map(|options| *options).unwrap_or_default()),
        pid: container.pid.as_raw(),
        users,
        group: container.group.clone(),
    };
    match linux::exec(&spec) {
        Ok(launched) => {
            launched.warnings.iter().for_each(|warning| log_message(warning));
            Ok((Pid::from_raw(launched.pid), launched.console))
        }
        Err(error) => Err(Reply::Failed { reason: FailureReason::StartError, message: error.to_string() }),
    }
}

/// Calls an export of a Wasm container; returns the number of the call.
fn call(container: &mut Container, plan: ExecPlan, streams: &[OwnedFd]) -> Result<u64, Reply> {
    let failed = |reason, message| Reply::Failed { reason, message };
    let worker = container.worker.as_mut().filter(|_| container.started_at != 0);
    let Some(worker) = worker else {
        return Err(failed(FailureReason::NotFound, format!("container {} is not running yet", plan.container.0)));
    };
    let sent = worker.call(plan.argv, streams);
    sent.map_err(|error| failed(FailureReason::StartError, format!("cannot send the call to the Wasm worker: {error}")))
}

impl Shim<'_> {
    /// Starts a command or call. The connection waits for its result.
    pub(super) fn exec(&mut self, id: u64, plan: ExecPlan, descriptors: Vec<OwnedFd>) -> Result<(), Reply> {
        let mut terminal = None;
        let waiting = match (self.containers.get_mut(&plan.container), self.exec_defaults.get(&plan.container)) {
            (Some(running), Some(defaults)) => {
                let container = plan.container.clone();
                let is_detached = plan.options.as_ref().is_some_and(|options| options.is_detached);
                let (pid, console) = start(running, defaults, self.users.clone(), plan, descriptors)?;
                terminal = console;
                self.sessions.insert(pid, ExecSession::new(container, is_detached));
                WaitingFor::Exec(pid)
            }
            (Some(running), None) => {
                let container = plan.container.clone();
                WaitingFor::Call(container, call(running, plan, &descriptors)?)
            }
            (None, _) => {
                let message = format!("container {} is not running", plan.container.0);
                let not_found = Reply::Failed { reason: FailureReason::NotFound, message };
                let Some(shared) = &mut self.shared else { return Err(not_found) };
                let call = shared.call(&plan.container, plan.argv, descriptors);
                let failed = |error| Reply::Failed { reason: FailureReason::StartError, message: error_chain(&error) };
                WaitingFor::Call(plan.container, call.map_err(failed)?.ok_or(not_found)?)
            }
        };
        self.set_waiting(id, waiting);
        if terminal.is_some() {
            self.reply_with_descriptor(id, &Reply::Joined { terminal: true }, terminal.as_ref());
        }
        Ok(())
    }

    /// Requests the metrics of a Wasm container. The connection waits for them.
    pub(super) fn request_metrics(&mut self, id: u64, container: ContainerId) -> Result<(), Reply> {
        let sent = match &mut self.shared {
            Some(shared) if shared.has(&container) => shared.request_metrics(&container).map_err(io::Error::other),
            _ => {
                let worker = self.containers.get(&container).and_then(|running| running.worker.as_ref());
                worker.map_or(Err(io::ErrorKind::NotFound.into()), WorkerHandle::request_metrics)
            }
        };
        sent.map_err(|error| {
            let message = format!("container {} has no Wasm worker with metrics: {error}", container.0);
            Reply::Failed { reason: FailureReason::NotFound, message }
        })?;
        self.set_waiting(id, WaitingFor::Metrics(container));
        Ok(())
    }

    /// Cancels a call, because its connection is closed.
    pub(super) fn cancel(&mut self, container: &ContainerId, call: u64) -> io::Result<()> {
        if let Some(shared) = self.shared.as_mut().filter(|shared| shared.has(container)) {
            return shared.cancel(container, call).map_err(io::Error::other);
        }
        let worker = self.containers.get(container).and_then(|running| running.worker.as_ref());
        worker.map_or(Ok(()), |worker| worker.cancel(call))
    }

    /// Returns the first process of a running Linux container.
    pub(super) fn linux_process(&self, container: &ContainerId) -> Option<Pid> {
        let running = self.exec_defaults.get(container).and(self.containers.get(container))?;
        Some(running.pid)
    }
}
