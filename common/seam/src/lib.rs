//! The operating system behind one interface: clock, randomness, tasks, files, sockets and metrics, real or simulated.
//!
//! Store, manager, server timers and agent take all of these from the [`Seam`] they are given, never from the system.
//! So a test can run them on one thread, in virtual time, on a disk that loses power, and repeat the run from a seed.
//!
//! - [`Seam::real`] is the system: tokio's clock and tasks, the kernel's randomness, files and sockets. A test may
//!   advance its clock, see [`Seam::with_adjustable_clock`].
//! - [`sim::Simulation`] is a seeded single-threaded world. Time passes only when no task can run.
//!
//! A library that needs time, tasks and randomness but is given no seam calls [`sim::Executor::current`]. The store
//! does so on behalf of openraft.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod clock;
pub mod connections;
pub mod disk;
pub mod keys;
pub mod metrics;
pub mod random;
pub mod relay;
pub mod sim;
pub mod socket;
pub mod task;
pub mod worker;

use std::time::Duration;

pub use clock::{ClockAdvance, Elapsed, Moment, Timestamp};
pub use disk::{Disk, File, FreeSpace};
pub use keys::EncryptionKeys;
pub use metrics::Metrics;
pub use random::Random;
pub use socket::Sockets;
pub use task::{Task, blocking};
pub use worker::Worker;

use clock::Clock;

/// A handle to one world, real or simulated. Cheap to clone; all clones share the world.
#[derive(Clone, Debug)]
pub struct Seam {
    clock: Clock,
    random: Random,
    disk: Disk,
    sockets: Sockets,
    metrics: Metrics,
}

impl Seam {
    /// The real system. Tasks and sleeps need a tokio runtime around the caller.
    #[must_use]
    pub fn real() -> Self {
        Self {
            clock: Clock::real(),
            random: Random::real(),
            disk: Disk::real(),
            sockets: Sockets::real(),
            metrics: Metrics::real(),
        }
    }

    /// The same world with another disk: real tasks and time over a simulated disk, for example.
    #[must_use]
    pub fn with_disk(self, disk: Disk) -> Self {
        Self { disk, ..self }
    }

    /// The same world with a clock that a test can advance: real tasks and sockets, and minutes that pass at once.
    #[must_use]
    pub fn with_adjustable_clock(self) -> (Self, ClockAdvance) {
        let (advance, offset) = ClockAdvance::new();
        (Self { clock: Clock::adjustable(offset), ..self }, advance)
    }

    /// Wall-clock time. It may jump; measure durations with [`Seam::moment`].
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Monotonic time since this world began.
    #[must_use]
    pub fn moment(&self) -> Moment {
        self.clock.moment()
    }

    /// Waits.
    pub async fn sleep(&self, time: Duration) {
        self.clock.sleep(time).await;
    }

    /// Waits until a moment; returns at once if it has passed.
    pub async fn sleep_until(&self, moment: Moment) {
        self.clock.sleep(moment.since(self.moment())).await;
    }

    /// Runs the future for at most `time`.
    ///
    /// # Errors
    /// When the time runs out first; the future is dropped.
    pub async fn timeout<F: Future>(&self, time: Duration, future: F) -> Result<F::Output, Elapsed> {
        self.clock.timeout(time, future).await
    }

    /// Runs a future in the background. It continues when the handle is dropped; its name appears in logs.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.clock.spawn(name, future)
    }

    /// Starts a worker that may block: a thread in the real world, a task in the simulated one. See [`worker`].
    ///
    /// # Errors
    /// When the system refuses another thread.
    pub fn worker<T, F>(&self, name: &'static str, queue_max: usize, handle: F) -> std::io::Result<Worker<T>>
    where
        T: Send + 'static,
        F: FnMut(Vec<T>) + Send + 'static,
    {
        worker::start(&self.clock, name, queue_max, handle)
    }

    /// Randomness: unpredictable in the real world, from the seed in the simulated one.
    #[must_use]
    pub fn random(&self) -> &Random {
        &self.random
    }

    /// A version 4 UUID.
    #[must_use]
    pub fn uuid(&self) -> uuid::Uuid {
        self.random.uuid()
    }

    /// The file system.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The registry of this world's metrics.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The network.
    #[must_use]
    pub fn sockets(&self) -> &Sockets {
        &self.sockets
    }
}
