//! Volumes that are file systems of their own, such as `tmpfs`, `nfs` and `cifs`. They are mounted while containers run.
//!
//! Each has its own lock, so a server that does not answer holds up only the containers with its volume.

use std::collections::BTreeSet;
use std::io;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use runtime_contract::mount_table;
use std_ext::CollectBTree;

use super::VolumeRecord;
use crate::containers::ContainerRecord;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::spec::volumes::FileSystem;
use crate::storage::private_directory;

/// Keeps a volume from being mounted or unmounted.
pub(crate) type MountGuard = tokio::sync::OwnedMutexGuard<()>;

impl Engine {
    /// Returns the directory on which a volume is mounted. It is outside the data directory, so that nothing which measures,
    /// copies or deletes that reaches a server's files.
    pub(super) fn mount_point(&self, name: &str) -> PathBuf {
        self.config.mounts.join("volumes").join(name)
    }

    /// Mounts those volumes of a container that are file systems.
    pub(crate) async fn mount_volumes(&self, record: &ContainerRecord) -> Result<Vec<MountGuard>> {
        // The locks are taken in the order of the names.
        let names: BTreeSet<&str> = record.volumes().collect_btree();
        let volumes: Vec<_> = names.into_iter().filter_map(|name| self.volume(name).ok()).collect();

        let mut guards = Vec::new();
        for volume in volumes.into_iter().filter(|volume| volume.file_system().is_some()) {
            guards.push(Arc::clone(&volume.mounting).lock_owned().await);
            let point = self.mount_point(&volume.spec.name);
            blocking(move || {
                let Some(file_system) = volume.file_system() else { return Ok(()) };
                let attempt = format!("mount {} as volume {}", file_system.device, volume.spec.name);
                ensure_mounted(&file_system, &point).map_err(Error::system(attempt))
            })
            .await?;
        }
        Ok(guards)
    }

    /// Unmounts those of some volumes that no running container has.
    pub(crate) async fn unmount_unused_volumes(&self, volumes: Vec<Arc<VolumeRecord>>) {
        for volume in volumes.iter().filter(|volume| volume.file_system().is_some()) {
            // Whoever holds the lock calls this function afterwards.
            let Ok(_guard) = volume.mounting.try_lock() else { continue };
            let name = &volume.spec.name;
            let uses =
                |record: &ContainerRecord| record.state.run.is_some() && record.volumes().any(|used| used == name);
            if self.containers().iter().any(|container| container.read(uses)) {
                continue;
            }

            let (point, attempt) = (self.mount_point(name), format!("unmount volume {name}"));
            log_failure(blocking(move || unmount(&point).map_err(Error::system(attempt))).await);
        }
    }
}

/// Unmounts a volume. Only the parent of its mount point is resolved, because the file system itself may not answer.
pub(super) fn unmount(point: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (point.parent(), point.file_name()) else { return Ok(()) };
    mount_table::unmount_matching(parent, &|relative, _| relative.starts_with(name))?;
    match std::fs::remove_dir(point) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn ensure_mounted(file_system: &FileSystem<'_>, point: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (point.parent(), point.file_name()) else { return Err(Errno::EINVAL.into()) };
    if mount_table::below(parent)?.iter().any(|(relative, _)| relative == name) {
        return Ok(());
    }

    let FileSystem { kind, device, flags, .. } = *file_system;
    let options = with_server_address(file_system)?;
    private_directory(point)?;
    match mount(Some(device), point, Some(kind), flags, Some(options.as_str())) {
        Err(Errno::ENODEV) => return Err(io::Error::other(format!("the kernel has no file system of type {kind}"))),
        mounted => mounted?,
    }

    // The kernel ignores all other flags while it creates a bind mount.
    if flags.contains(MsFlags::MS_BIND) {
        let restricted = mount(None::<&str>, point, None::<&str>, flags | MsFlags::MS_REMOUNT, None::<&str>);
        restricted.inspect_err(|_| unmount(point).unwrap_or_default())?;
    }
    Ok(())
}

/// Returns the options for the kernel, which needs the server of a network file system as an IP address.
fn with_server_address(FileSystem { kind, device, options, .. }: &FileSystem<'_>) -> io::Result<String> {
    let of_device = match *kind {
        "nfs" | "nfs4" => device.split_once(":/").map(|(host, _)| host),
        "cifs" | "smb3" => device.trim_start_matches(['/', '\\']).split(['/', '\\']).next(),
        _ => return Ok(options.join(",")),
    };
    let address_of =
        |option: &&str| option.strip_prefix("addr=").or_else(|| option.strip_prefix("ip=")).map(str::to_owned);
    let host = options.iter().find_map(address_of).or(of_device.map(str::to_owned)).filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| io::Error::other("it names no server: add addr=HOST to the option o"))?;

    let unknown = |error: io::Error| io::Error::new(error.kind(), format!("cannot resolve {host}: {error}"));
    let mut addresses = (host.trim_matches(['[', ']']), 0).to_socket_addrs().map_err(unknown)?;
    let address = addresses.next().ok_or_else(|| unknown(io::ErrorKind::NotFound.into()))?.ip();

    let others = options.iter().filter(|option| address_of(option).is_none()).map(|option| (*option).to_owned());
    Ok([format!("addr={address}")].into_iter().chain(others).collect::<Vec<_>>().join(","))
}
