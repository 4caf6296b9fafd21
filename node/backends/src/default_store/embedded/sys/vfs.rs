//! An SQLite VFS that uses paths as they are, and has its own temporary files.
//!
//! A worker reaches volumes through `/proc/self/fd`. The default VFS replaces such a link with its text, which is a path
//! of another mount namespace.

use std::ffi::{CStr, c_char, c_int};
use std::sync::Once;

use rusqlite::ffi;

use super::{temporary_file, write_ahead_log};

const NAME: &CStr = c"unix-verbatim";

/// Registers the VFS, and returns its name. If the registration fails, so does opening a file with it.
pub(in crate::default_store) fn verbatim_vfs() -> &'static CStr {
    static REGISTRATION: Once = Once::new();
    REGISTRATION.call_once(|| {
        // SAFETY: SQLite returns null or a static VFS, which only a registration changes. This is the only one.
        let Some(default) = (unsafe { ffi::sqlite3_vfs_find(std::ptr::null()).as_ref() }) else { return };
        let vfs = Box::new(ffi::sqlite3_vfs {
            zName: NAME.as_ptr(),
            xFullPathname: Some(copy_path),
            xOpen: Some(open),
            szOsFile: default.szOsFile.max(temporary_file::HANDLE_SIZE),
            ..*default
        });
        // SAFETY: the VFS and its name are never freed.
        unsafe { ffi::sqlite3_vfs_register(Box::into_raw(vfs), 0) };
    });
    NAME
}

unsafe extern "C" fn open(
    vfs: *mut ffi::sqlite3_vfs,
    path: *const c_char,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    actual_flags: *mut c_int,
) -> c_int {
    // SAFETY: `file` has `szOsFile` bytes, and `actual_flags` is null or writable. The default VFS is static, and this
    // one is a copy of it, so its function accepts the same arguments.
    unsafe {
        if !path.is_null() {
            let default = (*ffi::sqlite3_vfs_find(std::ptr::null())).xOpen;
            let code = default.map_or(ffi::SQLITE_CANTOPEN, |open| open(vfs, path, file, flags, actual_flags));
            if code == ffi::SQLITE_OK && flags & ffi::SQLITE_OPEN_WAL != 0 {
                write_ahead_log::sync_only_data(file);
            }
            return code;
        }
        if !actual_flags.is_null() {
            actual_flags.write(flags);
        }
        temporary_file::open(file)
    }
}

unsafe extern "C" fn copy_path(
    _: *mut ffi::sqlite3_vfs,
    path: *const c_char,
    capacity: c_int,
    output: *mut c_char,
) -> c_int {
    // SAFETY: SQLite passes a string that ends in NUL.
    let length = unsafe { CStr::from_ptr(path) }.count_bytes() + 1;
    if length > usize::try_from(capacity).unwrap_or_default() {
        return ffi::SQLITE_CANTOPEN;
    }

    // SAFETY: `path` has `length` bytes, and `output` has room for `capacity`, which is no less.
    unsafe { std::ptr::copy(path, output, length) };
    ffi::SQLITE_OK
}
