//! Runs commands in Linux containers and exports of Wasm containers, for clients, probes and hooks.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use runtime_contract::{ContainerId, ContainerState, ExecOptions, ExecOutcome, Result, RuntimeError, SandboxKind};
use std_ext::error_chain;
use streams::{Session, StreamOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use wasm::CallAnswer;

use super::containers::not_found;
use super::pipes::{self, ClientStreams};
use super::sandboxes::shim_error;
use super::shim_client::{REPLY_TIMEOUT, ShimAddress, ShimClientError, ShimConnection};
use super::terminal::Terminal;
use super::{Inner, system_error};
use crate::protocol::{ExecPlan, Reply, Request};

/// Most bytes of output that are returned, as CRI defines for exec probes.
const OUTPUT_LIMIT: usize = 16 * 1024;
/// Timeout of commands that have none. Hooks have one: the grace period of their pod.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The cause of the [`io::ErrorKind::TimedOut`] of a command.
#[derive(Debug, thiserror::Error)]
#[error("no result within {limit:?}")]
pub struct ExecTimeout {
    limit: Duration,
    /// The command's output until then.
    pub output: Vec<u8>,
}

/// A running container.
pub(super) struct RunningContainer {
    pub(super) id: ContainerId,
    pub(super) name: String,
    pub(super) kind: SandboxKind,
    pub(super) shim: ShimAddress,
    /// Options of the commands that are started through this value.
    options: Option<Box<ExecOptions>>,
}

impl RunningContainer {
    pub(super) fn find(inner: &Inner, id: &ContainerId) -> Result<Self> {
        let (shim, name, kind) = {
            let state = inner.state();
            let entry = state.container(id).ok_or_else(|| not_found(id))?;
            if !matches!(entry.state, ContainerState::Running { .. }) {
                return Err(RuntimeError::Invalid(format!("container {:?} is not running", entry.record.config.name)));
            }
            (entry.record.shim_sandbox().clone(), entry.record.config.name.clone(), entry.record.kind)
        };
        Ok(Self { id: id.clone(), name, kind, shim: inner.shim_address(&shim), options: None })
    }

    /// Starts a command, or calls an export. It is ended when the connection is dropped.
    async fn start_command(
        &self,
        command: &[String],
        tty: bool,
        descriptors: &[OwnedFd],
    ) -> std::result::Result<ShimConnection, ShimClientError> {
        let plan = ExecPlan { container: self.id.clone(), argv: command.to_vec(), tty, options: self.options.clone() };
        ShimConnection::open(&self.shim, &Request::Exec(plan), descriptors).await
    }

    fn attempt(&self, command: &[String]) -> String {
        format!("run {:?} in container {:?}", command.join(" "), self.name)
    }
}

/// Runs a command with streams to a client. It is ended when the session is dropped, because the shim sees the
/// connection close.
pub(super) async fn exec(
    inner: &Arc<Inner>,
    id: &ContainerId,
    command: &[String],
    options: StreamOptions,
    exec_options: Option<Box<ExecOptions>>,
) -> Result<Session> {
    let target = RunningContainer { options: exec_options, ..RunningContainer::find(inner, id)? };
    let attempt = target.attempt(command);
    let failed = |cause| system_error(attempt.clone(), cause);
    let request_failed = |error| shim_error(&attempt, &error);
    match (target.kind, options.tty) {
        (SandboxKind::Linux, true) => {
            let (terminal, connection) = start_with_terminal(&target, command).await?;
            Ok(terminal.session(options, wait_for_exit_code(connection, None)))
        }
        // A Wasm container has no `/dev`, so it gets a terminal of the node.
        (SandboxKind::Wasm, true) => {
            let (terminal, process_ends) = Terminal::open_on_node().map_err(failed)?;
            let connection = target.start_command(command, false, &process_ends).await.map_err(request_failed)?;
            Ok(terminal.session(options, wait_for_exit_code(connection, Some(process_ends))))
        }
        (kind, false) => {
            let (ClientStreams { stdin, stdout, stderr }, process_ends) =
                pipes::client_pipes(options).map_err(failed)?;
            let connection = target.start_command(command, false, &process_ends).await.map_err(request_failed)?;
            let end = wait_for_exit_code(connection, (kind == SandboxKind::Wasm).then_some(process_ends));
            Ok(Session { stdin, stdout, stderr, terminal_size: None, exit_code: Box::pin(end) })
        }
    }
}

/// Starts a command with a terminal of the container.
async fn start_with_terminal(target: &RunningContainer, command: &[String]) -> Result<(Terminal, ShimConnection)> {
    let attempt = target.attempt(command);
    let reply = async {
        let mut connection = target.start_command(command, true, &[]).await?;
        Ok((connection.expect().await?, connection))
    };
    let reply = tokio::time::timeout(REPLY_TIMEOUT, reply).await.unwrap_or(Err(ShimClientError::Timeout));
    let (reply, mut connection) = reply.map_err(|error| shim_error(&attempt, &error))?;
    match (reply, connection.take_descriptor()) {
        (Reply::Joined { .. }, Some(master)) => {
            Ok((Terminal::new(master).map_err(|cause| system_error(attempt, cause))?, connection))
        }
        (Reply::Failed { reason, message }, _) => Err(RuntimeError::Start { reason: reason.as_str(), message }),
        (other, _) => Err(system_error(attempt, unexpected_reply(&other))),
    }
}

/// Waits for the exit code. The result of a Wasm container's export, or its error, is written to `streams`.
async fn wait_for_exit_code(connection: ShimConnection, streams: Option<[OwnedFd; 3]>) -> io::Result<i32> {
    let streams = streams.map(|[_, stdout, stderr]| (stdout, stderr));
    match expect_last_reply(connection).await? {
        Reply::ExecEnded { code, output } => {
            if let Some((stdout, stderr)) = streams.filter(|_| !output.is_empty()) {
                let stream = if code <= CallAnswer::FAILED { stdout } else { stderr };
                // A stream that the client did not request cannot be registered.
                if let Ok(mut stream) = Terminal::new(stream) {
                    let line = format!("{}\n", output.trim_end_matches('\n'));
                    stream.write_all(line.as_bytes()).await.unwrap_or_default();
                }
            }
            Ok(code)
        }
        Reply::Failed { message, .. } => Err(io::Error::other(message)),
        other => Err(unexpected_reply(&other)),
    }
}

/// Waits for a shim's last reply in a session.
pub(super) async fn expect_last_reply(mut connection: ShimConnection) -> io::Result<Reply> {
    connection.expect().await.map_err(|error| io::Error::other(error_chain(&error)))
}

pub(super) fn unexpected_reply(reply: &Reply) -> io::Error {
    io::Error::other(format!("the pod's shim answered {reply:?}"))
}

/// Runs a command, or calls an export, and waits for it. It is ended after the timeout, or when the caller is
/// cancelled.
pub(super) async fn exec_sync(
    inner: &Arc<Inner>,
    id: &ContainerId,
    command: &[String],
    timeout_ms: u64,
) -> Result<ExecOutcome> {
    let target = RunningContainer::find(inner, id)?;
    let attempt = target.attempt(command);
    let (output, descriptors) = joined_outputs().map_err(|cause| system_error(attempt.clone(), cause))?;
    let limit = if timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(timeout_ms) };
    let mut collected = Vec::new();
    let run = async {
        let connection = target.start_command(command, false, &descriptors).await?;
        drop(descriptors);
        collect(connection, output, &mut collected).await
    };
    match tokio::time::timeout(limit, run).await {
        Ok(Ok(Reply::ExecEnded { code, output })) => {
            append_limited(&mut collected, output.as_bytes());
            Ok(ExecOutcome { code, output: collected })
        }
        Ok(Ok(Reply::Failed { reason, message })) => Err(RuntimeError::Start { reason: reason.as_str(), message }),
        Ok(Ok(other)) => Err(system_error(attempt, unexpected_reply(&other))),
        Ok(Err(error)) => Err(shim_error(&attempt, &error)),
        Err(_) => Err(system_error(
            attempt,
            io::Error::new(io::ErrorKind::TimedOut, ExecTimeout { limit, output: collected }),
        )),
    }
}

