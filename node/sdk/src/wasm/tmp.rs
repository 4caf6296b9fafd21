//! The `/tmp` of a program that `wasm run` runs.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use file_io::file_tree::{SharedTempDir, remove_tree};
use wasm::Preopen;

/// Temporary directory of a running program. It is removed when dropped; after Ctrl-C or a crash, by the next run.
#[derive(Debug)]
pub(super) struct TmpDirectory {
    _directory: SharedTempDir,
    /// Tells other runs that the directory is in use.
    _lock: File,
}

impl TmpDirectory {
    /// Creates a directory below `cache` and adds it to the preopens, if the program needs one.
    pub(super) fn add(cache: &Path, imports: &[String], preopens: &mut Vec<Preopen>) -> io::Result<Option<Self>> {
        if !wasm::needs_tmp(imports, preopens.iter().map(|preopen| Path::new(&preopen.guest))) {
            return Ok(None);
        }

        // The parent's lock keeps another run from removing the new directory before it is locked.
        let parent = cache.join("tmp");
        fs::create_dir_all(&parent)?;
        let parent_lock = File::open(&parent)?;
        parent_lock.lock()?;
        remove_abandoned(&parent)?;

        let directory = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(&parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        preopens.push(Preopen { host: directory.path().to_owned(), guest: wasm::TMP.to_owned(), read_only: false });
        Ok(Some(Self { _directory: directory.into(), _lock: lock }))
    }
}

fn remove_abandoned(parent: &Path) -> io::Result<()> {
    for entry in fs::read_dir(parent)? {
        let path = entry?.path();
        if File::open(&path).is_ok_and(|directory| directory.try_lock().is_ok()) {
            // What cannot be removed does not keep this program from running.
            drop(remove_tree(&path));
        }
    }
    Ok(())
}
