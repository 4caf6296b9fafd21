//! Volumes: directories of the engine that outlive containers.

pub(crate) mod mounted;
pub(crate) mod restore;
pub(crate) mod shared;

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::linux::populate_volume;
use runtime_contract::SandboxKind;
use serde::{Deserialize, Serialize};

use crate::containers::ContainerRecord;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::filters::Filters;
use crate::model::{Labels, VolumeSpec};
use crate::spec::mounts::MountSource;
use crate::spec::volumes::{FileSystem, Storage};
use crate::storage::disk_usage;
use crate::{spec, time};

/// Name of the directory with a volume's files.
const DATA: &str = "_data";
/// The label of volumes that nobody has named.
const ANONYMOUS: &str = "com.docker.volume.anonymous";
/// A default ACL that gives owner, group and others all rights, in the format of `linux/posix_acl_xattr.h`: a version,
/// and a tag, permissions and an unused id for each entry.
const OPEN_ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x04\0\x07\0\xff\xff\xff\xff\x20\0\x07\0\xff\xff\xff\xff";

/// A volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    pub(crate) spec: VolumeSpec,
    pub(crate) created: i64,
    /// Whether services may use it, so that the orchestrator must release it before it is removed.
    #[serde(default)]
    pub(crate) is_shared: bool,
    /// Held while its file system is mounted or unmounted.
    #[serde(skip)]
    mounting: Arc<tokio::sync::Mutex<()>>,
}

impl VolumeRecord {
    /// Returns its file system, if it has one of its own.
    pub(crate) fn file_system(&self) -> Option<FileSystem<'_>> {
        if let Storage::FileSystem(file_system) = Storage::of(&self.spec) { Some(file_system) } else { None }
    }
}

impl Engine {
    pub(crate) fn volume(&self, name: &str) -> Result<Arc<VolumeRecord>> {
        self.objects().volumes.get(name).cloned().ok_or_else(|| Error::NotFound(format!("get {name}: no such volume")))
    }

    pub(crate) fn volumes(&self) -> Vec<Arc<VolumeRecord>> {
        self.objects().volumes.values().cloned().collect()
    }

    /// Returns the directory with the files of a volume.
    pub(crate) fn volume_source(&self, volume: &VolumeRecord) -> PathBuf {
        match Storage::of(&volume.spec) {
            Storage::Own => self.volume_files.directory(&volume.spec.name).join(DATA),
            Storage::Directory(path) => path.to_owned(),
            Storage::FileSystem(_) => self.mount_point(&volume.spec.name),
        }
    }

    /// Returns the directory with the files of a volume, after checking that it has not been lost. Blocks.
    pub(crate) fn intact_volume_source(&self, volume: &VolumeRecord) -> Result<PathBuf> {
        let (name, source) = (&volume.spec.name, self.volume_source(volume));
        if source.try_exists().map_err(Error::system(format!("read {}", source.display())))? {
            return Ok(source);
        }
        Err(Error::Conflict(format!(
            "the directory {} of volume {name} is missing. Restore it, or accept the loss: remove the containers and services that use the volume, and run `docker volume rm {name}`",
            source.display()
        )))
    }

    /// Looks a volume up for use. One that has no record but has left traces is an error, so that no empty volume takes
    /// its name. Blocks.
    pub(crate) fn find_volume(&self, name: &str) -> Result<Option<Arc<VolumeRecord>>> {
        if let Ok(volume) = self.volume(name) {
            return Ok(Some(volume));
        }

        let (directory, users) = (self.volume_files.directory(name), self.volume_users(name));
        let path = directory.display();
        if directory.exists() {
            return Err(Error::Conflict(format!(
                "the record of volume {name} in {path} cannot be read. Restore it and restart Bireme, or save the files in {DATA} and accept the loss with `rm -r {path}`"
            )));
        }
        if !users.is_empty() {
            return Err(Error::Conflict(format!(
                "the directory {path} of volume {name} is missing. Restore it and restart Bireme, or accept the loss with `docker rm {}`",
                users.join(" ")
            )));
        }
        Ok(None)
    }

    /// Lists the ids of the containers that have a volume.
    pub(crate) fn volume_users(&self, name: &str) -> Vec<String> {
        let user = |record: &ContainerRecord| record.volumes().any(|volume| volume == name).then(|| record.id.clone());
        self.containers().iter().filter_map(|container| container.read(user)).collect()
    }

    /// Creates a volume, or returns the one that has its name.
    pub(crate) async fn create_volume(self: &Arc<Self>, spec: VolumeSpec) -> Result<Arc<VolumeRecord>> {
        let is_anonymous = spec.name.is_empty();
        if !is_anonymous {
            self.check_volume_name_is_free(&spec.name).await?;
        }
        let spec = if is_anonymous { VolumeSpec { name: self.new_id(), ..spec } } else { spec };

        let _volumes = self.volume_lock.lock().await;
        let engine = Arc::clone(self);
        blocking(move || engine.ensure_volume(spec, is_anonymous)).await
    }

