//! Files in the agent's directory that restrict access, so that their loss must not look like a new node.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Directory beside such a file, with an empty file of the same name.
const DIR: &str = "required";

fn marker(file: &Path) -> PathBuf {
    file.with_file_name(DIR).join(file.file_name().unwrap_or_default())
}

/// Whether the file has existed on this node.
pub fn is_required(file: &Path) -> bool {
    marker(file).exists()
}

/// Records that the file exists, so that a later agent notices if it is missing.
pub fn require(file: &Path) {
    let marker = marker(file);
    if marker.exists() {
        return;
    }
    let create = || -> io::Result<()> {
        marker.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create(&marker).map(drop)
    };
    if let Err(error) = create() {
        tracing::warn!(%error, file = %marker.display(), "cannot create a marker file; trying again at the next start");
    }
}
