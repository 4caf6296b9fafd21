//! `/dev/shm`: POSIX shared memory, which the containers of a pod share like their IPC namespace.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::Mode;
use nix::unistd::{chroot, fchdir};
use runtime_contract::Propagation;

use super::container_root::ContainerRoot;
use super::empty_namespace::{EmptyNamespace, STAGE};
use super::error::errno_of;
use super::process::io_failed;
use super::{LaunchError, UserNamespace, mounts, sys, user_namespace};
use crate::sys::{CloneResult, clone};

/// Size of a pod's shared memory, as in containerd. Its pages count to the memory of the containers that write them.
const SIZE: &std::ffi::CStr = c"65536k";
/// Its path in containers and on the node.
const PATH: &str = "/dev/shm";

/// The shared memory of a pod's containers.
#[derive(Debug)]
pub enum SharedMemory {
    /// The pod's own: a mount namespace that no process is in, with the file system on [`STAGE`]. So the node's mounts
    /// do not show it, and it ends with the pod, however that ends.
    Pod(OwnedFd),
    /// The node's, for pods in its IPC namespace.
    Node,
    /// The shared memory of another container, as a pidfd of one of its processes.
    Container(OwnedFd),
}

impl SharedMemory {
    /// Creates shared memory for a pod. The caller must be single-threaded.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn new(users: Option<&UserNamespace>) -> Result<Self, LaunchError> {
        let failed = |errno| LaunchError::system("create the pod's shared memory")(errno);
        let empty = EmptyNamespace::get().map_err(io_failed("create an empty mount namespace"))?;
        let (mut parent_end, mut child_end) = UnixStream::pair().map_err(|error| failed(errno_of(&error)))?;
        match clone(0, None).map_err(failed)? {
            CloneResult::Child => {
                drop(parent_end);
                let entered = mount_in_copy(empty, users);
                // Without an answer the caller knows that this failed. The child waits until the caller has opened the
                // namespace, or has ended.
                let answered =
                    entered.is_ok() && child_end.write_all(&[0]).and_then(|()| child_end.read(&mut [0])).is_ok();
                sys::exit_now(i32::from(!answered))
            }
            CloneResult::Parent { pid, .. } => {
                drop(child_end);
                let namespace =
                    parent_end.read_exact(&mut [0]).and_then(|()| File::open(format!("/proc/{pid}/ns/mnt")));
                drop(parent_end);
                user_namespace::reap(pid);
                Ok(Self::Pod(namespace.map_err(io_failed("create the pod's shared memory"))?.into()))
            }
        }
    }

    /// Opens the shared memory of the container that has a process.
    ///
    /// # Errors
    /// The process has ended.
    pub fn of_process(pid: u32) -> Result<Self, LaunchError> {
        let process = sys::pidfd_open(pid.cast_signed());
        process.map(Self::Container).map_err(LaunchError::system("find the container whose IPC namespace is shared"))
    }

    /// Moves the calling process into the IPC namespace of the other container, if there is one.
    pub(super) fn join_ipc_namespace(&self) -> Result<(), Errno> {
        match self {
            Self::Container(process) => setns(process, CloneFlags::CLONE_NEWIPC),
            Self::Pod(_) | Self::Node => Ok(()),
        }
    }

    /// Returns a detached mount for a container. The calling process must have its own mount namespace.
    pub(super) fn detach(&self) -> Result<OwnedFd, Errno> {
        let (namespace, path) = match self {
            Self::Pod(namespace) => (namespace, STAGE),
            Self::Container(process) => (process, PATH),
            Self::Node => {
                let copy = mounts::clone_mount(Path::new(PATH))?;
                sys::set_propagation(copy.as_fd(), Propagation::None)?;
                return Ok(copy);
            }
        };

        // The kernel copies only mounts of the caller's namespace.
        let open = |path: &str, flags| open(path, flags | OFlag::O_CLOEXEC, Mode::empty());
        let own = open("/proc/self/ns/mnt", OFlag::O_RDONLY)?;
        let root = open("/", OFlag::O_PATH | OFlag::O_DIRECTORY)?;
        setns(namespace, CloneFlags::CLONE_NEWNS)?;
        let copy = mounts::clone_mount(Path::new(path));
        setns(own, CloneFlags::CLONE_NEWNS)?;
        fchdir(root)?;
        chroot(".")?;
        copy
    }
}

/// Moves the calling process to a copy of the empty namespace, and mounts new shared memory there.
fn mount_in_copy(empty: &EmptyNamespace, users: Option<&UserNamespace>) -> Result<(), LaunchError> {
    empty.enter_copy(CloneFlags::empty()).map_err(LaunchError::system("create a mount namespace"))?;
    let root = ContainerRoot::current().map_err(LaunchError::system("open the empty root"))?;
    users.map_or(Ok(()), UserNamespace::act_as_pod_root)?;

    let options = &[(c"source", Some(c"shm")), (c"mode", Some(c"1777")), (c"size", Some(SIZE))];
    mounts::mount_file_system(&root, c"tmpfs", options, mounts::RESTRICTED_ATTRIBUTES, Path::new(STAGE))
}
