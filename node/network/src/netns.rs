//! Network namespaces. They are created and entered on short-lived threads, so no thread of the process stays in
//! another namespace. They are pinned by bind mounts, so they outlive the process.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::thread;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use tokio::sync::oneshot;

use super::error::NetworkError;

/// Creates a namespace. Unless it is pinned, it ends when the descriptor is closed.
pub(crate) async fn create() -> Result<OwnedFd, NetworkError> {
    let result = on_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        File::open("/proc/thread-self/ns/net").map(OwnedFd::from)
    });
    result.await.map_err(NetworkError::io("create a network namespace"))
}

/// Creates a namespace and pins it at `path`.
pub(crate) async fn make(path: &Path) -> Result<(), NetworkError> {
    pin(path, &create().await?)
}

/// Returns a path of a namespace that is valid while the descriptor is open.
pub(crate) fn descriptor_path(namespace: &OwnedFd) -> PathBuf {
    format!("/proc/thread-self/fd/{}", namespace.as_raw_fd()).into()
}

/// Pins an existing namespace.
pub(crate) fn pin(path: &Path, namespace: &OwnedFd) -> Result<(), NetworkError> {
    let pin_namespace = || -> io::Result<()> {
        File::create(path)?;
        mount(Some(&descriptor_path(namespace)), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        Ok(())
    };
    pin_namespace().map_err(NetworkError::io::<io::Error>(format!("pin network namespace {}", path.display())))
}

/// Runs a function inside the namespace at a path. Sockets that it opens stay there.
pub(crate) async fn within<T: Send + 'static>(
    path: &Path,
    function: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, NetworkError> {
    let attempt = format!("work in network namespace {}", path.display());
    let file = File::open(path).map_err(NetworkError::io(format!("open {}", path.display())))?;
    let result = on_thread(move || {
        setns(file, CloneFlags::CLONE_NEWNET)?;
        function()
    });
    result.await.map_err(NetworkError::io(attempt))
}

/// Whether a namespace is pinned at the path.
pub(crate) fn is_pinned(path: &Path) -> bool {
    statfs(path).is_ok_and(|file_system| file_system.filesystem_type() == NSFS_MAGIC)
}

/// Removes the pin. The kernel deletes the namespace with its last process.
pub(crate) fn unpin(path: &Path) -> Result<(), NetworkError> {
    let remove = || {
        match umount2(path, MntFlags::MNT_DETACH) {
            // The path is not a mount, or does not exist.
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    };
    remove().map_err(NetworkError::io::<io::Error>(format!("remove {}", path.display())))
}

async fn on_thread<T: Send + 'static>(function: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new().name("netns".to_owned()).spawn(move || {
        // The receiver is dropped only if nobody waits for the result any more.
        sender.send(function()).ok();
    })?;
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the helper thread ended early")))
}
