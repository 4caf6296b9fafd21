//! Signals and terminal sizes for running containers.

use std::io;
use std::os::fd::AsFd;

use runtime_contract::ContainerId;

use super::container::Container;
use super::server::Shim;
use crate::protocol::{FailureReason, Reply};
use crate::sys;

impl Shim<'_> {
    /// Sends a signal to the first process of a container.
    pub(super) fn signal(&self, container: &ContainerId, signal: i32) -> Reply {
        self.control(container, "signal", |running| sys::send_signal(running.pid, signal))
    }

    /// Sets the size of a container's terminal, if it has one.
    pub(super) fn resize(&self, container: &ContainerId, columns: u16, rows: u16) -> Reply {
        self.control(container, "resize the terminal of", |running| match &running.streams.outputs[0] {
            Some(master) if running.streams.is_terminal => sys::set_terminal_size(master.as_fd(), columns, rows),
            Some(_) | None => Ok(()),
        })
    }

    fn control(&self, container: &ContainerId, verb: &str, act: impl FnOnce(&Container) -> io::Result<()>) -> Reply {
        let failed = |reason, message| Reply::Failed { reason, message };
        match self.containers.get(container).map(act) {
            Some(Ok(())) => Reply::Done,
            Some(Err(error)) => {
                failed(FailureReason::Invalid, format!("cannot {verb} container {}: {error}", container.0))
            }
            None => failed(FailureReason::NotFound, format!("container {} is not running", container.0)),
        }
    }
}
