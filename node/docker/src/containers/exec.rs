//! Further commands in running containers.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use runtime_contract::{ExecOptions, Session, StreamOptions, TerminalSize};
use tokio::sync::watch;

use super::start::exit_code_of;
use super::{Container, Phase, Run};
use crate::detach_keys::DetachKeys;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::model::ExecConfig;
use crate::{spec, time};

/// Maximum number of execs that the engine knows.
const EXECS_MAX: usize = 10_000;
/// Time for which an exec that does not run can be inspected, in nanoseconds.
const RETENTION: i64 = 300 * time::SECOND;
/// Exit code of a command that could not be started.
const NOT_STARTED: i32 = 126;

/// A command for a container. It runs at most once.
#[derive(Debug)]
pub(crate) struct Exec {
    pub(crate) id: String,
    pub(crate) container: Arc<Container>,
    pub(crate) config: ExecConfig,
    state: Mutex<ExecState>,
}

#[derive(Debug, Default)]
pub(crate) struct ExecState {
    pub(crate) is_running: bool,
    pub(crate) exit_code: Option<i32>,
    /// Time of its creation, and later of its end.
    idle_since: i64,
    /// The last size that a client has sent, which may be before the command has a terminal.
    size: Option<TerminalSize>,
    terminal: Option<watch::Sender<Option<TerminalSize>>>,
}

impl Exec {
    pub(crate) fn state(&self) -> MutexGuard<'_, ExecState> {
        self.state.lock()
    }

    pub(crate) fn resize(&self, size: TerminalSize) {
        let mut state = self.state();
        state.size = Some(size);
        if let Some(terminal) = &state.terminal {
            terminal.send_replace(Some(size));
        }
    }

    /// Marks it as running, unless it has been started before.
    pub(crate) fn claim(&self) -> Result<Run> {
        let run = runnable(&self.container)?;
        let mut state = self.state();
        if state.is_running || state.exit_code.is_some() {
            return Err(Error::Conflict(format!("exec command {} has already been started", self.id)));
        }
        state.is_running = true;
        Ok(run)
    }
}

fn runnable(container: &Container) -> Result<Run> {
    if container.read(|record| record.state.phase == Phase::Paused) {
        return Err(Error::Conflict(format!(
            "Container {} is paused, unpause the container before exec",
            container.id
        )));
    }
    container.running()
}

impl Engine {
    /// Creates an exec, and returns its id.
    pub(crate) fn create_exec(&self, container: Arc<Container>, config: ExecConfig) -> Result<String> {
        runnable(&container)?;
        if config.cmd.is_empty() {
            return Err(Error::Invalid("No exec command specified".to_owned()));
        }
        spec::environment(&config.env)?;
        DetachKeys::parse(&config.detach_keys)?;

        let now = time::now();
        let state = Mutex::new(ExecState { idle_since: now, ..ExecState::default() });
        let exec = Arc::new(Exec { id: self.new_id(), container, config, state });

        let mut objects = self.objects();
        // The expiry is lazy, and shorter if there are too many.
        for retention in [RETENTION, time::SECOND] {
            if objects.execs.len() >= EXECS_MAX {
                let is_kept = |state: &ExecState| state.is_running || now - state.idle_since < retention;
                objects.execs.retain(|_, exec| is_kept(&exec.state()));
            }
        }
        if objects.execs.len() >= EXECS_MAX {
            return Err(Error::Conflict(format!("the engine has {EXECS_MAX} execs already")));
        }
        objects.execs.insert(exec.id.clone(), Arc::clone(&exec));
        drop(objects);

        self.publish_exec(&exec, "exec_create");
        Ok(exec.id.clone())
    }

    pub(crate) fn exec(&self, id: &str) -> Result<Arc<Exec>> {
        self.objects().execs.get(id).cloned().ok_or_else(|| Error::NotFound(format!("No such exec instance: {id}")))
    }

    /// Starts an exec that the caller has claimed. `start` is the body of the request to start it.
    pub(crate) async fn start_exec(&self, exec: &Exec, run: &Run, start: &ExecConfig) -> Result<Session> {
        let config = &exec.config;
        let sizes = [start.console_size, config.console_size].into_iter();
        let options = ExecOptions {
            user: Some(config.user.clone()).filter(|user| !user.is_empty()),
            env: spec::environment(&config.env)?,
            removed_env: spec::removed_variables(&config.env),
            working_dir: (!config.working_dir.is_empty()).then(|| config.working_dir.clone().into()),
            privileged: config.privileged,
            terminal_size: sizes.map(|[rows, columns]| (columns, rows)).find(|size| *size != (0, 0)),
            is_detached: true,
        };
        let streams = StreamOptions {
            stdin: config.attach_stdin && !start.detach,
            stdout: config.attach_stdout && !start.detach,
            stderr: config.attach_stderr && !start.detach,
            tty: config.tty,
        };

        self.publish_exec(exec, "exec_start");
        let started = self.runtime.exec_with(&run.container, &config.cmd, streams, options).await;
        let mut session = started.map_err(Error::runtime("run the command"))?;

        let mut state = exec.state();
        state.terminal = session.terminal_size.take();
        if let (Some(terminal), Some(size)) = (&state.terminal, state.size) {
            terminal.send_replace(Some(size));
        }
        Ok(session)
    }

    /// Records the exit code of an exec, or the reason why it could not be started. Since API 1.43, a missing program has
    /// its own code.
    pub(crate) fn finish_exec(&self, exec: &Exec, result: std::result::Result<i32, &str>, api_minor: u32) {
        let code = result.unwrap_or_else(|message| match exit_code_of(message) {
            127 if api_minor >= 43 => 127,
            _ => NOT_STARTED,
        });
        *exec.state() = ExecState { exit_code: Some(code), idle_since: time::now(), ..ExecState::default() };
        self.publish(&exec.container, "exec_die", &[("execID", &exec.id), ("exitCode", &code.to_string())]);
    }

    fn publish_exec(&self, exec: &Exec, verb: &str) {
        self.publish(&exec.container, &format!("{verb}: {}", exec.config.cmd.join(" ")), &[("execID", &exec.id)]);
    }
}
