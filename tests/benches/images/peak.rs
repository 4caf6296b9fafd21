//! Peak of a measured value, such as memory, during an operation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Pause between two readings.
const INTERVAL: Duration = Duration::from_millis(20);

/// A running measurement.
#[derive(Debug)]
pub(crate) struct Peak {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<u64>>,
}

impl Peak {
    /// Starts to call `read` at short intervals.
    pub(crate) fn measure(read: impl Fn() -> anyhow::Result<u64> + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut peak = 0;
            while !stopped.load(Ordering::Relaxed) {
                peak = peak.max(read()?);
                thread::sleep(INTERVAL);
            }
            Ok(peak)
        });
        Self { stop, thread }
    }

    /// Stops the measurement and returns the highest value.
    pub(crate) fn end(self) -> anyhow::Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow::anyhow!("the thread that measures the peak panicked"))?
    }
}
