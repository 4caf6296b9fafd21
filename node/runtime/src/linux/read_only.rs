//! Opens programs so that nobody can write them through the running process.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, stat};

use super::{LaunchError, mounts, sys};

/// Opens a file through a detached read-only copy of its mount. If a process is executed from the descriptor
/// (`/proc/self/fd/<n>`), its `/proc/<pid>/exe` cannot be opened for writing, not even by root. The zygote, and with it
/// every shim, must be executed in this way (CVE-2019-5736).
///
/// # Errors
/// The file does not exist, or the caller may not mount.
pub fn open_read_only(path: &Path) -> Result<OwnedFd, LaunchError> {
    let opened = || -> Result<OwnedFd, Errno> {
        // `/proc/self/exe` leads to a mount of the namespace in which the process started, and only mounts of the current
        // one can be copied.
        let by_name = |error| mounts::clone_mount(&path.canonicalize().map_err(|_| error)?);
        let mount = match mounts::clone_mount(path).or_else(by_name) {
            // A file without a name needs no protection: it cannot be written while it runs, nor started afterwards.
            Err(_) if stat(path).is_ok_and(|file| file.st_nlink == 0) => {
                return open(path, OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty());
            }
            mount => mount?,
        };
        sys::mount_setattr(mount.as_fd(), libc::MOUNT_ATTR_RDONLY, true)?;
        // The descriptor is of the file itself, but opened with `O_PATH`; opening it again makes it readable.
        open(format!("/proc/self/fd/{}", mount.as_raw_fd()).as_str(), OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty())
    };
    opened().map_err(LaunchError::system(format!("open {} through a read-only mount", path.display())))
}
