//! Files and directories that only their owner can read.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;

pub(crate) fn private_dir(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
        .with_context(|| format!("cannot set the permissions of {}", dir.display()))
}

/// Writes a file that holds a private key. Only its owner can read it, from the first byte.
pub(crate) fn write_private(path: &Path, text: &str) -> anyhow::Result<()> {
    file_io::write_atomically(path, text.as_bytes(), file_io::OWNER_ONLY)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// The same as [`write_private`], for a file that a start cannot write again. It survives a power failure.
pub(crate) fn write_private_durably(path: &Path, text: &str) -> anyhow::Result<()> {
    file_io::write_durably(path, text.as_bytes(), file_io::OWNER_ONLY)
        .with_context(|| format!("cannot write {}", path.display()))
}
