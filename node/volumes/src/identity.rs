//! Recognizes the storage of a PersistentVolume without writing anything into it.
//!
//! A directory is identified by its inode number and creation time. Unlike the device number, both survive a reboot.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use api::storage::UseRecord;

/// Prefix of the identity of a directory.
pub(super) const DIRECTORY_PREFIX: &str = "dir-";

/// The storage that is at a path now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    /// Identity of the directory or file system, as in the record of its use.
    pub identity: String,
    /// Whether it is known to hold data, so that it can be a restored copy.
    pub has_data: bool,
}

impl Storage {
    /// Inspects a path, following symbolic links. Returns `None` if it does not exist.
    pub(crate) fn at(path: &Path) -> io::Result<Option<Self>> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };

        Ok(Some(if metadata.is_dir() {
            Self { identity: format!("{DIRECTORY_PREFIX}{}", inode(&metadata)), has_data: has_entries(path)? }
        } else if metadata.is_file() {
            Self { identity: format!("file-{}", inode(&metadata)), has_data: metadata.len() > 0 }
        } else {
            // Sockets and device files are created again at each boot.
            Self { identity: "special".to_owned(), has_data: false }
        }))
    }
}

fn inode(metadata: &Metadata) -> String {
    // Some file systems, such as NFS, report no creation time.
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    format!("{}-{}", metadata.ino(), created.unwrap_or_default().as_nanos())
}

/// Whether a directory is known to contain more than a new file system does.
fn has_entries(path: &Path) -> io::Result<bool> {
    match list_for_data(path) {
        // A pod can use a volume that root cannot list, such as an NFS export with `root_squash`.
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) => Ok(false),
        listed => listed,
    }
}

fn list_for_data(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        if entry?.file_name() != "lost+found" {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reason why the storage at a volume's path must not be used. The message continues a sentence about the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The path is missing, and the volume has been used.
    #[error("does not exist, but the volume has been in use")]
    Missing,
    /// The path is missing, and no record says whether the volume has been used.
    #[error("does not exist, but the volume may have been in use before the node was upgraded")]
    MissingWithoutRecord,
    /// Other storage is at the path.
    #[error("is not the directory or file system that has been in use, and shows none of its files")]
    Replaced,
    /// An earlier copy is at the path.
    #[error("is an earlier copy of the volume, and lacks everything that was written to the copy that replaced it")]
    Outdated,
    /// The disk with the node's volumes is missing.
    #[error("does not exist, and neither does the disk that held the node's volumes")]
    DiskAway,
}

/// Compares the storage that was found with the record of its use. Without a record, the volume may have been used.
pub(crate) fn detect_loss(record: Option<&UseRecord>, found: Option<&Storage>) -> Option<Loss> {
    match (record, found) {
        (Some(UseRecord::Never), _) | (None, Some(_)) => None,
        (None, None) => Some(Loss::MissingWithoutRecord),
        (Some(UseRecord::Used { .. }), None) => Some(Loss::Missing),
        (Some(UseRecord::Used { current, .. }), Some(found)) if *current == found.identity => None,
        (Some(UseRecord::Used { .. }), Some(found)) if !found.has_data => Some(Loss::Replaced),
        (Some(UseRecord::Used { former, .. }), Some(found)) => {
            (former.as_ref() == Some(&found.identity)).then_some(Loss::Outdated)
        }
    }
}

/// Returns the record after `found` has been put to use.
pub(crate) fn next_record(record: Option<&UseRecord>, found: Storage) -> UseRecord {
    match record {
        Some(record) if record.current() == Some(found.identity.as_str()) => record.clone(),
        _ => {
            UseRecord::Used { current: found.identity, former: record.and_then(UseRecord::current).map(str::to_owned) }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_directory_that_cannot_be_listed_is_still_recognized() {
        // Another user must be able to reach it, whatever TMPDIR is.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o700)).unwrap();
        let record = next_record(None, Storage::at(dir.path()).unwrap().unwrap());

        let path = dir.path().to_owned();
        let squashed = std::thread::spawn(move || {
            nix::unistd::setfsuid(nix::unistd::Uid::from_raw(65534));
            Storage::at(&path).unwrap()
        });

        assert_eq!(detect_loss(Some(&record), squashed.join().unwrap().as_ref()), None);
    }

    #[test]
    fn only_the_recorded_storage_or_a_new_copy_with_data_is_used() {
        for (record, found, expected) in [
            (Some("never"), None, None),
            (Some("never"), Some(("a", true)), None),
            (None, Some(("a", false)), None),
            (None, None, Some(Loss::MissingWithoutRecord)),
            (Some("a"), Some(("a", false)), None),
            (Some("a"), Some(("b", true)), None),
            (Some("a"), Some(("b", false)), Some(Loss::Replaced)),
            (Some("a"), None, Some(Loss::Missing)),
            (Some(""), None, Some(Loss::Missing)),
            (Some("b a"), Some(("a", true)), Some(Loss::Outdated)),
        ] {
            let found = found.map(|(identity, has_data)| Storage { identity: identity.to_owned(), has_data });
            let loss = detect_loss(record.map(UseRecord::parse).as_ref(), found.as_ref());
            assert_eq!(loss, expected, "{record:?} {found:?}");
        }
    }
}
