//! The server's socket: only root may use it, and another process's socket is never replaced.

use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tokio::net::UnixListener;

/// Only for root, because clients can start anything as root.
const MODE: u32 = 0o600;

/// Reason why a socket cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// Another process serves it.
    #[error("{} is served by another process: stop it, or choose another socket", .0.display())]
    InUse(PathBuf),
    /// The path is no socket.
    #[error("{} exists and is not a socket: choose another path", .0.display())]
    NotASocket(PathBuf),
    /// A file system operation failed.
    #[error("open socket {}: {cause}", path.display())]
    Io {
        /// Path.
        path: PathBuf,
        /// Cause.
        #[source]
        cause: io::Error,
    },
}

/// Listens at a path. Replaces a socket that no process serves.
///
/// # Errors
/// Another process serves the socket, or the path cannot be used.
pub fn open_socket(path: &Path) -> Result<UnixListener, SocketError> {
    is_stale(path)?;
    let failed = |cause| SocketError::Io { path: path.to_owned(), cause };
    // The permissions are set before the socket is visible at its path.
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    let open = || {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let listener = UnixListener::bind(&temporary)?;
        std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(MODE))?;
        std::fs::rename(&temporary, path)?;
        Ok(listener)
    };
    open().map_err(failed)
}

/// Removes the socket of a process that has ended, and leaves anything else.
///
/// # Errors
/// The socket cannot be removed.
pub fn remove_stale(path: &Path) -> Result<(), SocketError> {
    match is_stale(path) {
        Ok(true) => std::fs::remove_file(path).map_err(|cause| SocketError::Io { path: path.to_owned(), cause }),
        Ok(false) | Err(SocketError::InUse(_) | SocketError::NotASocket(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether the path is a socket that no process serves.
fn is_stale(path: &Path) -> Result<bool, SocketError> {
    let failed = |cause| SocketError::Io { path: path.to_owned(), cause };
    let metadata = match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        metadata => metadata.map_err(failed)?,
    };
    if !metadata.file_type().is_socket() {
        return Err(SocketError::NotASocket(path.to_owned()));
    }
    match UnixStream::connect(path) {
        Ok(_) => Err(SocketError::InUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(true),
        Err(error) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_unserved_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/cri.sock");
        let first = open_socket(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        let error = open_socket(&path).unwrap_err().to_string();
        assert_eq!(
            error,
            format!("{} is served by another process: stop it, or choose another socket", path.display())
        );
        remove_stale(&path).unwrap();
        assert!(path.exists(), "a served socket is not removed");
        drop(first);
        drop(open_socket(&path).unwrap());
        remove_stale(&path).unwrap();
        assert!(!path.exists());
        std::fs::write(&path, "text").unwrap();
        assert!(open_socket(&path).unwrap_err().to_string().ends_with("is not a socket: choose another path"));
    }
}
