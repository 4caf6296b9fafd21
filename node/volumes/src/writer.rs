//! Writing the files of a volume, all exchanged at once.
//!
//! Programs that watch a mounted `ConfigMap` rely on this layout: files are in a directory named after the time of
//! writing, `..data` is a symbolic link to it, and every visible name is a link through `..data`. Renaming a new link
//! over `..data` exchanges everything in one step.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use file_io::file_tree::remove_tree;
use runtime_contract::id_map;
use std_ext::CollectBTree;

use crate::payload::{FileContent, Payload};

const DATA: &str = "..data";
const DATA_NEXT: &str = "..data_tmp";

/// Makes the directory contain exactly these files. `stamp` is unique for this call.
pub(super) fn write(dir: &Path, payload: &Payload, group: Option<u32>, stamp: &str) -> io::Result<()> {
    let current = match fs::read_link(dir.join(DATA)) {
        Ok(previous) if is_up_to_date(&dir.join(&previous), payload, group)? => previous,
        _ => {
            let name = PathBuf::from(format!("..{stamp}"));
            set_directory_permissions(dir, group)?;
            // Free the disk from a partial write. Errors of the cleanup are ignored: the first error is returned.
            write_version(dir, &name, payload, group).inspect_err(|_| drop(remove_tree(dir.join(&name))))?;
            name
        }
    };

    // Even if the files are up to date, because the write that exchanged them may have been interrupted here.
    update_links(dir, payload)?;
    remove_old_versions(dir, &current)
}

/// Writes the files to a new directory, and makes `..data` point to it.
fn write_version(dir: &Path, name: &Path, payload: &Payload, group: Option<u32>) -> io::Result<()> {
    let new_dir = dir.join(name);
    fs::create_dir(&new_dir)?;
    set_directory_permissions(&new_dir, group)?;
    payload.iter().try_for_each(|(path, content)| write_file(&new_dir, path, content, group))?;
    let new_link = dir.join(DATA_NEXT);
    remove_file(&new_link)?;
    symlink(name, &new_link)?;
    fs::rename(&new_link, dir.join(DATA))
}

/// Lets everybody enter a directory. With `fsGroup`, it and all that is created in it belong to the group.
fn set_directory_permissions(dir: &Path, group: Option<u32>) -> io::Result<()> {
    if group.is_some() {
        chown(dir, None, group).map_err(id_map::explain(0, group.unwrap_or(0)))?;
    }
    fs::set_permissions(dir, Permissions::from_mode(if group.is_some() { 0o2755 } else { 0o755 }))
}

/// Removes the directories of earlier writes, including interrupted ones.
fn remove_old_versions(dir: &Path, current: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() && name.to_string_lossy().starts_with("..") && name != current {
            remove_tree(entry.path())?;
        }
    }
    Ok(())
}

/// Whether a directory contains exactly these files.
fn is_up_to_date(dir: &Path, payload: &Payload, group: Option<u32>) -> io::Result<bool> {
    for (path, content) in payload {
        let path = dir.join(path);
        let is_same = match fs::metadata(&path) {
            Ok(metadata) => {
                metadata.permissions().mode() & 0o777 == file_mode(content, group)
                    && content.owner.is_none_or(|owner| owner == metadata.uid())
                    && fs::read(&path)? == content.bytes
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if !is_same {
            return Ok(false);
        }
    }
    Ok(count_files(dir)? == payload.len())
}

/// Number of files below a directory.
fn count_files(dir: &Path) -> io::Result<usize> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => entries?,
    };
    entries.into_iter().try_fold(0, |sum, entry| {
        let entry = entry?;
        Ok(sum + if entry.file_type()?.is_dir() { count_files(&entry.path())? } else { 1 })
    })
}

fn write_file(dir: &Path, path: &str, content: &FileContent, group: Option<u32>) -> io::Result<()> {
    let path = dir.join(path);
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
        let mut below = parent.ancestors().take_while(|ancestor| *ancestor != dir);
        below.try_for_each(|ancestor| set_directory_permissions(ancestor, group))?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    file.write_all(&content.bytes)?;
    if content.owner.is_some() || group.is_some() {
        chown(&path, content.owner, group).map_err(id_map::explain(content.owner.unwrap_or(0), group.unwrap_or(0)))?;
    }
    // Set after the creation, because the agent's umask would reduce the mode.
    fs::set_permissions(&path, Permissions::from_mode(file_mode(content, group)))
}

/// Permissions of a file. With `fsGroup`, the group may read it.
fn file_mode(content: &FileContent, group: Option<u32>) -> u32 {
    if group.is_some() { content.mode | 0o440 } else { content.mode }
}

/// Makes every visible name a link through `..data`, and removes names without a file.
fn update_links(dir: &Path, payload: &Payload) -> io::Result<()> {
    let names: BTreeSet<&str> = payload.keys().filter_map(|path| path.split('/').next()).collect_btree();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // A directory is the mount point of another volume.
        if entry.file_type()?.is_symlink() && !name.starts_with("..") && !names.contains(name.as_ref()) {
            remove_file(&entry.path())?;
        }
    }
    for name in names {
        match symlink(Path::new(DATA).join(name), dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