/// Returns empty standard input, and one pipe for both outputs, which keeps their order.
fn joined_outputs() -> io::Result<(pipe::Receiver, [OwnedFd; 3])> {
    let (read, write) = pipes::output_pipe()?;
    let null = std::fs::File::open("/dev/null")?;
    let both = write.try_clone()?;
    Ok((read, [null.into(), write, both]))
}

/// Reads output until the command has ended. Its children may still have the pipe open; their later output is ignored.
async fn collect(
    mut connection: ShimConnection,
    mut output: pipe::Receiver,
    collected: &mut Vec<u8>,
) -> std::result::Result<Reply, ShimClientError> {
    let mut buffer = vec![0; OUTPUT_LIMIT];
    let mut open = true;
    let reply = {
        let ended = connection.expect();
        tokio::pin!(ended);
        loop {
            tokio::select! {
                reply = &mut ended => break reply?,
                read = output.read(&mut buffer), if open => {
                    let length = read?;
                    open = length > 0;
                    append_limited(collected, &buffer[..length]);
                }
            }
        }
    };
    while let Ok(length @ 1..) = output.try_read(&mut buffer) {
        append_limited(collected, &buffer[..length]);
    }
    Ok(reply)
}

/// Appends bytes up to the limit. More is read, so that the command does not block, and dropped.
fn append_limited(collected: &mut Vec<u8>, bytes: &[u8]) {
    let room = OUTPUT_LIMIT - collected.len();
    collected.extend_from_slice(&bytes[..bytes.len().min(room)]);
}