    /// The caller holds `volume_lock`. Blocks.
    fn ensure_volume(&self, mut spec: VolumeSpec, is_anonymous: bool) -> Result<Arc<VolumeRecord>> {
        spec::volumes::check(&spec)?;
        if let Some(existing) = self.find_volume(&spec.name)? {
            return Ok(existing);
        }
        if is_anonymous {
            spec.labels.insert(ANONYMOUS.to_owned(), String::new());
        }

        let name = spec.name.clone();
        let record = Arc::new(VolumeRecord { spec, created: time::now(), is_shared: false, mounting: Arc::default() });
        let stored = self.volume_files.stage(&name, &record).and_then(|directory| {
            create_data_directory(&directory.join(DATA)).map_err(Error::system(format!("create volume {name}")))?;
            self.volume_files.commit(&name)
        });
        stored.inspect_err(|_| log_failure(self.volume_files.discard(&name)))?;

        self.objects().volumes.insert(name.clone(), Arc::clone(&record));
        self.events.publish("volume", "create", &name, Labels::new(), &[("driver", "local")]);
        Ok(record)
    }

    /// Creates the missing volumes of a new container, and fills the empty ones from its image, whose first layer is
    /// the topmost. File systems and subpaths are filled at each start instead. `mount_point` is an empty directory.
    /// The caller holds `volume_lock`. Blocks.
    pub(crate) fn prepare_volumes(
        &self,
        container: &ContainerRecord,
        layers: &[PathBuf],
        mount_point: &Path,
    ) -> Result<()> {
        for mount in &container.mounts {
            let MountSource::Volume { spec, is_anonymous, no_copy, .. } = &mount.source else { continue };
            let volume = self.ensure_volume(spec.clone(), *is_anonymous)?;
            if volume.file_system().is_some() || mount.subpath().is_some() {
                continue;
            }
            let data = self.intact_volume_source(&volume)?;

            let prepare = || {
                if container.kind == SandboxKind::Wasm && Storage::of(&volume.spec) == Storage::Own && is_empty(&data)?
                {
                    open_to_all(&data)?;
                }
                populate_volume(if *no_copy { &[] } else { layers }, mount_point, &mount.destination, &data)
            };
            prepare().map_err(Error::system(format!("prepare volume {} in {}", spec.name, data.display())))?;
        }
        Ok(())
    }

    pub(crate) async fn remove_volume(self: &Arc<Self>, name: &str) -> Result<()> {
        self.check_no_containers(name)?;
        self.release_volume(name).await?;

        let _volumes = self.volume_lock.lock().await;
        let (engine, name) = (Arc::clone(self), name.to_owned());
        blocking(move || engine.delete_volume(&name)).await
    }

    fn check_no_containers(&self, name: &str) -> Result<()> {
        match self.volume_users(name).as_slice() {
            [] => Ok(()),
            users => Err(Error::Conflict(format!("remove {name}: volume is in use - [{}]", users.join(", ")))),
        }
    }

    /// Deletes a volume that no container or service has. The caller holds `volume_lock`. Blocks.
    pub(crate) fn delete_volume(&self, name: &str) -> Result<()> {
        self.check_no_containers(name)?;
        if self.volume(name)?.is_shared {
            return Err(Error::Conflict(format!("remove {name}: volume is in use by a service")));
        }

        // Another volume with this name must not find the file system of this one.
        if self.volume(name)?.file_system().is_some() {
            mounted::unmount(&self.mount_point(name)).map_err(Error::system(format!("unmount volume {name}")))?;
        }
        let deleted = self.volume_files.delete(name);
        if !self.volume_files.directory(name).exists() {
            self.objects().volumes.remove(name);
            self.events.publish("volume", "destroy", name, Labels::new(), &[("driver", "local")]);
        }
        deleted
    }

    /// Removes the unused volumes that match filters, named ones only with `all`. Returns their names and bytes.
    pub(crate) async fn prune_volumes(self: &Arc<Self>, filters: &Filters, all: bool) -> Result<(Vec<String>, u64)> {
        if let Some(warning) = self.warnings.first() {
            return Err(Error::Conflict(format!("cannot tell which volumes are in use, because {warning}")));
        }

        let (mut names, mut bytes) = (Vec::new(), 0);
        for volume in self.volumes() {
            let VolumeSpec { name, labels, .. } = &volume.spec;
            if !(all || labels.contains_key(ANONYMOUS))
                || !filters.allows_labels(labels)
                || !self.volume_users(name).is_empty()
            {
                continue;
            }

            let size = disk_usage(self.volume_files.directory(name).join(DATA)).await?;
            match self.remove_volume(name).await {
                Ok(()) => {
                    names.push(name.clone());
                    bytes += size;
                }
                // A service uses it, or another client has used or removed it.
                Err(Error::Conflict(_) | Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((names, bytes))
    }
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_none())
}

fn create_data_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

/// Lets every user change a directory and all that is later created in it. Each run of a Wasm container has another
/// user, and only containers with the volume can reach it.
fn open_to_all(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o777))?;
    xattr::set(directory, "system.posix_acl_default", OPEN_ACL)
}
