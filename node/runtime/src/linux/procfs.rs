//! A short-lived `/proc`, for the settings of a pod's network namespace.
//!
//! The kernel caches the entries of `/proc/sys/net` of all network namespaces under the same names, and searches them
//! linearly. In the node's `/proc`, each pod would therefore slow down the start of all later ones.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;

use super::mounts::{RESTRICTED_ATTRIBUTES, new_file_system};

/// The root directory of a proc file system.
#[derive(Debug)]
pub(crate) struct Procfs(OwnedFd);

impl Procfs {
    /// Creates a file system that ends with this value. Uses the node's `/proc` if the kernel refuses that, as it can in a
    /// user namespace.
    pub(crate) fn open() -> io::Result<Self> {
        let root = new_file_system(c"proc", &[], RESTRICTED_ATTRIBUTES);
        root.or_else(|_| File::open("/proc").map(OwnedFd::from)).map(Self)
    }

    /// Writes to a file, whose path is relative to the root.
    pub(crate) fn write(&self, path: &str, value: &str) -> io::Result<()> {
        let file = openat(&self.0, path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())?;
        File::from(file).write_all(value.as_bytes())
    }
}
