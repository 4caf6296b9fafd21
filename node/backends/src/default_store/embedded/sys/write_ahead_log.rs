//! Commits with `fdatasync`, which does not wait for the file's modification time to reach the disk.
//!
//! SQLite itself does so only if it is compiled with an option, and `cargo install --git` cannot pass one.

use std::ffi::{c_int, c_void};
use std::os::fd::BorrowedFd;
use std::sync::OnceLock;

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods};

/// The first fields of SQLite's `unixFile`. SQLite is bundled, and a test checks the descriptor.
#[repr(C)]
struct UnixFile {
    base: sqlite3_file,
    vfs: *mut c_void,
    inode: *mut c_void,
    descriptor: c_int,
}

struct Methods {
    original: sqlite3_io_methods,
    before_first_sync: sqlite3_io_methods,
    after_first_sync: sqlite3_io_methods,
}

/// The default VFS gives every write-ahead log the same methods.
static METHODS: OnceLock<Methods> = OnceLock::new();

/// Replaces the method that syncs a log.
///
/// # Safety
/// `file` must be a write-ahead log that the default VFS has just opened.
pub(super) unsafe fn sync_only_data(file: *mut sqlite3_file) {
    // SAFETY: an open file has methods.
    let original = unsafe { *(*file).pMethods };
    let methods = METHODS.get_or_init(|| Methods {
        original,
        before_first_sync: sqlite3_io_methods { xSync: Some(sync_all), ..original },
        after_first_sync: sqlite3_io_methods { xSync: Some(sync_data), ..original },
    });
    // SAFETY: the new methods are static, and accept the same file.
    unsafe { (*file).pMethods = &raw const methods.before_first_sync };
}

/// SQLite's own method, which also syncs the directory of a new log.
unsafe extern "C" fn sync_all(file: *mut sqlite3_file, flags: c_int) -> c_int {
    let Some(methods @ Methods { original: sqlite3_io_methods { xSync: Some(sync), .. }, .. }) = METHODS.get() else {
        return ffi::SQLITE_IOERR_FSYNC;
    };
    // SAFETY: the file is open, and these were its methods.
    unsafe {
        let code = sync(file, flags);
        if code == ffi::SQLITE_OK {
            (*file).pMethods = &raw const methods.after_first_sync;
        }
        code
    }
}

unsafe extern "C" fn sync_data(file: *mut sqlite3_file, _: c_int) -> c_int {
    // SAFETY: SQLite passes the open file that got this method.
    let synced = nix::unistd::fdatasync(unsafe { descriptor(file) });
    synced.map_or(ffi::SQLITE_IOERR_FSYNC, |()| ffi::SQLITE_OK)
}

/// # Safety
/// `file` must be a file of the default VFS that stays open while the result is used.
unsafe fn descriptor<'a>(file: *mut sqlite3_file) -> BorrowedFd<'a> {
    // SAFETY: such a file is a `unixFile`.
    unsafe { BorrowedFd::borrow_raw((*file.cast::<UnixFile>()).descriptor) }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use rusqlite::{Connection, OpenFlags};

    use super::*;

    #[test]
    fn commits_after_the_first_sync_only_the_data_of_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let vfs = super::super::verbatim_vfs();
        let database =
            Connection::open_with_flags_and_vfs(directory.path().join("a"), OpenFlags::default(), vfs).unwrap();
        database.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t (x); INSERT INTO t VALUES (1)").unwrap();

        let mut log: *mut sqlite3_file = std::ptr::null_mut();
        // SAFETY: this operation writes a pointer to the log, which stays open as long as the connection.
        let (methods, descriptor) = unsafe {
            let operation = ffi::SQLITE_FCNTL_JOURNAL_POINTER;
            ffi::sqlite3_file_control(database.handle(), c"main".as_ptr(), operation, (&raw mut log).cast());
            ((*log).pMethods, descriptor(log).as_raw_fd())
        };

        assert_eq!(methods, &raw const METHODS.get().unwrap().after_first_sync);
        let synced = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap();
        assert_eq!(synced, directory.path().canonicalize().unwrap().join("a-wal"));
    }
}
