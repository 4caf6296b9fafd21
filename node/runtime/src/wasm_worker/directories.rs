//! Directories of a guest as descriptors, for workers that cannot open them by a path.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::wait::waitpid;
use runtime_contract::Mount;
use runtime_contract::privileges::Privileges;
use wasm::worker::link::MAX_DESCRIPTORS;
use wasm::{Link, Preopen};

use crate::linux::{self, LaunchError, OpenDirectory};
use crate::protocol::{WasmPlan, WasmRootfs};
use crate::shim::{ShimError, attempt};
use crate::sys::{self, Fork};

/// Open directories of a guest, in the order of their preopens.
#[derive(Debug, Default)]
pub(crate) struct GuestDirectories {
    /// The preopens, without the worker's paths.
    pub(crate) preopens: Vec<Preopen>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

impl GuestDirectories {
    /// Opens the volumes of a container and, if it has one, its root file system, for a worker with this uid.
    pub(crate) fn open(privileges: Privileges, wasm: &WasmPlan, uid: u32) -> Result<Self, ShimError> {
        match &wasm.rootfs {
            Some(rootfs) => open_rootfs(rootfs, wasm, uid),
            None => {
                let open =
                    |mount: &Mount| attempt(format!("open {}", mount.host.display()), open_volume(privileges, mount));
                let descriptors = wasm.mounts.iter().map(open).collect::<Result<_, _>>()?;
                Ok(Self { preopens: super::preopens(wasm, |_, _| PathBuf::new()), descriptors })
            }
        }
    }

    /// Returns the preopens with paths for a process that has inherited the descriptors.
    pub(super) fn inherited_preopens(&self) -> Vec<Preopen> {
        let path = |descriptor: RawFd| PathBuf::from(format!("/proc/self/fd/{descriptor}"));
        let preopens = self.preopens.iter().cloned().zip(self.raw());
        preopens.map(|(preopen, descriptor)| Preopen { host: path(descriptor), ..preopen }).collect()
    }

    pub(super) fn raw(&self) -> impl Iterator<Item = RawFd> {
        self.descriptors.iter().map(AsRawFd::as_raw_fd)
    }
}

fn open_volume(privileges: Privileges, mount: &Mount) -> io::Result<OwnedFd> {
    match privileges {
        Privileges::Root | Privileges::Rootless => Ok(linux::detached_mount(&mount.host, mount.read_only)?),
        Privileges::None => Ok(File::open(&mount.host)?.into()),
    }
}

/// Mounts a root file system in a child process, because the shim must stay in the node's mount namespace.
fn open_rootfs(rootfs: &WasmRootfs, wasm: &WasmPlan, uid: u32) -> Result<GuestDirectories, ShimError> {
    let (link, child_link) = attempt("create a socket pair", Link::pair())?;
    let child = match attempt("fork a process that mounts the root file system", sys::fork())? {
        Fork::Child => sys::exit_now(i32::from(send_rootfs(&child_link, rootfs, wasm, uid).is_err())),
        Fork::Parent(child) => child,
    };
    drop(child_link);
    while waitpid(child, None) == Err(Errno::EINTR) {}
    let received = link.receive_with_descriptors::<Result<Vec<Preopen>, LaunchError>>();
    let received = received.and_then(|message| message.ok_or(io::ErrorKind::UnexpectedEof.into()));
    let (preopens, descriptors) = attempt("mount the root file system", received)?;
    Ok(GuestDirectories { preopens: preopens?, descriptors })
}

fn send_rootfs(link: &Link, rootfs: &WasmRootfs, wasm: &WasmPlan, uid: u32) -> io::Result<()> {
    let mut directories = match linux::mount_wasm_rootfs(rootfs, uid) {
        Ok(directories) => directories,
        Err(error) => return link.send(&Err::<Vec<Preopen>, _>(error)),
    };
    // In the order of the pod, because some guests start in their first directory.
    directories.sort_by_key(|directory| {
        let place = wasm.mounts.iter().position(|mount| mount.container == directory.path);
        place.unwrap_or(wasm.mounts.len())
    });
    if directories.len() > MAX_DESCRIPTORS {
        // The root contains all others.
        directories.retain(|directory| directory.path == Path::new("/"));
    }
    let preopen = |directory: &OpenDirectory| Preopen {
        host: PathBuf::new(),
        guest: directory.path.to_string_lossy().into_owned(),
        read_only: directory.read_only,
    };
    let preopens: Vec<Preopen> = directories.iter().map(preopen).collect();
    let descriptors: Vec<_> = directories.iter().map(|directory| directory.descriptor.as_fd()).collect();
    link.send_with_descriptors(&Ok::<_, LaunchError>(preopens), &descriptors)
}
