//! Set-up of this process: its limit of open files, and the runtime of commands.

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the limit of open files of this process to its maximum: each stream of a client needs two or three.
pub(crate) fn raise_open_files() -> anyhow::Result<()> {
    let (_, maximum) = getrlimit(Resource::RLIMIT_NOFILE).context("cannot read the open file limit")?;
    setrlimit(Resource::RLIMIT_NOFILE, maximum, maximum).context("cannot raise the open file limit")
}

/// Returns an async runtime for a parent process. It only waits, so one thread is enough.
pub(crate) fn single_threaded_runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")
}
