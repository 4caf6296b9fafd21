//! Records of this machine's data directories, kept outside of them. Unlike the claims in `/run`, they survive a reboot, so
//! they tell of a cluster that has not started yet, and of one whose disk is not mounted.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use seam::Disk;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::has_cluster;
use crate::roles::leftovers::names_in;

/// Directory with one file for each data directory. It is not in the default one, which may be on a disk of its own.
const DIRECTORY: &str = "/var/lib/bireme-instances";
/// Version of a record's format.
const VERSION: u32 = 1;
/// Bytes of the hash of a data directory's path that name its record.
const NAME_BYTES: usize = 8;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    version: u32,
    data: PathBuf,
    slot: u8,
    /// Mount point of the file system that has the data directory.
    mount_point: PathBuf,
}

impl Record {
    fn read(file: &Path) -> anyhow::Result<Option<Self>> {
        let context = || format!("cannot read {}: delete it if the data directory's disk is mounted", file.display());
        match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.with_context(context)?).with_context(context),
        }
    }

    /// Whether the data directory was deleted, and is not just on a disk that is missing.
    fn is_obsolete(&self) -> bool {
        // Automounters remove the mount point itself, but not its parent.
        let is_unmounted = !is_mount_point(&self.mount_point) && self.mount_point.parent().is_some_and(Path::exists);
        !has_cluster(&self.data) && !is_unmounted
    }
}

fn file_of(data: &Path) -> PathBuf {
    let hash = Sha256::digest(data.as_os_str().as_encoded_bytes());
    Path::new(DIRECTORY).join(format!("{}.json", hex::encode(&hash[..NAME_BYTES])))
}

/// Whether a directory is the root, or on another file system than its parent.
fn is_mount_point(directory: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    device(directory).is_some_and(|own| directory.parent().and_then(device) != Some(own))
}

/// Records a data directory, unless its record is current.
pub(super) fn save(data: &Path, slot: u8) -> anyhow::Result<()> {
    let mount_point = data.ancestors().find(|directory| is_mount_point(directory)).unwrap_or(data).to_owned();
    let record = Record { version: VERSION, data: data.to_owned(), slot, mount_point };
    let file = file_of(data);
    if Record::read(&file).is_ok_and(|saved| saved.as_ref() == Some(&record)) {
        return Ok(());
    }

    let write = || {
        fs::create_dir_all(DIRECTORY)?;
        Disk::real().write_durably(&file, &serde_json::to_vec(&record)?)
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Refuses a data directory that is empty because its disk is not mounted.
pub(super) fn check_mounted(data: &Path) -> anyhow::Result<()> {
    let file = file_of(data);
    let Some(record) = Record::read(&file)? else { return Ok(()) };
    anyhow::ensure!(
        is_mount_point(&record.mount_point),
        "the data directory {} was on a file system at {}, which is not mounted: mount it, or delete {} to start \
         without that data",
        data.display(),
        record.mount_point.display(),
        file.display(),
    );
    Ok(())
}

/// Returns the slots of the recorded data directories, and removes the records of deleted ones.
pub(super) fn reserved_slots() -> anyhow::Result<BTreeSet<u8>> {
    let mut slots = BTreeSet::new();
    for name in names_in(Path::new(DIRECTORY))? {
        let file = Path::new(DIRECTORY).join(name);
        // A record that is damaged or cannot be removed must not keep other clusters from starting.
        let Ok(Some(record)) = Record::read(&file) else { continue };
        if !record.is_obsolete() || fs::remove_file(&file).is_err() {
            slots.insert(record.slot);
        }
    }
    Ok(slots)
}
