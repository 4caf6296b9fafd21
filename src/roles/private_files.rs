//! Files and directories that only their owner can read.

use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::Context;

pub(crate) fn private_dir(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
        .with_context(|| format!("cannot set the permissions of {}", dir.display()))
}

/// Writes a file that holds a private key. Only its owner can read it, from the first byte.
pub(crate) fn write_private(path: &Path, text: &str) -> anyhow::Result<()> {
    replace(path, text, |_| Ok(()))
}

/// The same as [`write_private`], for a file that a start cannot write again. A power failure does not leave it empty.
pub(crate) fn write_private_durably(path: &Path, text: &str) -> anyhow::Result<()> {
    replace(path, text, std::fs::File::sync_all)
}

fn replace(path: &Path, text: &str, sync: fn(&std::fs::File) -> std::io::Result<()>) -> anyhow::Result<()> {
    let partial = path.with_extension("partial");
    let write = || {
        std::fs::remove_file(&partial).or_else(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })?;
        let mut file = std::fs::File::options().create_new(true).write(true).mode(0o600).open(&partial)?;
        std::io::Write::write_all(&mut file, text.as_bytes())?;
        sync(&file)?;
        std::fs::rename(&partial, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
