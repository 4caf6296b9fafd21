//! The process that runs one Wasm container.
//!
//! [`run`] is called in a forked process, already in its pod's namespaces and without privileges, while it still has
//! one thread. It uses three: the runtime's (the caller's own), the epoch ticker, and the writer of standard output and
//! error. An HTTP server starts more for slow requests.

mod buffered_server;
mod call;
mod call_channel;
mod cancellation;
mod code;
mod command;
mod concurrency;
mod connection_limit;
mod early_run;
mod files;
mod filter;
mod guest;
mod host_header;
mod instance_pool;
mod lame_duck;
pub mod link;
mod listen;
mod normalize;
mod preloaded_engines;
mod probe;
mod process;
mod ready_body;
mod request;
mod request_queue;
mod request_threads;
mod request_timeout;
mod response_body;
mod serve;
pub mod shared;
mod spin_app;
mod store_server;
mod subscriptions;
mod tasks;
mod throttle;
mod ticker;
mod upload;
mod connection;
mod channel;
mod websocket;
mod worlds;

use std::fs::File;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use wasm_host::output::Sink;
use wasm_types::{EntryPoint, WorkerExit, WorkerSpec, shortened};
use wasmtime::component::ResourceTableError;

pub use concurrency::prepare_mappings;
pub use listen::bind_listeners;
pub use preloaded_engines::PreloadedEngines;
pub(crate) use process::WorkerProcess;
pub use spin_app::SpinProgram;
pub(crate) use ticker::GuestScheduler;

use crate::sys;
use call::ExportCalls;
use call_channel::CallChannel;
use code::CompiledCode;
use guest::{GuestContext, StopSource};
use link::Link;
use tasks::GuestTasks;

/// File descriptors of a worker: the resources of its one component, its connections, and its own. For a module's files
/// it is the only limit.
const MAX_DESCRIPTORS: u64 = 16_384;

/// Further file descriptors for each request of a configured concurrency: its connection, and that of a waiting one.
const DESCRIPTORS_PER_REQUEST: u64 = 2;

/// The compiled code that a worker runs, from [`crate::Cache`].
#[derive(Debug)]
pub enum Program {
    /// One component or module.
    Single(File),
    /// The components of a Spin application.
    Spin(Box<SpinProgram>),
}

impl From<File> for Program {
    fn from(code: File) -> Self {
        Self::Single(code)
    }
}

/// Runs the container to its end. `on_ready` is called once, when the guest is linked and, if it serves HTTP,
/// listening.
///
/// `code` comes from [`crate::Cache`]. Standard output and error are the process's descriptors 1 and 2, to which all
/// output has been written when this returns. `link` carries calls of exports. The caller exits with
/// [`WorkerExit::code`].
pub fn run(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    code: Program,
    link: Option<Arc<Link>>,
    on_ready: Box<dyn FnOnce() + '_>,
) -> WorkerExit {
    if spec.entry != EntryPoint::Command || matches!(code, Program::Spin(_)) {
        process::disable_huge_pages();
    }
    let for_requests = spec.concurrency.map_or(0, |requests| u64::from(requests.get()) * DESCRIPTORS_PER_REQUEST);
    let process = match WorkerProcess::start(&preloaded.linkers.engines(), Sink::Own, MAX_DESCRIPTORS + for_requests) {
        Ok(process) => process,
        Err(exit) => return exit,
    };
    let channel = {
        let _inside = process.runtime.enter();
        link.map(sys::register_link).transpose()
    };
    let channel = match channel {
        Ok(channel) => channel.map(CallChannel::Own),
        Err(error) => return WorkerExit::not_started("wait for calls", error),
    };
    let on_ready = || {
        on_ready();
        // A task runs near the top of the stack, so it also releases the deep frames of the caller.
        process.runtime.spawn(async { sys::release_unused_memory() });
    };
    let tasks = GuestTasks::default();
    let export_calls = ExportCalls { channel, scheduler: process.ticker.scheduler(), tasks: tasks.clone() };
    let context =
        GuestContext { output: process.output.clone(), export_calls, tasks, stop: StopSource::Signal, shared: None };
    let exit = process.runtime.block_on(run_program(preloaded, spec, code, context, on_ready));
    process.shut_down();
    exit
}

/// Returns the future that runs a program. It takes tens of kilobytes of stack to create, which would stay allocated in an
/// inlining caller for the life of the worker.
#[inline(never)]
fn run_program<'a>(
    preloaded: &'a PreloadedEngines,
    spec: WorkerSpec,
    program: Program,
    context: GuestContext,
    on_ready: impl FnOnce() + 'a,
) -> LocalBoxFuture<'a, WorkerExit> {
    match program {
        Program::Single(file) => {
            let code = CompiledCode { file, program: Arc::default() };
            Box::pin(guest::run(preloaded, spec, code, context, on_ready))
        }
        Program::Spin(program) => Box::pin(spin_app::serve(preloaded, spec, *program, context, on_ready)),
    }
}

/// The message of wasmtime when an instance has its maximum number of stacks. That error has no type of its own.
const STACK_LIMIT: &str = "store limit of fibers has been reached";

/// Explains an error that says only vaguely which limit the guest has reached.
fn explain_limit(error: &wasmtime::Error) -> Option<String> {
    match error.downcast_ref::<ResourceTableError>() {
        Some(ResourceTableError::Full) => Some(format!(
            "the guest holds {} files, streams, sockets, pollables and requests, which is the limit: drop unused ones",
            wasm_host::MAX_RESOURCES
        )),
        None if error.root_cause().to_string() == STACK_LIMIT => Some(
            "the guest has too many threads and blocked calls: start fewer, or raise a dense pod's memory limit".into(),
        ),
        Some(_) | None => None,
    }
}

/// Formats a trap with the cause first, in case the message is cut.
pub(crate) fn trap_message(error: &wasmtime::Error) -> String {
    let explanation = explain_limit(error);
    let cause = explanation.clone().unwrap_or_else(|| error.root_cause().to_string());
    shortened(match error.downcast_ref::<wasmtime::WasmBacktrace>() {
        Some(backtrace) => format!("{cause}\n{backtrace}"),
        None => explanation.unwrap_or_else(|| format!("{error:?}")),
    })
}
