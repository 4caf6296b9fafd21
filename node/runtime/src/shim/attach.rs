//! Attaches clients to the streams of a running container.

use std::io;
use std::os::fd::OwnedFd;

use runtime_contract::ContainerId;

use super::container::Container;
use super::output::OutputFanout;
use super::server::{Shim, WaitingFor};
use crate::protocol::{AttachPlan, FailureReason, Reply};

/// Input of a container, for an attached client.
#[derive(Debug, Default)]
struct ContainerInput {
    terminal: bool,
    descriptor: Option<OwnedFd>,
}

/// A client that waits for the start of its container.
#[derive(Debug)]
pub(super) struct EarlyClient {
    plan: AttachPlan,
    pipes: Vec<OwnedFd>,
}

impl Shim<'_> {
    /// Attaches a client until the container ends or the client disconnects.
    pub(super) fn attach(&mut self, id: u64, plan: &AttachPlan, descriptors: Vec<OwnedFd>) -> Result<(), Reply> {
        self.attach_with(id, plan, descriptors, OutputFanout::attach)
    }

    /// Attaches a client that gets all output, now or at the start of its container.
    pub(super) fn attach_lossless(&mut self, id: u64, plan: AttachPlan, pipes: Vec<OwnedFd>) -> Result<(), Reply> {
        self.reply(id, &Reply::Done);
        if self.containers.contains_key(&plan.container) || self.ended.contains_key(&plan.container) {
            return self.attach_with(id, &plan, pipes, OutputFanout::attach_lossless);
        }
        self.early_clients.insert(id, EarlyClient { plan, pipes });
        Ok(())
    }

    /// Attaches the clients that waited for a container, before any of its output is read.
    pub(super) fn attach_early_clients(&mut self, container: &ContainerId) {
        let waiting = self.early_clients.extract_if(.., |_, client| client.plan.container == *container);
        for (id, EarlyClient { plan, pipes }) in waiting.collect::<Vec<_>>() {
            if let Err(failure) = self.attach_with(id, &plan, pipes, OutputFanout::attach_lossless) {
                self.reply(id, &failure);
            }
        }
    }

    fn attach_with(
        &mut self,
        id: u64,
        plan: &AttachPlan,
        descriptors: Vec<OwnedFd>,
        attach: fn(&mut OutputFanout, u64, [Option<OwnedFd>; 2]) -> io::Result<()>,
    ) -> Result<(), Reply> {
        let container = plan.container.clone();
        let mut pipes = descriptors.into_iter();
        let outputs = [plan.stdout, plan.stderr].map(|requested| if requested { pipes.next() } else { None });
        let result = match (self.containers.get_mut(&container), &mut self.shared) {
            (Some(running), _) => open_input(running, plan.stdin).and_then(|input| {
                attach(&mut running.output, id, outputs)?;
                Ok(Some(input))
            }),
            (None, Some(shared)) => {
                shared.attach(&container, id, outputs).map(|result| result.then(ContainerInput::default))
            }
            (None, None) => Ok(None),
        };
        let failed = |reason, message| Reply::Failed { reason, message };
        let input = result.map_err(|error| {
            failed(FailureReason::StartError, format!("cannot attach to container {}: {error}", container.0))
        })?;
        let not_found = || failed(FailureReason::NotFound, format!("container {} is not running", container.0));
        let ContainerInput { terminal, descriptor } = input.ok_or_else(not_found)?;
        self.set_waiting(id, WaitingFor::Ended(container));
        self.reply_with_descriptor(id, &Reply::Joined { terminal }, descriptor.as_ref());
        Ok(())
    }

    /// Reopens a container's log, after its file was renamed.
    pub(super) fn reopen_log(&mut self, container: &ContainerId) -> Reply {
        let failed = |reason, message| Reply::Failed { reason, message };
        match self.containers.get_mut(container).map(|running| running.output.reopen_log()) {
            Some(Ok(())) => Reply::Done,
            Some(Err(error)) => {
                failed(FailureReason::StartError, format!("cannot open the log of container {}: {error}", container.0))
            }
            None => failed(FailureReason::NotFound, format!("container {} is not running", container.0)),
        }
    }

    /// Removes the client of a closed connection, if the connection had one.
    pub(super) fn detach(&mut self, id: u64, container: &ContainerId) {
        if let Some(running) = self.containers.get_mut(container) {
            running.output.detach(id);
        } else if let Some(shared) = &mut self.shared {
            shared.detach(container, id);
        }
    }
}

/// Returns the terminal, which clients also need to resize it, or standard input. With `stdinOnce` the first client
/// gets the only descriptor, so that standard input is closed with it.
fn open_input(container: &mut Container, stdin: bool) -> io::Result<ContainerInput> {
    let streams = &mut container.streams;
    if streams.is_terminal {
        let master = streams.outputs[0].as_ref().map(OwnedFd::try_clone).transpose()?;
        return Ok(ContainerInput { terminal: true, descriptor: master });
    }
    let descriptor = match &streams.stdin {
        Some(_) if stdin && streams.stdin_once => streams.stdin.take(),
        Some(open) if stdin => Some(open.try_clone()?),
        Some(_) | None => None,
    };
    Ok(ContainerInput { terminal: false, descriptor })
}
