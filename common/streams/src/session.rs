//! Sessions: our ends of a process's streams.

use std::fmt;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// Writer for standard input. Shutting it down ends the input.
pub type Input = Pin<Box<dyn AsyncWrite + Send>>;
/// Reader of an output. It ends once the last process that could write has closed it.
pub type Output = Pin<Box<dyn AsyncRead + Send>>;
/// Resolves to the exit code of a command, or to 0 when an attached container ends: that exit code is in the pod's
/// status. An error says why the session failed.
pub type ExitFuture = Pin<Box<dyn Future<Output = io::Result<i32>> + Send>>;

/// A connection to a port of a pod. Each direction ends on its own.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Streams that a client requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamOptions {
    /// Whether to write to standard input.
    pub stdin: bool,
    /// Whether to read standard output.
    pub stdout: bool,
    /// Whether to read standard error. With a terminal it is part of standard output.
    pub stderr: bool,
    /// Whether to allocate a terminal.
    pub tty: bool,
}

/// Size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    /// Columns.
    pub columns: u16,
    /// Lines.
    pub rows: u16,
}

/// A session. Dropping it kills a command that was run for it; an attached container goes on.
pub struct Session {
    /// Standard input, if requested and open.
    pub stdin: Option<Input>,
    /// Standard output, if requested.
    pub stdout: Option<Output>,
    /// Standard error, if requested and there is no terminal.
    pub stderr: Option<Output>,
    /// Receives the terminal's size; only the latest matters.
    pub terminal_size: Option<watch::Sender<Option<TerminalSize>>>,
    /// Exit of the process. Poll it together with all outputs until these end.
    pub exit_code: ExitFuture,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
