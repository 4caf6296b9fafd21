//! Compilation in a separate process: the code generator reads hostile input, so it is confined and limited.
//!
//! [`compile`] starts the given executable in the role [`COMPILE_ROLE`] with the artifact as its standard input and the
//! output file as its standard output; [`child_main`] is that role. The child confines itself before it reads a byte.

mod abi;
mod child;
mod features;
mod functions;
mod imports;
mod limits;
mod process_limits;
pub(crate) mod snapshot;

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;

pub use child::child_main;
pub(crate) use functions::FunctionFiles;
pub use limits::CompileLimits;
use process_limits::Limits;

/// First argument of our own executable in the compile role.
pub const COMPILE_ROLE: &str = "wasm-compile";

/// Longest diagnostics of the child that are kept: enough for wasmtime's message.
const MAX_DIAGNOSTICS: usize = 16 * 1024;

/// Argument of the child, after its limits, that selects the baseline compiler.
const BASELINE_ARGUMENT: &str = "--baseline";

/// Argument in the same place that makes the child separate a snapshot instead of compiling.
const SEPARATE_ARGUMENT: &str = "--separate";

/// Interval at which a running compilation checks whether it was cancelled.
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

/// Method of a compilation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Method<'a> {
    /// The optimizing compiler, for all functions.
    Full,
    /// Like [`Method::Full`], until the flag is set.
    Cancellable(&'a AtomicBool),
    /// The optimizing compiler, for the functions that have changed.
    Incremental(FunctionFiles<'a>),
    /// The baseline compiler.
    Baseline,
    /// No compiler: the output is the artifact's [template and memory](snapshot), or empty.
    Separate,
}

impl<'a> Method<'a> {
    fn is_cancelled(self) -> bool {
        matches!(self, Self::Cancellable(cancelled) if cancelled.load(Ordering::Relaxed))
    }

    fn to_args(self) -> Vec<&'a OsStr> {
        match self {
            Self::Full | Self::Cancellable(_) => Vec::new(),
            Self::Incremental(files) => {
                std::iter::once(files.next).chain(files.previous).map(Path::as_os_str).collect()
            }
            Self::Baseline => vec![OsStr::new(BASELINE_ARGUMENT)],
            Self::Separate => vec![OsStr::new(SEPARATE_ARGUMENT)],
        }
    }
}

/// Reason why an artifact was not compiled.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// A file or process operation failed.
    #[error("cannot {attempt} {}", path.display())]
    System {
        /// Operation.
        attempt: &'static str,
        /// Path.
        path: PathBuf,
        /// Cause.
        #[source]
        cause: std::io::Error,
    },
    /// The artifact is too large, and was not compiled.
    #[error(
        "the artifact has {size} bytes, the limit is {limit}: make it smaller, for example with `wasm-opt -Os`, or raise \
         wasmCompiler.maxArtifactSize (for `wasm run`, BIREME_WASM_MAX_ARTIFACT_SIZE)"
    )]
    TooLarge {
        /// Its size.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// The compiler refused the artifact.
    #[error("the artifact is not valid: {0}")]
    Invalid(String),
    /// The artifact is valid, but needs these features.
    #[error("the artifact uses WebAssembly features that are not supported ({0}): build it without them")]
    Features(String),
    /// The CPU time limit was reached.
    #[error(
        "compiling took more than {0:?} of CPU time and was stopped: simplify the largest functions, or raise \
         wasmCompiler.maxCPUSeconds (for `wasm run`, BIREME_WASM_MAX_CPU_SECONDS)"
    )]
    Cpu(Duration),
    /// The time limit was reached.
    #[error(
        "compiling took longer than {0:?} and was stopped: simplify the largest functions, or try again on an idle node"
    )]
    Wall(Duration),
    /// The memory limit was reached.
    #[error(
        "compiling needed more than {0} bytes of memory and was stopped: simplify the largest functions, or raise \
         wasmCompiler.maxMemory (for `wasm run`, BIREME_WASM_MAX_MEMORY)"
    )]
    Memory(u64),
    /// The child was killed before it reached a limit.
    #[error("the compiler was killed, probably because the machine is out of memory: free some memory and try again")]
    Killed,
    /// The code is no longer needed.
    #[error("compiling was cancelled")]
    Cancelled,
    /// The compiled code is too large.
    #[error("the compiled code is larger than {0} bytes: make the artifact smaller")]
    Output(u64),
    /// The child failed in another way.
    #[error("the compiler process failed ({status}): {diagnostics}")]
    Failed {
        /// Exit status.
        status: ExitStatus,
        /// Standard error.
        diagnostics: String,
    },
}

