//! Direct calls of SQLite's C interface.

#![allow(
    unsafe_code,
    reason = "rusqlite offers no VFS and no test for complete statements, and is built without backups"
)]

mod temporary_file;
mod vfs;
mod write_ahead_log;

use std::ffi::{CString, c_int};
use std::marker::PhantomData;
use std::ptr::NonNull;

use rusqlite::{Connection, ffi};

pub(super) use vfs::verbatim_vfs;

/// Whether a text ends with a semicolon that is not within the body of a trigger.
pub(in crate::default_store) fn is_complete_statement(sql: &str) -> bool {
    // SAFETY: the string ends in NUL, and outlives the call.
    CString::new(sql).is_ok_and(|sql| unsafe { ffi::sqlite3_complete(sql.as_ptr()) } != 0)
}

/// A transaction that replaces the content of one database with that of another. Dropping it rolls it back.
pub(super) struct DatabaseCopy<'a>(NonNull<ffi::sqlite3_backup>, PhantomData<&'a mut Connection>);

impl<'a> DatabaseCopy<'a> {
    /// Takes the write lock of `target`. If `source` has an open transaction, the copy is of its snapshot.
    pub(super) fn begin(source: &'a Connection, target: &'a mut Connection) -> rusqlite::Result<Self> {
        let main = c"main".as_ptr();
        // SAFETY: both connections outlive the copy, which cannot leave this thread. Nothing else uses the target.
        let handle = unsafe { ffi::sqlite3_backup_init(target.handle(), main, source.handle(), main) };
        let copy = Self(NonNull::new(handle).ok_or_else(|| error(ffi::SQLITE_ERROR))?, PhantomData);
        copy.step(0).map(|()| copy)
    }

    /// Copies all pages, and commits.
    pub(super) fn finish(self) -> rusqlite::Result<()> {
        self.step(-1)
    }

    fn step(&self, pages: c_int) -> rusqlite::Result<()> {
        // SAFETY: the handle is valid until `drop`.
        match unsafe { ffi::sqlite3_backup_step(self.0.as_ptr(), pages) } {
            ffi::SQLITE_OK | ffi::SQLITE_DONE => Ok(()),
            code => Err(error(code)),
        }
    }
}

impl Drop for DatabaseCopy<'_> {
    fn drop(&mut self) {
        // SAFETY: this is the last use of the handle.
        unsafe { ffi::sqlite3_backup_finish(self.0.as_ptr()) };
    }
}

fn error(code: c_int) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)
}
