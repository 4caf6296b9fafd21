//! Small files that record facts about repositories. Each is written completely or not at all.

use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// Creates an empty directory, and removes an existing one with its files.
pub(super) fn recreate_dir(dir: &Path) -> io::Result<()> {
    file_io::file_tree::remove_tree(dir)?;
    std::fs::create_dir_all(dir)
}

/// Writes a file durably. `partial` is a directory on the same file system.
pub(super) fn write(partial: &Path, path: &Path, text: &str) -> io::Result<()> {
    create_parent(path)?;
    // The temporary name is unique, because two threads may write the same file at once.
    let mut file = tempfile::NamedTempFile::new_in(partial)?;
    file.write_all(text.as_bytes())?;
    file_io::rename_durably(file.as_file(), file.path(), path)
}

/// Opens a file, and creates it if it does not exist.
pub(super) fn touch(path: &Path) -> io::Result<std::fs::File> {
    create_parent(path)?;
    std::fs::File::options().create(true).truncate(false).write(true).open(path)
}

/// Durably creates the missing directories above a file.
fn create_parent(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|directory| !directory.exists()).collect();
    missing.first().map_or(Ok(()), std::fs::create_dir_all)?;
    missing.into_iter().try_for_each(file_io::sync_parent)
}

/// Reads a file, if it exists.
pub(super) fn read(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if absent(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes a file. Returns whether it existed.
pub(super) fn remove(path: &Path) -> io::Result<bool> {
    match std::fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if absent(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Lists the names in a directory, sorted. There are none if the directory does not exist.
pub(super) fn list(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if absent(&error) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut names = entries
        .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

fn absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
