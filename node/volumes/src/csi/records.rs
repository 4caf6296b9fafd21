//! The durable record of each volume: the calls that may have had an effect, and so need their reverse calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use api::storage::{CsiSource, sha256_hex};
use file_io::file_tree::entries;
use runtime_contract::runfile;
use seam::blocking;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::{CsiError, CsiVolumes, VolumeState};
use crate::context::Context;

/// The record of one volume. Paths are relative to the kubelet directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeRecord {
    pub driver: String,
    pub handle: String,
    /// Whether the Node lists it in `volumesInUse`.
    pub is_attached: bool,
    /// The path at which it may be staged.
    pub staging: Option<PathBuf>,
    /// Its users, by their target paths. The record exists as long as there is one.
    pub publications: BTreeMap<PathBuf, Publication>,
}

/// The use of a volume by a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Publication {
    /// Uid of the pod.
    pub pod: String,
    pub may_be_published: bool,
}

impl VolumeRecord {
    fn unique_name(&self) -> String {
        CsiSource { driver: self.driver.clone(), handle: self.handle.clone(), ..CsiSource::default() }.unique_name()
    }
}

impl CsiVolumes {
    /// Reads the records in a directory. None of their steps counts as confirmed.
    ///
    /// # Errors
    /// If a record is damaged: its volume could be detached while it is mounted.
    pub fn open(dir: &Path) -> Result<Self, CsiError> {
        let opened = Self { dir: dir.to_owned(), ..Self::default() };
        for file in entries(dir)?.iter().filter(|file| file.extension().is_some_and(|end| end == "json")) {
            if let Some(record) = runfile::read::<VolumeRecord>(file)? {
                opened.volumes().insert(record.unique_name(), VolumeState { record, ..VolumeState::default() });
            }
        }
        Ok(opened)
    }

    /// Returns the unique names of the volumes that must stay attached.
    pub fn in_use(&self) -> BTreeSet<String> {
        self.volumes()
            .iter()
            .filter(|(_, volume)| volume.record.is_attached)
            .map(|(name, _)| name.clone())
            .collect_btree()
    }

    /// Returns the record of a volume; an empty one if the node does not use it.
    pub(super) fn record(&self, name: &str) -> VolumeRecord {
        self.volumes().get(name).map(|volume| volume.record.clone()).unwrap_or_default()
    }
}

/// Changes the record of a volume, first on disk. The caller holds the volume's lock.
pub(super) async fn update(
    context: &Context,
    name: &str,
    change: impl FnOnce(&mut VolumeRecord),
) -> Result<(), CsiError> {
    let csi = &context.csi;
    let before = csi.record(name);
    let mut record = before.clone();
    change(&mut record);
    if record == before {
        return Ok(());
    }

    let (dir, file, stored) = (csi.dir.clone(), csi.dir.join(format!("{}.json", sha256_hex(&[name]))), record.clone());
    blocking(move || -> Result<(), CsiError> {
        if stored.publications.is_empty() {
            fs::remove_file(&file)?;
            return Ok(file_io::sync_directory(&dir)?);
        }
        if !dir.exists() {
            fs::create_dir_all(&dir)?;
            file_io::sync_parent(&dir)?;
        }
        Ok(runfile::write_durably(&file, &stored)?)
    })
    .await?;

    if record.publications.is_empty() {
        csi.volumes().remove(name);
    } else {
        csi.volumes().entry(name.to_owned()).or_default().record = record;
    }
    context.node_status.update_volumes_in_use(csi);
    Ok(())
}
