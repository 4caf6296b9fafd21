//! The process that runs one Wasm container.
//!
//! [`run`] is called in a forked process, already in its pod's namespaces and without privileges, while it still has
//! one thread. It uses three: the runtime's (the caller's own), the epoch ticker, and the writer of standard output and
//! error. An HTTP server starts more for slow requests.

mod call;
mod call_channel;
mod cancellation;
mod code;
mod command;
mod connection_limit;
mod environment;
mod files;
mod guest;
mod host_header;
mod instance_pool;
pub mod link;
mod listen;
mod memory_budget;
pub mod metrics;
mod outgoing;
mod output;
mod preloaded_engines;
mod process;
mod request;
mod request_threads;
mod request_timeout;
mod resident_pool;
mod response_body;
mod serve;
mod service_sockets;
pub mod shared;
mod socket_permissions;
mod spin_app;
mod state;
mod store_server;
mod subscriptions;
mod tasks;
mod ticker;
mod tracing;
mod worlds;

use std::fs::File;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use wasmtime::component::ResourceTableError;

pub use instance_pool::{Reuse, ReuseError};
pub use listen::bind_listeners;
pub use outgoing::{AllowedHosts, HostPatternError, ServiceEndpoints, ServiceNames};
pub(crate) use outgoing::{RemoteNetwork, prepare_tls};
pub(crate) use output::{Output, Sink, Stream};
pub use preloaded_engines::PreloadedEngines;
pub(crate) use preloaded_engines::component_linker;
pub(crate) use process::WorkerProcess;
pub use resident_pool::open_page_map;
pub(crate) use spin_app::ComponentGrants;
pub use spin_app::SpinProgram;
pub(crate) use state::{ComponentState, StoreFactory};
pub(crate) use ticker::GuestScheduler;

use crate::access_record::AccessRecord;
use crate::grants::{BackendSettings, Grants};
use crate::inspect::{BinaryFormat, EntryPoint};
use crate::sys;
use call::ExportCalls;
use call_channel::CallChannel;
use code::CompiledCode;
use guest::{GuestContext, StopSource};
use link::Link;
use tasks::GuestTasks;

/// Longest error or trap message: Kubernetes shows at most 4 KiB of a termination message.
const MAX_MESSAGE: usize = 4096;

/// File descriptors of a worker: the resources of its one component, its connections, and its own. For a module's files
/// it is the only limit.
const MAX_DESCRIPTORS: u64 = 16_384;

/// Exit code of a container that failed to start, as with other runtimes.
const CODE_START_ERROR: i32 = 128;

/// Exit code after a trap, as of a native process that aborts (128 + SIGABRT).
const CODE_TRAP: i32 = 134;

/// Exit code after SIGTERM (128 + 15).
const CODE_TERMINATED: i32 = 143;

/// Exit code after SIGKILL (128 + 9).
const CODE_KILLED: i32 = 137;

/// Program, and everything that it is granted. All else is denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSpec {
    /// Binary format, from [`crate::inspect`].
    pub form: BinaryFormat,
    /// Entry point, from [`crate::inspect`].
    pub entry: EntryPoint,
    /// Arguments; the first is the program's name.
    pub args: Vec<String>,
    /// Environment, in order.
    pub env: Vec<(String, String)>,
    /// Directories of the guest.
    pub preopens: Vec<Preopen>,
    /// Limit of linear memory for all instances of this worker together, in bytes.
    pub memory_limit: Option<u64>,
    /// CPU limit of the container in thousandths of a core, which bounds the threads for requests.
    #[serde(default)]
    pub cpu_limit_milli: Option<u64>,
    /// Port on which an HTTP component is served.
    pub port: Option<u16>,
    /// Addresses of the pod, which determine the IP families to listen on. Both if empty.
    pub addresses: Vec<IpAddr>,
    /// The guest's grants.
    #[serde(flatten)]
    pub grants: Grants,
    /// The backends of its state and messages.
    #[serde(default)]
    pub backends: BackendSettings,
    /// Longest time for one HTTP request. Without it, only [`WorkerSpec::DEFAULT_REQUEST_TIMEOUT`] applies.
    pub request_timeout: Option<Duration>,
    /// Number of HTTP requests that one instance handles.
    #[serde(default)]
    pub reuse: Reuse,
    /// Limit of concurrent HTTP requests; at most, and by default, the size of the pool.
    #[serde(default)]
    pub concurrency: Option<NonZeroU32>,
    /// Names of Services for outgoing HTTP, if their addresses do not work.
    #[serde(default)]
    pub services: Option<ServiceNames>,
}

