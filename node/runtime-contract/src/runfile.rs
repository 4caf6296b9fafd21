//! Run files: small versioned JSON files for state that outlives the agent or a shim.
//!
//! A file contains `{"version": n, "body": …}`. It is written completely to another name and renamed, so that a reader
//! sees the old text or the new one. Files about processes are not synced: they survive every killed process, and after
//! a power cut the processes are gone too (an agent removes what it cannot read). Files about files are synced.
//!
//! This release writes version 1 and reads version 1; a release that writes n must also read n-1, because shims
//! of the previous release may still be running.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The version that this release writes.
pub const VERSION: u32 = 1;
/// The oldest version that this release reads.
pub const OLDEST: u32 = 1;
/// Maximum size of a run file that is read. The largest is the index of all images.
const SIZE_LIMIT: u64 = 64 << 20;

/// Errors of run files.
#[derive(Debug, thiserror::Error)]
pub enum RunFileError {
    /// The file system returned an error.
    #[error("{verb} run file {}", path.display())]
    Io {
        /// `read` or `write`.
        verb: &'static str,
        /// The file.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The content is invalid.
    #[error("run file {} is damaged", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// The version is not supported.
    #[error("run file {} has version {version}; this release reads {OLDEST} to {VERSION}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u32,
    },
}

#[derive(Serialize)]
struct RunFileRef<'a, T> {
    version: u32,
    body: &'a T,
}

#[derive(Deserialize)]
struct RunFile {
    version: u32,
    body: serde_json::Value,
}

/// Writes a run file about processes, and replaces an earlier one atomically. A power cut may damage it.
///
/// # Errors
/// [`RunFileError::Io`], or [`RunFileError::Damaged`] if the value has no JSON form.
pub fn write<T: Serialize>(path: &Path, body: &T) -> Result<(), RunFileError> {
    replace(path, body, file_io::write_atomically)
}

/// Writes a run file about files, and replaces an earlier one durably: the new text survives a power failure.
///
/// # Errors
/// Same as [`write`].
pub fn write_durably<T: Serialize>(path: &Path, body: &T) -> Result<(), RunFileError> {
    replace(path, body, file_io::write_durably)
}

fn replace<T: Serialize>(
    path: &Path,
    body: &T,
    write: fn(&Path, &[u8], u32) -> io::Result<()>,
) -> Result<(), RunFileError> {
    let text = serde_json::to_vec(&RunFileRef { version: VERSION, body })
        .map_err(|source| RunFileError::Damaged { path: path.to_owned(), source })?;
    write(path, &text, file_io::OWNER_ONLY).map_err(|source| RunFileError::Io {
        verb: "write",
        path: path.to_owned(),
        source,
    })
}

/// Reads a run file; `None` if it does not exist.
///
/// # Errors
/// The file cannot be read, is damaged or has another version.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, RunFileError> {
    let io_error = |source| RunFileError::Io { verb: "read", path: path.to_owned(), source };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(error)),
    };
    let mut text = Vec::new();
    let length = file.take(SIZE_LIMIT + 1).read_to_end(&mut text).map_err(io_error)?;
    // Callers discard some damaged files, and a large one is not damaged.
    if length as u64 > SIZE_LIMIT {
        return Err(io_error(io::ErrorKind::FileTooLarge.into()));
    }

    let damaged = |source| RunFileError::Damaged { path: path.to_owned(), source };
    let stored: RunFile = serde_json::from_slice(&text).map_err(damaged)?;
    if !(OLDEST..=VERSION).contains(&stored.version) {
        return Err(RunFileError::Version { path: path.to_owned(), version: stored.version });
    }
    serde_json::from_value(stored.body).map(Some).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_files_are_replaced_and_newer_versions_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("exit.json");
        assert_eq!(read::<String>(&path).unwrap(), None);
        write(&path, &"first").unwrap();
        write(&path, &"second").unwrap();
        assert_eq!(read::<String>(&path).unwrap().as_deref(), Some("second"));

        std::fs::write(&path, r#"{"version": 2, "body": "third"}"#).unwrap();
        let refused = read::<String>(&path).unwrap_err().to_string();
        assert!(refused.ends_with("has version 2; this release reads 1 to 1"), "{refused}");
    }
}
