//! Volumes: directories of the engine that outlive containers.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::linux::copy_image_directories;
use runtime_contract::SandboxKind;
use runtime_contract::file_tree::remove_tree;
use serde::{Deserialize, Serialize};

use crate::containers::ContainerRecord;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::filters::Filters;
use crate::model::{Labels, VolumeSpec};
use crate::spec::mounts::MountSource;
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
}

impl VolumeRecord {
    /// Returns the directory of the node that the volume stands for, if it was created with `o=bind`.
    fn device(&self) -> Option<&Path> {
        self.spec.driver_opts.get("device").map(Path::new)
    }
}

fn check_spec(spec: &VolumeSpec) -> Result<()> {
    spec::check_name("volume", &spec.name)?;
    if !matches!(spec.driver.as_str(), "" | "local") {
        return Err(Error::NotFound(format!(
            "volume driver {:?} not found: Bireme has only the driver local",
            spec.driver
        )));
    }

    let option = |name: &str| spec.driver_opts.get(name).map_or("", String::as_str);
    let flags: Vec<&str> = option("o").split(',').filter(|flag| *flag != "rw").collect();
    let is_bind = matches!(flags[..], ["bind" | "rbind"])
        && option("device").starts_with('/')
        && spec.driver_opts.keys().all(|name| ["type", "o", "device"].contains(&name.as_str()));
    match spec.driver_opts.is_empty() || is_bind {
        true => Ok(()),
        false => Err(Error::unsupported("other volume options than type=none, o=bind and device=/a/directory")),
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
        volume.device().map_or_else(|| self.volume_files.directory(&volume.spec.name).join(DATA), Path::to_owned)
    }

    /// Lists the ids of the containers that have a volume, and whether each runs.
    pub(crate) fn volume_users(&self, name: &str) -> Vec<(String, bool)> {
        let user = |record: &ContainerRecord| {
            record.volumes().any(|volume| volume == name).then(|| (record.id.clone(), record.state.run.is_some()))
        };
        self.containers().iter().filter_map(|container| container.read(user)).collect()
    }

    /// Creates a volume, or returns the one that has its name.
    pub(crate) async fn create_volume(self: &Arc<Self>, spec: VolumeSpec) -> Result<Arc<VolumeRecord>> {
        let is_anonymous = spec.name.is_empty();
        let spec = if is_anonymous { VolumeSpec { name: self.new_id(), ..spec } } else { spec };

        let _volumes = self.volume_lock.lock().await;
        let engine = Arc::clone(self);
        blocking(move || engine.ensure_volume(spec, is_anonymous)).await
    }

    /// The caller holds `volume_lock`. Blocks.
    fn ensure_volume(&self, mut spec: VolumeSpec, is_anonymous: bool) -> Result<Arc<VolumeRecord>> {
        check_spec(&spec)?;
        if let Ok(existing) = self.volume(&spec.name) {
            return Ok(existing);
        }
        if is_anonymous {
            spec.labels.insert(ANONYMOUS.to_owned(), String::new());
        }

        let name = spec.name.clone();
        let record = Arc::new(VolumeRecord { spec, created: time::now() });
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
    /// the topmost. `mount_point` is an empty directory. The caller holds `volume_lock`. Blocks.
    pub(crate) fn prepare_volumes(
        &self,
        container: &ContainerRecord,
        layers: &[PathBuf],
        mount_point: &Path,
    ) -> Result<()> {
        for mount in &container.mounts {
            let MountSource::Volume { spec, is_anonymous, no_copy } = &mount.source else { continue };
            let volume = self.ensure_volume(spec.clone(), *is_anonymous)?;
            let data = self.volume_source(&volume);
            let failed = || Error::system(format!("prepare volume {} in {}", spec.name, data.display()));
            if fs::read_dir(&data).map_err(failed())?.next().is_some() {
                continue;
            }

            let fill = |directory: &Path| {
                if container.kind == SandboxKind::Wasm && volume.device().is_none() {
                    open_to_all(directory)?;
                }
                match *no_copy || layers.is_empty() {
                    true => Ok(()),
                    false => copy_image_directories(layers, mount_point, &[(&mount.destination, directory)]),
                }
            };
            let is_mounted = volume.device().is_some() || self.volume_users(&spec.name).iter().any(|(_, runs)| *runs);
            if is_mounted { fill(&data) } else { replace_empty(&data, fill) }.map_err(failed())?;
        }
        Ok(())
    }

    pub(crate) async fn remove_volume(self: &Arc<Self>, name: &str) -> Result<()> {
        let _volumes = self.volume_lock.lock().await;
        let (engine, name) = (Arc::clone(self), name.to_owned());
        blocking(move || engine.delete_volume(&name)).await
    }

    /// Deletes a volume that no container has. The caller holds `volume_lock`. Blocks.
    pub(crate) fn delete_volume(&self, name: &str) -> Result<()> {
        self.volume(name)?;
        let users: Vec<String> = self.volume_users(name).into_iter().map(|(id, _)| id).collect();
        if !users.is_empty() {
            return Err(Error::Conflict(format!("remove {name}: volume is in use - [{}]", users.join(", "))));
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
                // Another client has used or removed it.
                Err(Error::Conflict(_) | Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((names, bytes))
    }
}

fn create_data_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

/// Replaces an empty directory by one that `fill` has filled, so that a crash leaves no half of the files.
fn replace_empty(directory: &Path, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new = directory.with_extension("new");
    remove_tree(&new)?;
    create_data_directory(&new)?;

    let attributes = || fs::metadata(&new).map(|new| (new.mode(), new.uid(), new.gid()));
    let fresh = attributes()?;
    let filled = fill(&new).and_then(|()| {
        // If the image has nothing there, the volume keeps the owner and mode that an earlier container gave it.
        let is_unchanged = attributes()? == fresh && fs::read_dir(&new)?.next().is_none();
        if is_unchanged { Ok(()) } else { fs::rename(&new, directory) }
    });
    filled.and(remove_tree(&new))
}

/// Lets every user change a directory and all that is later created in it. Each run of a Wasm container has another
/// user, and only containers with the volume can reach it.
fn open_to_all(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o777))?;
    xattr::set(directory, "system.posix_acl_default", OPEN_ACL)
}
