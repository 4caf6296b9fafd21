//! The exit status of a worker.

use serde::{Deserialize, Serialize};

use crate::AccessRecord;

/// Longest error or trap message: Kubernetes shows at most 4 KiB of a termination message.
const MAX_MESSAGE: usize = 4096;

/// Exit code of a container that failed to start, as with other runtimes.
const CODE_START_ERROR: i32 = 128;

/// Exit code after a trap, as of a native process that aborts (128 + SIGABRT).
pub const CODE_TRAP: i32 = 134;

/// Exit code after SIGTERM (128 + 15).
const CODE_TERMINATED: i32 = 143;

/// Exit code after SIGKILL (128 + 9).
const CODE_KILLED: i32 = 137;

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
    /// The guest failed after its memory limit had denied it memory.
    OutOfMemory,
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
            Self::OutOfMemory => "OOMKilled",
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
    pub fn exited(code: i32) -> Self {
        let reason = if code == 0 { ExitReason::Completed } else { ExitReason::Error };
        Self::new(code, reason, String::new())
    }

    /// The guest trapped.
    pub fn trapped(message: String) -> Self {
        Self::new(CODE_TRAP, ExitReason::WasmTrap, message)
    }

    /// The guest was not started; `what` was attempted.
    pub fn not_started(what: &str, error: impl std::fmt::Display) -> Self {
        let message = shortened(format!("cannot {what}: {error:#}"));
        Self::new(CODE_START_ERROR, ExitReason::StartError, message)
    }

    /// SIGTERM stopped the guest.
    pub fn terminated() -> Self {
        let message = "stopped by SIGTERM".to_owned();
        Self::new(CODE_TERMINATED, ExitReason::Terminated, message)
    }

    /// The guest was killed, and its process goes on.
    pub fn killed() -> Self {
        Self::new(CODE_KILLED, ExitReason::Terminated, String::new())
    }
}

/// Cuts a message at a character's boundary, to at most [`MAX_MESSAGE`] bytes.
pub fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    message
}
