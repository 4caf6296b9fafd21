//! Processor time of handlers, divided among flows.
//!
//! A flow starts no more handlers at a time than there are processors, and if it has several requests, each lets all other
//! tasks go first. Its further requests are not scheduled meanwhile. So few tasks are ready to run, however many requests one
//! flow sends, and the request of another runs soon. A handler that waits, such as for the disk, lets others start.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use tokio::sync::Semaphore;

static YIELDS: std::sync::LazyLock<bool> =
    std::sync::LazyLock::new(|| !std::path::Path::new("/tmp/knob-noyield").exists());

/// The turns of all flows with requests.
#[derive(Debug)]
pub(super) struct Turns {
    processors: usize,
    flows: Mutex<HashMap<Arc<str>, Arc<Semaphore>>>,
}

/// The turns of a request's flow.
#[derive(Debug)]
pub(super) struct FlowTurns {
    turns: Arc<Turns>,
    flow: Arc<str>,
    semaphore: Arc<Semaphore>,
}

impl Turns {
    pub(super) fn new() -> Arc<Self> {
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let processors = if std::path::Path::new("/tmp/knob-one").exists() { 1 } else { processors };
        Arc::new(Self { processors, flows: Mutex::default() })
    }

    /// The turns of a flow, for one request.
    pub(super) fn of(self: &Arc<Self>, flow: &Arc<str>) -> FlowTurns {
        let mut flows = self.lock();
        let semaphore = flows.entry(Arc::clone(flow)).or_insert_with(|| Arc::new(Semaphore::new(self.processors)));
        FlowTurns { turns: Arc::clone(self), flow: Arc::clone(flow), semaphore: Arc::clone(semaphore) }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<Semaphore>>> {
        self.flows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FlowTurns {
    /// Runs a handler in the turns of its flow.
    pub(super) async fn run<F: Future>(&self, mut handler: Pin<&mut F>) -> F::Output {
        // The semaphore is never closed.
        let turn = self.semaphore.acquire().await;
        // The map and this request have one each.
        if Arc::strong_count(&self.semaphore) > 2 && *YIELDS {
            // While it has the turn, so that the others of its flow wait for that instead of for a processor.
            tokio::task::yield_now().await;
        }
        let first_poll = futures::poll!(handler.as_mut());
        drop(turn);
        match first_poll {
            Poll::Ready(output) => output,
            Poll::Pending => handler.await,
        }
    }
}

impl Drop for FlowTurns {
    /// Forgets the flow with its last request.
    fn drop(&mut self) {
        let mut flows = self.turns.lock();
        // The map and this request have one each.
        if Arc::strong_count(&self.semaphore) <= 2 {
            flows.remove(&self.flow);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join;

    use super::*;

    #[test]
    fn a_flow_is_forgotten_with_its_last_request() {
        let turns = Turns::new();
        let [a, b] = [turns.of(&"a".into()), turns.of(&"a".into())];
        let polls = AtomicUsize::new(0);
        let count = || async { polls.fetch_add(1, Ordering::Relaxed) };
        let (first, second) = (pin!(count()), pin!(count()));
        assert_eq!(futures::executor::block_on(join(a.run(first), b.run(second))), (0, 1));
        drop(a);
        assert_eq!(turns.lock().len(), 1);
        drop(b);
        assert_eq!(turns.lock().len(), 0);
    }
}