impl WorkerSpec {
    /// Longest time without progress of an HTTP request, as in many reverse proxies.
    pub const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

    /// A program with its name as the only argument, and without any grant.
    #[must_use]
    pub fn without_grants(form: BinaryFormat, entry: EntryPoint, name: &str) -> Self {
        Self {
            form,
            entry,
            args: vec![name.to_owned()],
            env: Vec::new(),
            preopens: Vec::new(),
            memory_limit: None,
            cpu_limit_milli: None,
            port: None,
            addresses: Vec::new(),
            grants: Grants::default(),
            backends: BackendSettings::default(),
            request_timeout: None,
            reuse: Reuse::default(),
            concurrency: None,
            services: None,
        }
    }
}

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

/// Directory of the worker's mount namespace that the guest can open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preopen {
    /// Path in the worker.
    pub host: PathBuf,
    /// Path in the guest.
    pub guest: String,
    /// Whether writing is denied.
    pub read_only: bool,
}

/// Exit status of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerExit {
    /// Exit code for the process and the container's status.
    pub code: i32,
    /// Reason.
    pub reason: ExitReason,
    /// Error, or trap with its backtrace; at most 4 KiB.
    pub message: String,
    /// Hosts, stores and secrets that the container used or was denied.
    #[serde(default, skip_serializing_if = "AccessRecord::is_empty")]
    pub accesses: AccessRecord,
}

/// Reason for a worker's exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitReason {
    /// Exit code 0.
    Completed,
    /// The guest chose another exit code.
    Error,
    /// The guest trapped.
    WasmTrap,
    /// The guest was not started.
    StartError,
    /// It was stopped by SIGTERM.
    Terminated,
}

impl ExitReason {
    /// Returns the value of `terminated.reason`. Kubernetes uses `Error` for signals.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Completed => "Completed",
            Self::Error | Self::Terminated => "Error",
            Self::WasmTrap => "WasmTrap",
            Self::StartError => "StartError",
        }
    }
}

impl WorkerExit {
    /// Returns an exit without a record of accesses.
    #[must_use]
    pub fn new(code: i32, reason: ExitReason, message: String) -> Self {
        Self { code, reason, message, accesses: AccessRecord::default() }
    }

    /// The guest exited with `code`.
    fn exited(code: i32) -> Self {
        let reason = if code == 0 { ExitReason::Completed } else { ExitReason::Error };
        Self::new(code, reason, String::new())
    }

    /// The guest trapped.
    fn trapped(error: &wasmtime::Error) -> Self {
        Self::new(CODE_TRAP, ExitReason::WasmTrap, trap_message(error))
    }

    /// The guest was not started; `what` was attempted.
    pub(crate) fn not_started(what: &str, error: impl std::fmt::Display) -> Self {
        let message = shortened(format!("cannot {what}: {error:#}"));
        Self::new(CODE_START_ERROR, ExitReason::StartError, message)
    }

    /// SIGTERM stopped the guest.
    fn terminated() -> Self {
        let message = "stopped by SIGTERM".to_owned();
        Self::new(CODE_TERMINATED, ExitReason::Terminated, message)
    }

    /// The guest was killed, and its process goes on.
    fn killed() -> Self {
        Self::new(CODE_KILLED, ExitReason::Terminated, String::new())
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
    code: impl Into<Program>,
    link: Option<Arc<Link>>,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let process = match WorkerProcess::start(&preloaded.unpooled.engines(), Sink::Own, MAX_DESCRIPTORS) {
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
    let exit = process.runtime.block_on(run_program(preloaded, spec, code.into(), context, on_ready));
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

/// Formats a trap with the cause first, in case the message is cut.
pub(crate) fn trap_message(error: &wasmtime::Error) -> String {
    let cause = match error.downcast_ref::<ResourceTableError>() {
        Some(ResourceTableError::Full) => format!(
            "the guest holds {} files, streams, sockets, pollables and requests, which is the limit: drop unused ones",
            state::MAX_RESOURCES
        ),
        Some(_) | None => error.root_cause().to_string(),
    };
    shortened(match error.downcast_ref::<wasmtime::WasmBacktrace>() {
        Some(backtrace) => format!("{cause}\n{backtrace}"),
        None => format!("{error:?}"),
    })
}

/// Cuts a message at a character's boundary, to at most [`MAX_MESSAGE`] bytes.
fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    message
}