/// Compiles the artifact `input` into `output`, which is overwritten and then ready for [`crate::Cache::insert`].
/// Blocks until the child has exited.
///
/// # Errors
/// [`CompileError`]; `output` is then unusable.
pub fn compile(exe: &Path, input: &Path, output: &Path, limits: CompileLimits) -> Result<(), CompileError> {
    compile_with(exe, input, output, limits, Method::Full)
}

/// Compiles like [`compile`], with any method.
pub(crate) fn compile_with(
    exe: &Path,
    input: &Path,
    output: &Path,
    limits: CompileLimits,
    method: Method<'_>,
) -> Result<(), CompileError> {
    let error_at = |attempt, path: &Path| {
        let path = path.to_owned();
        move |cause| CompileError::System { attempt, path, cause }
    };
    let source = File::open(input).map_err(error_at("open", input))?;
    let size = source.metadata().map_err(error_at("inspect", input))?.len();
    limits.check_size(size)?;
    let wall = limits.wall_time(size);
    let limits = limits.for_child(size);

    let target = File::create(output).map_err(error_at("create", output))?;
    let mut child = Command::new(exe)
        .arg(COMPILE_ROLE)
        .args(limits.to_args())
        .args(method.to_args())
        .env_clear()
        .stdin(source)
        .stdout(target)
        .stderr(Stdio::piped())
        .spawn()
        .map_err(error_at("start the compiler", exe))?;
    let result = wait_with_deadline(&mut child, wall, method);
    // The child never outlives this call.
    let kill_result = child.kill();
    let status = child.wait().map_err(error_at("wait for the compiler", exe))?;
    tracing::trace!(?kill_result, %status, "compiler process exited");
    match result.map_err(error_at("read the output of the compiler", exe))? {
        Some(diagnostics) => check_exit(status, diagnostics, limits),
        None if method.is_cancelled() => Err(CompileError::Cancelled),
        None => Err(CompileError::Wall(wall)),
    }
}

/// Reads the child's standard error until it exits; `None` at the deadline or when it is cancelled. The child alone
/// holds the pipe's other end.
fn wait_with_deadline(child: &mut Child, wall: Duration, method: Method<'_>) -> std::io::Result<Option<String>> {
    let deadline = Instant::now() + wall;
    let mut diagnostics = Vec::new();
    let Some(mut stderr) = child.stderr.take() else { return Ok(Some(String::new())) };
    loop {
        if method.is_cancelled() {
            return Ok(None);
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        let timeout = PollTimeout::try_from(remaining.min(CANCEL_INTERVAL)).unwrap_or(PollTimeout::MAX);
        let mut poll_fds = [PollFd::new(stderr.as_fd(), PollFlags::POLLIN)];
        match poll(&mut poll_fds, timeout) {
            Ok(0) if remaining.is_zero() => return Ok(None),
            Ok(0) | Err(nix::errno::Errno::EINTR) => continue,
            Ok(_) => {}
            Err(errno) => return Err(errno.into()),
        }
        let mut chunk = [0; 4096];
        let count = stderr.read(&mut chunk)?;
        if count == 0 {
            // The pipe closes just before the process exits: waiting here keeps `kill` from changing its status.
            return child.wait().map(|_| Some(String::from_utf8_lossy(&diagnostics).trim().to_owned()));
        }
        let room = MAX_DIAGNOSTICS.saturating_sub(diagnostics.len());
        diagnostics.extend(chunk.iter().take(count.min(room)));
    }
}

/// Converts the child's exit status to a result.
fn check_exit(status: ExitStatus, diagnostics: String, limits: Limits) -> Result<(), CompileError> {
    // Messages of the allocator and the kernel at a memory limit.
    let out_of_memory = ["memory allocation of", "Cannot allocate memory", "out of memory"];
    let out_of_memory = out_of_memory.iter().any(|text| diagnostics.contains(text));
    let signal = status.signal().and_then(|number| Signal::try_from(number).ok());
    match (status.code(), signal) {
        (Some(0), _) => Ok(()),
        (_, Some(Signal::SIGXCPU)) => Err(CompileError::Cpu(Duration::from_secs(limits.cpu))),
        (_, Some(Signal::SIGKILL)) => Err(CompileError::Killed),
        (_, Some(Signal::SIGXFSZ)) => Err(CompileError::Output(limits.output)),
        _ if out_of_memory => Err(CompileError::Memory(limits.memory)),
        (Some(child::MISSING_FEATURES), _) => Err(CompileError::Features(diagnostics)),
        (Some(child::INVALID), _) => Err(CompileError::Invalid(diagnostics)),
        _ => Err(CompileError::Failed { status, diagnostics }),
    }
}
