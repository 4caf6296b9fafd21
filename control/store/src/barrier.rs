//! The barrier for linearizable reads. Reads that arrive during one round share the next one.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::{ProposeError, RETRY_AFTER};
use crate::replica::{LeaderError, Replica};

/// Maximum number of waiting reads: more than the connections a server accepts.
const READS_MAX: usize = 65_536;

/// Groups concurrent reads, so that one request to the leader serves all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadBarrier {
    state: Arc<Mutex<BarrierState>>,
}

#[derive(Debug, Default)]
struct BarrierState {
    running: bool,
    waiting: Vec<oneshot::Sender<Result<(), LeaderError>>>,
}

impl ReadBarrier {
    /// Waits until this member has applied everything that was acknowledged before the call.
    pub(crate) async fn wait(&self, replica: &Arc<Replica>) -> Result<(), ProposeError> {
        let (passed, wait) = oneshot::channel();
        let is_first = {
            let mut state = self.state.lock();
            if state.waiting.len() >= READS_MAX {
                return Err(ProposeError::Unavailable { retry_after: RETRY_AFTER });
            }
            state.waiting.push(passed);
            !std::mem::replace(&mut state.running, true)
        };
        if is_first {
            let barrier = self.clone();
            let seam = replica.seam.clone();
            let replica = Arc::clone(replica);
            drop(seam.spawn("read barrier", async move { barrier.run_rounds(&replica).await }));
        }
        match wait.await {
            Ok(passed) => passed.map_err(ProposeError::from),
            Err(_) => Err(ProposeError::Stopped { why: "it was closed".to_owned() }),
        }
    }

    /// Runs rounds while reads are waiting. A round serves the reads that arrived before it started.
    async fn run_rounds(&self, replica: &Replica) {
        loop {
            let readers = {
                let mut state = self.state.lock();
                state.running = !state.waiting.is_empty();
                std::mem::take(&mut state.waiting)
            };
            if readers.is_empty() {
                return;
            }
            let result = replica.read().await;
            for reader in readers {
                if reader.send(result.clone()).is_err() {
                    tracing::debug!("read barrier passed; the reader is gone");
                }
            }
        }
    }
}
