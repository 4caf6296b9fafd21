//! The sources of a container's mounts on the node.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use file_io::file_tree::remove_tree;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};
use runtime::linux::populate_volume;
use runtime_contract::{Mount, mount_table};

use super::{ContainerRecord, LAYER};
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::spec::mounts::{MountPoint, MountSource, parse_propagation};
use crate::volumes::mounted::MountGuard;

/// The paths under which clients expect the socket of their engine.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// The mounts of a container. The volumes among them stay mounted while this exists or the container runs.
#[derive(Debug)]
pub(super) struct PreparedMounts {
    pub(super) mounts: Vec<Mount>,
    _volumes: Vec<MountGuard>,
}

impl Engine {
    /// Returns the mounts of a container, whose lock the caller holds. [`Engine::release_mounts`] must follow, even after a
    /// failure.
    pub(super) async fn prepare_mounts(self: &Arc<Self>, record: &ContainerRecord) -> Result<PreparedMounts> {
        if record.mounts.is_empty() {
            return Ok(PreparedMounts { mounts: Vec::new(), _volumes: Vec::new() });
        }
        let volumes = self.mount_volumes(record).await?;
        let layers = match record.volumes().next() {
            Some(_) => self.layers(&self.image(&record.image).await?),
            None => Vec::new(),
        };

        let (engine, record) = (Arc::clone(self), record.clone());
        let mounts = blocking(move || {
            (0..).zip(&record.mounts).map(|(at, point)| engine.mount(&record, at, point, &layers)).collect()
        });
        Ok(PreparedMounts { mounts: mounts.await?, _volumes: volumes })
    }

    /// Unmounts what only the start of a container has needed, and those of its volumes that no running container has.
    pub(super) async fn release_mounts(self: &Arc<Self>, record: &ContainerRecord) {
        if record.mounts.iter().any(|point| point.subpath().is_some()) {
            let (engine, id) = (Arc::clone(self), record.id.clone());
            log_failure(blocking(move || engine.unmount_subpaths(Some(&id))).await);
        }
        self.unmount_unused_volumes(record.volumes().filter_map(|name| self.volume(name).ok()).collect()).await;
    }

    /// Returns one mount, and creates a missing source that `-v` creates. Blocks.
    fn mount(
        &self,
        record: &ContainerRecord,
        position: usize,
        point: &MountPoint,
        layers: &[PathBuf],
    ) -> Result<Mount> {
        let mut mount = Mount { recursive: point.read_only, ..Mount::new("", &point.destination, point.read_only) };
        match &point.source {
            MountSource::Volume { spec, no_copy, .. } => {
                let volume = self.find_volume(&spec.name)?.map_or_else(|| self.volume(&spec.name), Ok)?;
                mount.host = self.intact_volume_source(&volume)?;
                if let Some(subpath) = point.subpath() {
                    let target = self.subpaths().join(&record.id).join(position.to_string());
                    let attempt = format!("access the path {} of volume {}", subpath.display(), spec.name);
                    mount.host = bind_subpath(&mount.host, subpath, target).map_err(Error::system(attempt))?;
                }

                // Other volumes were filled when the container was created.
                let file_system = volume.file_system();
                let is_filled_now = file_system.map_or(point.subpath().is_some(), |it| it.can_be_filled());
                if is_filled_now && !no_copy && mount.host.is_dir() {
                    let image = self.container_files.directory(&record.id).join(LAYER).join("merged");
                    let filled = populate_volume(layers, &image, &point.destination, &mount.host);
                    filled.map_err(Error::system(format!("copy the image's files to volume {}", spec.name)))?;
                }
            }
            MountSource::Bind { path, propagation, is_created, keeps_inner_writable } => {
                mount.host = self.bind_source(path).to_owned();
                mount.propagation = parse_propagation(propagation)?;
                mount.recursive &= !keeps_inner_writable;
                if *is_created && !mount.host.exists() {
                    let attempt = format!("create the source of the mount {}", path.display());
                    fs::create_dir_all(&mount.host).map_err(Error::system(attempt))?;
                }
            }
        }
        Ok(mount)
    }

    /// Returns the path that a bind mount shows. A container that asks for Docker's socket means the engine that runs
    /// it: with another one, the reaper of testcontainers would remove that engine's containers.
    pub(super) fn bind_source<'a>(&'a self, path: &'a Path) -> &'a Path {
        if DOCKER_SOCKETS.iter().any(|socket| path == Path::new(socket)) { &self.config.socket } else { path }
    }

    fn subpaths(&self) -> PathBuf {
        self.config.mounts.join("subpaths")
    }

    /// Unmounts the subpaths of one container, or of all. A container that has started keeps its own copies. Blocks.
    pub(super) fn unmount_subpaths(&self, id: Option<&str>) -> Result<()> {
        let directory = self.subpaths().join(id.unwrap_or_default());
        let removed = mount_table::unmount_below(&directory).and_then(|()| remove_tree(&directory));
        removed.map_err(Error::system(format!("remove {}", directory.display())))
    }
}

/// Mounts a path of a volume at `target`, where no container can replace it by a link. Returns the target.
fn bind_subpath(volume: &Path, subpath: &Path, target: PathBuf) -> io::Result<PathBuf> {
    let beneath = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(beneath);
    let source = match openat2(File::open(volume)?, subpath, how) {
        Err(Errno::EXDEV) => return Err(io::Error::other("a link leads out of the volume")),
        source => File::from(source?),
    };

    target.parent().map_or(Ok(()), crate::storage::private_directory)?;
    if source.metadata()?.is_dir() { fs::create_dir(&target) } else { fs::write(&target, "") }?;
    let path = format!("/proc/thread-self/fd/{}", source.as_raw_fd());
    mount(Some(path.as_str()), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    Ok(target)
}
