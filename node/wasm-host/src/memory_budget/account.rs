//! Runs an instance in the turns that the ledger allows, and charges it for its page faults.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tokio::time::{Sleep, sleep};

pub use super::ledger::MemoryError;
use super::ledger::{AccountId, Growth, Ledger};
use super::usage::{faulted_bytes, recently_faulted_bytes};
use super::{MemoryBudget, Priority};

/// Time after which a waiting instance checks again. Not all memory that becomes free is announced.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The memory of one instance of a server. Drop it after the instance's store, because that wakes waiting instances.
#[derive(Debug)]
pub struct MemoryAccount {
    budget: Arc<MemoryBudget>,
    id: AccountId,
}

impl MemoryAccount {
    /// Opens an account for an instance that does not exist yet.
    pub fn open(budget: &Arc<MemoryBudget>, priority: Priority) -> Arc<Self> {
        let id = if budget.is_metered { budget.ledger.lock().open(priority) } else { AccountId::default() };
        Arc::new(Self { budget: Arc::clone(budget), id })
    }

    /// Whether the instance is charged for its page faults.
    pub(crate) fn is_metered(&self) -> bool {
        self.budget.is_metered
    }

    /// Sets the priority for the next request of a reused instance.
    pub fn set_priority(&self, priority: Priority) {
        self.budget.ledger.lock().set_priority(self.id, priority);
    }

    /// Records that the instance has begun its response, so that others are evicted first.
    pub fn mark_responded(&self) {
        self.budget.ledger.lock().mark_responded(self.id);
    }

    pub(super) fn rewind(&self, size: usize, resident: usize) {
        self.budget.ledger.lock().rewind(self.id, size, resident);
    }

    /// Whether the instance waits for memory.
    pub fn is_waiting(&self) -> bool {
        self.budget.ledger.lock().is_waiting(self.id)
    }

    /// Runs work that creates or calls the instance, pausing it while memory is short.
    ///
    /// # Errors
    /// The work was abandoned, and the instance must be dropped.
    pub async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> Result<F::Output, MemoryError> {
        if !self.is_metered() {
            return Ok(work.await);
        }

        let mut recheck = None;
        poll_fn(|context| {
            let now = Instant::now();
            ready!(self.poll_turn(context, &mut recheck, now))?;
            let before = recently_faulted_bytes(now);
            let poll = work.as_mut().poll(context);

            self.end_turn(faulted_bytes().wrapping_sub(before), poll.is_ready())?;
            poll.map(Ok)
        })
        .await
    }

    /// Waits until a turn has begun.
    fn poll_turn(
        &self,
        context: &mut Context<'_>,
        recheck: &mut Option<Pin<Box<Sleep>>>,
        now: Instant,
    ) -> Poll<Result<(), MemoryError>> {
        let budget = &*self.budget;
        let mut ledger = budget.ledger.lock();
        if ledger.is_measurement_due(now) {
            budget.measure(&mut ledger);
        }

        let (mut is_measured, mut can_reclaim) = (false, true);
        while !ledger.try_turn(self.id, now) {
            let lacks_memory = !ledger.is_queued(self.id);
            if lacks_memory && !is_measured {
                budget.measure(&mut ledger);
                is_measured = true;
            } else if lacks_memory && can_reclaim {
                can_reclaim = MutexGuard::unlocked(&mut ledger, || budget.reclaim());
                is_measured = !can_reclaim;
            } else if ledger.wait(self.id, context.waker(), now)? {
                break;
            } else {
                drop(ledger);
                let timer = recheck.get_or_insert_with(|| Box::pin(sleep(RECHECK_INTERVAL)));
                while timer.as_mut().poll(context).is_ready() {
                    timer.set(sleep(RECHECK_INTERVAL));
                }
                return Poll::Pending;
            }
        }
        *recheck = None;
        Poll::Ready(Ok(()))
    }

    fn end_turn(&self, faulted: usize, is_finished: bool) -> Result<(), MemoryError> {
        let mut ledger = self.budget.ledger.lock();
        let result = ledger.end_turn(self.id, faulted);
        if is_finished {
            ledger.finish(self.id, Instant::now());
        }
        self.wake_next(&mut ledger);
        result
    }

    fn wake_next(&self, ledger: &mut Ledger) {
        if ledger.has_waiting() {
            self.budget.measure(ledger);
            ledger.wake_next(Instant::now());
        }
    }

    /// Waits until the instance may grow; returns `false` if it never can. It is called during a turn.
    pub(super) async fn grow(&self, growth: Growth) -> bool {
        if let Some(is_granted) = self.budget.ledger.lock().grow(self.id, growth, Instant::now()) {
            return is_granted;
        }

        poll_fn(|context| {
            let answer = self.budget.ledger.lock().take_answer(self.id);
            if answer.is_none() {
                // Ends the turn. `run` does the waiting.
                context.waker().wake_by_ref();
            }
            answer.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        let mut ledger = self.budget.ledger.lock();
        ledger.close(self.id);
        self.wake_next(&mut ledger);
    }
}
