//! Processor time of handlers, divided among flows.
//!
//! A flow starts no more handlers at a time than there are processors, and one less while other flows are active. If it has
//! several requests, each lets all other tasks go first, and its further ones are not scheduled meanwhile. So few tasks are
//! ready to run, however many requests one flow sends, and the request of another finds a processor. A handler that waits,
//! such as for the disk, lets others start.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

/// Requests of one flow in a row after which it counts as the only active one.
const ALONE_AFTER: usize = 4096;

/// The turns of all flows with requests.
#[derive(Debug)]
pub(super) struct Turns {
    processors: usize,
    flows: Mutex<ActiveFlows>,
}

#[derive(Debug, Default)]
struct ActiveFlows {
    turns: HashMap<Arc<str>, Arc<TurnLimits>>,
    /// The flow of the last request, and the number of its requests in a row.
    latest: (Arc<str>, usize),
}

#[derive(Debug)]
struct TurnLimits {
    alone: Semaphore,
    beside_others: Semaphore,
}

/// The turns of a request's flow.
#[derive(Debug)]
pub(super) struct FlowTurns {
    turns: Arc<Turns>,
    flow: Arc<str>,
    limits: Arc<TurnLimits>,
    is_alone: bool,
}

impl Turns {
    pub(super) fn new() -> Arc<Self> {
        Self::with_processors(std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
    }

    fn with_processors(processors: usize) -> Arc<Self> {
        Arc::new(Self { processors, flows: Mutex::default() })
    }

    /// The turns of a flow, for one request.
    pub(super) fn of(self: &Arc<Self>, flow: &Arc<str>) -> FlowTurns {
        let mut flows = self.lock();
        let in_a_row = match &flows.latest {
            (latest, count) if latest == flow => count.saturating_add(1),
            (_, 0) => ALONE_AFTER,
            _ => 1,
        };
        flows.latest = (Arc::clone(flow), in_a_row);
        let limits = flows.turns.entry(Arc::clone(flow)).or_insert_with(|| {
            let beside_others = Semaphore::new(self.processors.saturating_sub(1).max(1));
            Arc::new(TurnLimits { alone: Semaphore::new(self.processors), beside_others })
        });
        let is_alone = in_a_row >= ALONE_AFTER;
        FlowTurns { turns: Arc::clone(self), flow: Arc::clone(flow), limits: Arc::clone(limits), is_alone }
    }

    fn lock(&self) -> MutexGuard<'_, ActiveFlows> {
        self.flows.lock()
    }
}

impl FlowTurns {
    /// Runs a handler, which starts in a turn of its flow.
    pub(super) async fn run<F: Future>(&self, mut handler: Pin<&mut F>) -> F::Output {
        let limit = if self.is_alone { &self.limits.alone } else { &self.limits.beside_others };
        // The semaphore is never closed.
        let turn = limit.acquire().await;
        if self.has_further_requests() {
            // While it has the turn, so that the others of its flow wait for that instead of for a processor.
            tokio::task::yield_now().await;
        }
        if let Poll::Ready(output) = futures::poll!(handler.as_mut()) {
            return output;
        }
        drop(turn);
        handler.await
    }

    fn has_further_requests(&self) -> bool {
        // The map and this request have one each.
        Arc::strong_count(&self.limits) > 2
    }
}

impl Drop for FlowTurns {
    /// Forgets the flow with its last request.
    fn drop(&mut self) {
        let mut flows = self.turns.lock();
        if !self.has_further_requests() {
            flows.turns.remove(&self.flow);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::future::join_all;

    use super::*;

    #[test]
    fn a_flow_is_forgotten_with_its_last_request() {
        let turns = Turns::new();
        let [a, b] = [turns.of(&"a".into()), turns.of(&"a".into())];
        drop(a);
        assert_eq!(turns.lock().turns.len(), 1);
        drop(b);
        assert_eq!(turns.lock().turns.len(), 0);
    }

    #[test]
    fn a_single_request_passes_those_of_a_flood() {
        let turns = Turns::with_processors(2);
        let requests: Vec<FlowTurns> =
            ["busy"; 20].into_iter().chain(["quiet"]).map(|flow| turns.of(&flow.into())).collect();
        let order = Mutex::new(Vec::new());
        let handle = async |request: &FlowTurns| {
            request.run(pin!(async { order.lock().push(request.flow.to_string()) })).await;
        };
        futures::executor::block_on(join_all(requests.iter().map(handle)));
        let order = order.into_inner();
        assert_eq!((order.len(), order[0].as_str()), (21, "quiet"));
    }
}
