//! Setup that all worker processes share.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::SigSet;
use tokio::runtime::{Builder, Runtime};
use wasm_host::output::{Output, Sink};
use wasm_types::WorkerExit;
use wasmtime::Engine;

use super::ticker::EpochTicker;

/// Events processed in one check. With tokio's default the list of events is the largest part of an idle worker's
/// memory; smaller lists only mean more checks when many events arrive.
const EVENTS_MAX: usize = 64;

/// Worker process: its runtime, its epoch ticker, and its writer thread.
pub(crate) struct WorkerProcess {
    pub(crate) runtime: Runtime,
    pub(crate) ticker: EpochTicker,
    pub(crate) output: Output,
}

impl WorkerProcess {
    /// Sets up the calling process for guests of these engines, and limits its file descriptors.
    pub(crate) fn start(engines: &[&Engine], sink: Sink, descriptors: u64) -> Result<Self, WorkerExit> {
        // The parent may have blocked signals to read them from a descriptor.
        let result = SigSet::all().thread_unblock();
        result.map_err(|errno| WorkerExit::not_started("unblock signals", errno))?;
        limit_descriptors(descriptors)
            .map_err(|errno| WorkerExit::not_started("limit the worker's descriptors", errno))?;
        let runtime = new_runtime().map_err(|error| WorkerExit::not_started("start the worker's runtime", error))?;
        let output = Output::start(sink).map_err(|error| WorkerExit::not_started("start the output thread", error))?;
        let ticker =
            EpochTicker::start(engines).map_err(|error| WorkerExit::not_started("start the epoch ticker", error))?;
        Ok(Self { runtime, ticker, output })
    }

    /// Shuts the process down, and returns when all output has been written.
    pub(crate) fn shut_down(self) {
        let Self { runtime, ticker, output } = self;
        // Blocking calls of a stopped guest (a pipe read, a name lookup) are not waited for.
        runtime.shutdown_background();
        drop(ticker);
        output.finish();
    }
}

/// Creates the runtime of one thread.
pub(super) fn new_runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().max_io_events_per_tick(EVENTS_MAX).enable_all().build()
}

/// Lowers the limit of file descriptors, which is inherited from the agent.
fn limit_descriptors(limit: u64) -> nix::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let limit = hard.min(limit);
    setrlimit(Resource::RLIMIT_NOFILE, limit, limit)
}

/// Turns transparent huge pages off for a process with many short-lived instances. Each would otherwise clear 2 MiB for
/// the first byte that it touches, and be charged for one page.
pub(super) fn disable_huge_pages() {
    if let Err(errno) = nix::sys::prctl::set_thp_disable(true) {
        tracing::warn!(%errno, "cannot disable transparent huge pages; instances may use more memory");
    }
}
