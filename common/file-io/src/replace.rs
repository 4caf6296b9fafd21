//! Replaces files, with one of two guarantees.
//!
//! - *Atomically*: readers see the old content or the new one, even if the writer is killed. Nothing waits for the disk,
//!   so a power failure can damage the file.
//! - *Durably*: that also holds after a power failure, and once the call has returned, the content is the new one. The
//!   file and its directory are synced.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Mode of a file that only its owner can read and write.
pub const OWNER_ONLY: u32 = 0o600;

/// Extension of the temporary file. The name is fixed, so that crashes leave at most one such file.
const TEMPORARY_EXTENSION: &str = "new";

/// Creates or replaces a file atomically. A path must have one writer at a time.
///
/// # Errors
/// Any I/O error. The old content is then still in place.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let (file, temporary) = write_temporary(path, content, mode)?;
    // A program cannot be executed while it is open for writing.
    drop(file);
    fs::rename(temporary, path)
}

/// Creates or replaces a file durably. A path must have one writer at a time.
///
/// # Errors
/// Any I/O error. The file then has the old content or the new one.
pub fn write_durably(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let (file, temporary) = write_temporary(path, content, mode)?;
    rename_durably(&file, &temporary, path)
}

/// Durably gives a complete `file`, whose path is `from`, its final name.
///
/// # Errors
/// Any I/O error.
pub fn rename_durably(file: &File, from: &Path, to: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Makes the creation, renaming or removal of `path` durable.
///
/// # Errors
/// Any I/O error.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

/// Makes the names in a directory durable.
///
/// # Errors
/// Any I/O error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn write_temporary(path: &Path, content: &[u8], mode: u32) -> io::Result<(File, PathBuf)> {
    let temporary = path.with_added_extension(TEMPORARY_EXTENSION);
    let create = || File::options().write(true).create_new(true).mode(OWNER_ONLY).open(&temporary);
    let mut file = match create() {
        // A leftover is not reused, because it may be a link, or open in another process.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(&temporary).and_then(|()| create()),
        created => created,
    }?;

    file.write_all(content)?;
    if mode != OWNER_ONLY {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok((file, temporary))
}
