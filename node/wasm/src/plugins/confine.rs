//! Confinement of the process that runs plugins.

use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};

use crate::isolation::isolate;

/// Removes access to everything but the open descriptors. Must run while the process has one thread.
pub(super) fn confine() -> nix::Result<()> {
    prctl::set_no_new_privs()?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    isolate(None)
}
