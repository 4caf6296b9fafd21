//! The engine's part in backups and restores of its volumes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use runtime_contract::ContainerId;
use std_ext::CollectBTree;

use super::is_empty;
use super::shared::EngineVolumes;
use crate::containers::Phase;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::model::{Labels, VolumeSpec};
use crate::spec;
use crate::spec::volumes::Storage;
use crate::storage::private_directory;

/// A volume, as a backup sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSummary {
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: Labels,
    /// Whether its files are outside the engine's directory.
    pub is_external: bool,
    /// IDs of the containers that have it.
    pub containers: Vec<String>,
}

/// A running container with its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeUser {
    /// Its ID in the runtime.
    pub id: ContainerId,
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: Labels,
    /// Names of its volumes.
    pub volumes: Vec<String>,
    /// Whether it is paused.
    pub is_paused: bool,
}

/// New files for a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeReplacement {
    /// Name of the volume.
    pub name: String,
    /// Its labels, if it has to be created.
    pub labels: Labels,
    /// The directory with the files.
    pub copy: PathBuf,
}

impl EngineVolumes {
    /// Lists all volumes. Those whose record is damaged are included, so that a backup cannot miss them silently.
    ///
    /// # Errors
    /// The directory of the volumes cannot be read.
    pub async fn list(&self) -> Result<Vec<VolumeSummary>> {
        let engine = Arc::clone(&self.0);
        blocking(move || {
            let mut names = engine.volume_files.names()?;
            names.extend(engine.volumes().iter().map(|volume| volume.spec.name.clone()));
            names.sort();
            names.dedup();

            let summarize = |name: String| {
                let spec = engine.volume(&name).map(|volume| volume.spec.clone()).unwrap_or_default();
                let (is_external, containers) = (Storage::of(&spec) != Storage::Own, engine.volume_users(&name));
                VolumeSummary { name, labels: spec.labels, is_external, containers }
            };
            Ok(names.into_iter().map(summarize).collect())
        })
        .await
    }

    /// Lists the running containers.
    #[must_use]
    pub fn running_containers(&self) -> Vec<VolumeUser> {
        let user = |container: &Arc<crate::containers::Container>| {
            let id = container.running().ok()?.container;
            Some(container.read(|record| VolumeUser {
                id,
                name: record.name.clone(),
                labels: record.config.labels.clone(),
                volumes: record.volumes().map(str::to_owned).collect(),
                is_paused: record.state.phase == Phase::Paused,
            }))
        };
        self.0.containers().iter().filter_map(user).collect()
    }

    /// Creates a directory for the restored files of a volume. The caller deletes it.
    ///
    /// # Errors
    /// The files of the volume are not the engine's.
    pub async fn stage_restore(&self, name: &str) -> Result<PathBuf> {
        spec::check_name("volume", name)?;
        let (engine, name) = (Arc::clone(&self.0), name.to_owned());
        blocking(move || {
            engine.check_replaceable(&name, true)?;
            let staged = engine.volume_files.spare(&engine.new_id());
            private_directory(&staged).map_err(Error::system(format!("create {}", staged.display())))?;
            Ok(staged)
        })
        .await
    }

    /// Creates volumes if necessary, and exchanges the directories of all with their copies, or of none.
    ///
    /// # Errors
    /// The files of a volume may not be replaced, or a container runs with them.
    pub async fn finish_restore(&self, volumes: Vec<VolumeReplacement>, overwrite: bool) -> Result<()> {
        let engine = Arc::clone(&self.0);
        let in_use = |id: &str| Error::Conflict(format!("container {id} uses the volume: stop it first"));
        let list_users = || volumes.iter().flat_map(|it| engine.volume_users(&it.name)).collect_btree::<BTreeSet<_>>();
        for volume in &volumes {
            engine.check_volume_name_is_free(&volume.name).await?;
        }

        // With their locks, the containers of the volumes cannot start during the exchange.
        let (users, mut locks) = (list_users(), Vec::new());
        for id in &users {
            let container = engine.container(id)?;
            locks.push(container.lock().await?);
            if container.running().is_ok() {
                return Err(in_use(id));
            }
        }
        let _volumes = self.0.volume_lock.lock().await;
        if let Some(id) = list_users().difference(&users).next() {
            return Err(in_use(id));
        }

        blocking(move || {
            volumes.iter().try_for_each(|volume| engine.check_replaceable(&volume.name, overwrite))?;
            let mut pairs = Vec::new();
            for VolumeReplacement { name, labels, copy } in volumes {
                let spec = VolumeSpec { name, labels, ..VolumeSpec::default() };
                pairs.push((copy, engine.volume_source(&*engine.ensure_volume(spec, false)?)));
            }

            for (position, (copy, data)) in pairs.iter().enumerate() {
                exchange(copy, data).inspect_err(|_| {
                    pairs[..position].iter().for_each(|(copy, data)| log_failure(exchange(data, copy)));
                })?;
            }
            let mut paths = pairs.iter().flat_map(|(copy, data)| [copy, data]);
            paths.try_for_each(|path| file_io::sync_parent(path)).map_err(Error::system("sync the volumes"))
        })
        .await
    }
}

/// Moves a directory to a path, and the one that was there, if any, in the other direction.
fn exchange(from: &Path, to: &Path) -> Result<()> {
    let flags = if to.exists() { RenameFlags::RENAME_EXCHANGE } else { RenameFlags::RENAME_NOREPLACE };
    let renamed: std::io::Result<()> = renameat2(AT_FDCWD, from, AT_FDCWD, to, flags).map_err(Into::into);
    renamed.map_err(Error::system(format!("replace {}", to.display())))
}

impl Engine {
    /// Refuses to replace files without permission, or files that are not the engine's. Blocks.
    fn check_replaceable(&self, name: &str, overwrite: bool) -> Result<()> {
        let Some(volume) = self.find_volume(name)? else { return Ok(()) };
        if Storage::of(&volume.spec) != Storage::Own {
            return Err(Error::Conflict(format!("volume {name} now has driver options: remove it first")));
        }

        let data = self.volume_source(&volume);
        let has_data = data.exists() && !is_empty(&data).map_err(Error::system(format!("read volume {name}")))?;
        if has_data && !overwrite {
            return Err(Error::Conflict("the volume has data: pass --overwrite to replace it".to_owned()));
        }
        Ok(())
    }
}
