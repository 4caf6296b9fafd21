//! One machine of a simulated world.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Executor, SimDisk, SimNet};
use crate::Seam;
use crate::clock::Clock;
use crate::disk::{Disk, FreeSpace};
use crate::metrics::Metrics;
use crate::random::Random;
use crate::socket::Sockets;

/// A simulated machine with its own disk. Its process can be killed or paused, and its links can be cut. Clones are
/// the same machine.
#[derive(Clone, Debug)]
pub struct Host {
    executor: Executor,
    disk: SimDisk,
    free_space: FreeSpace,
    net: SimNet,
    random: Random,
}

impl Host {
    pub(super) fn new(executor: Executor, disk: SimDisk, net: SimNet, random: Random) -> Self {
        Self { executor, disk, free_space: FreeSpace::default(), net, random }
    }

    /// The seam for a new process on this machine.
    #[must_use]
    pub fn seam(&self) -> Seam {
        Seam {
            clock: Clock::Simulated(self.executor.clone()),
            random: self.random.clone(),
            disk: Disk::simulated(self.disk.clone(), self.free_space.clone()),
            sockets: Sockets::simulated(self.net.clone(), self.executor.host()),
            metrics: Metrics::new(),
        }
    }

    /// Runs a future on this machine and returns its output; `None` if the machine's process is killed first.
    pub async fn call<T>(&self, future: impl Future<Output = T> + Send + 'static) -> Option<T>
    where
        T: Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        self.executor.spawn(async move {
            if sender.send(future.await).is_err() {
                tracing::debug!("call finished; the caller is gone");
            }
        });
        receiver.await.ok()
    }

    /// Ends all tasks, as SIGKILL does. Written data stays; [`SimDisk::power_cycle`] loses what is not synced.
    pub fn kill(&self) {
        self.executor.kill(false);
    }

    /// Pauses all tasks, as SIGSTOP does, while time goes on.
    pub fn pause(&self) {
        self.executor.pause(true);
    }

    /// Resumes the tasks.
    pub fn resume(&self) {
        self.executor.pause(false);
    }

    /// Sets how long each batch of a worker takes from now on, such as a sync of the disk.
    pub fn slow_down(&self, min: Duration, max: Duration) {
        self.executor.set_blocking_work_time(min, max);
    }

    /// Sets the wall clock ahead of the other hosts, or behind, like an operator who sets a clock by hand.
    pub fn set_clock(&self, seconds_ahead: i64) {
        self.executor.set_clock_offset(seconds_ahead);
    }

    /// Fills the disk, or frees space again. Writes, and their workers, block meanwhile.
    pub fn set_disk_full(&self, full: bool) {
        self.executor.set_work_blocked(full);
        self.free_space.set_exhausted(full);
    }

    /// The disk, to cut its power.
    #[must_use]
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    pub(super) fn id(&self) -> super::HostId {
        self.executor.host()
    }
}
