//! System calls on files that the standard library lacks.
#![allow(unsafe_code, reason = "nix does not wrap sync_file_range")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc::{self, SYNC_FILE_RANGE_WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE};

/// Writes the dirty pages of a range to the device, and waits for them.
pub(super) fn sync_file_range(file: &File, range: Range<u64>) -> io::Result<()> {
    // To the kernel, a length of zero means the rest of the file.
    if range.is_empty() {
        return Ok(());
    }
    let offset = range.start.try_into().map_err(io::Error::other)?;
    let length = (range.end - range.start).try_into().map_err(io::Error::other)?;
    let flags = SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;

    // SAFETY: the call takes no pointers, and the descriptor stays open while `file` is borrowed.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, flags) };
    match Errno::result(result) {
        // Some sandboxes lack the call. The next sync writes the pages then.
        Ok(_) | Err(Errno::ENOSYS | Errno::EOPNOTSUPP | Errno::EPERM) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
