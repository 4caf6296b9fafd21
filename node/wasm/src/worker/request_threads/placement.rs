//! The choice of a thread for a channel.
//!
//! Requests cost less on one thread, where more of them share each system call. So channels spread only when their thread
//! is nearly full, and return to the main thread when that has room again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use tokio::runtime::Handle;

use super::{RequestThread, RequestThreads};

/// Share of a CPU that a thread uses, from which it gives channels away, and up to which it takes them back.
const BUSY: f64 = 0.85;
const QUIET: f64 = 0.4;

/// The thread of one channel.
pub(in crate::worker) struct ChannelPlacement {
    threads: Arc<RequestThreads>,
    /// Position among the other threads; `None` for the main thread.
    position: Option<usize>,
    runtime: Handle,
    /// The time of the last check, and the CPU times of its thread and of the main thread.
    checked: (Instant, [Duration; 2]),
}

/// The state of a server's threads, as one channel sees it.
#[derive(Debug)]
struct Load<'a> {
    position: Option<usize>,
    /// Shares of a CPU that its own thread and the main thread have used.
    own: f64,
    main: f64,
    /// Numbers of channels on the main thread, and on each of those that may have some.
    main_channels: usize,
    other_channels: &'a [usize],
}

impl Load<'_> {
    /// Returns the position of the thread on which the channel should be.
    fn best_position(&self) -> Option<usize> {
        if self.position.is_some() && self.own + self.main < QUIET {
            return None;
        }
        let others = self.other_channels.iter().enumerate().map(|(position, count)| (*count, Some(position)));
        let mut all = others.chain([(self.main_channels, None)]);
        let own = all.clone().find(|(_, position)| *position == self.position).map_or(0, |(count, _)| count);
        let emptiest = all.by_ref().min().filter(|(count, _)| self.own >= BUSY && count + 1 < own);
        emptiest.map_or(self.position, |(_, position)| position)
    }
}

impl ChannelPlacement {
    /// Places a new channel on the main thread, which must be the current one.
    pub(in crate::worker) fn new(threads: &Arc<RequestThreads>) -> Self {
        threads.main.channels.fetch_add(1, Ordering::Relaxed);
        let runtime = threads.main.runtime.clone();
        let checked = (Instant::now(), [cpu_time(); 2]);
        Self { threads: Arc::clone(threads), position: None, runtime, checked }
    }

    pub(in crate::worker) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Chooses a thread by the load since the last call, and returns whether it is another one. It must run on the main thread.
    pub(in crate::worker) async fn rebalance(&mut self) -> bool {
        let (then, before) = self.check().await;
        let (now, after) = self.checked;
        let [own, main] = [0, 1].map(|nth| after[nth].saturating_sub(before[nth]).div_duration_f64(now - then));
        let has_moved = self.move_to_best(own, main);
        if has_moved {
            self.check().await;
        }
        has_moved
    }

    fn move_to_best(&mut self, own: f64, main: f64) -> bool {
        let mut others = self.threads.others.lock();
        // The main thread takes one of the CPUs. Without memory for a turn on each, threads would wait for each other.
        let usable = (1..others.limit).take_while(|count| self.threads.budget.has_room_for(count + 1)).count();
        let counts = others.threads().map(|thread| thread.channels.load(Ordering::Relaxed)).chain(std::iter::repeat(0));
        let other_channels: Vec<usize> = counts.take(usable).collect();
        let main_channels = self.threads.main.channels.load(Ordering::Relaxed);
        let load = Load { position: self.position, own, main, main_channels, other_channels: &other_channels };

        let position = load.best_position();
        if position == Some(others.started.len()) {
            others.start(&self.threads.main.scheduler);
        }
        drop(others);
        let Some(thread) = self.thread(position).filter(|_| position != self.position) else { return false };
        self.leave();
        thread.channels.fetch_add(1, Ordering::Relaxed);
        (self.position, self.runtime) = (position, thread.runtime.clone());
        true
    }

    /// Reads the CPU times, and returns the previous reading.
    async fn check(&mut self) -> (Instant, [Duration; 2]) {
        let own = match self.position {
            Some(_) => self.runtime.spawn(async { cpu_time() }).await.unwrap_or_default(),
            None => cpu_time(),
        };
        let times = [own, cpu_time()];
        std::mem::replace(&mut self.checked, (Instant::now(), times))
    }

    fn thread(&self, position: Option<usize>) -> Option<Arc<RequestThread>> {
        let Some(position) = position else { return Some(Arc::clone(&self.threads.main)) };
        self.threads.others.lock().threads().nth(position).cloned()
    }

    fn leave(&self) {
        self.thread(self.position).map(|thread| thread.channels.fetch_sub(1, Ordering::Relaxed));
    }
}

impl Drop for ChannelPlacement {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Returns the CPU time of this thread. One that only waits for a CPU would gain nothing from another thread.
fn cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or_default(Duration::from)
}

#[test]
fn channels_leave_only_a_busy_thread_that_has_others_and_return_when_it_is_quiet() {
    let best = |position, own, main, main_channels, other_channels| {
        Load { position, own, main, main_channels, other_channels }.best_position()
    };
    assert_eq!(best(None, 0.95, 0.95, 2, &[0, 0]), Some(0));
    assert_eq!(best(None, 0.95, 0.95, 3, &[1, 0]), Some(1));
    assert_eq!(best(None, 0.7, 0.7, 8, &[0]), None);
    assert_eq!(best(None, 0.95, 0.95, 1, &[0]), None);
    assert_eq!(best(None, 0.95, 0.95, 2, &[1]), None);
    assert_eq!(best(None, 0.95, 0.95, 8, &[]), None);

    assert_eq!(best(Some(0), 0.4, 0.4, 1, &[1]), Some(0));
    assert_eq!(best(Some(0), 0.1, 0.1, 1, &[1]), None);
    assert_eq!(best(Some(0), 0.95, 0.0, 0, &[2]), None);
}
