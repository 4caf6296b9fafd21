//! Checks that a start can write the files and directories that the settings name.

use std::path::Path;

use anyhow::{Context, ensure};
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, Gid, Uid, faccessat, setfsgid, setfsuid};
use runtime_contract::privileges::Privileges;

use crate::roles::up::SERVER_USER;

/// The access that creating a file in a directory needs.
const CREATE: AccessFlags = AccessFlags::W_OK.union(AccessFlags::X_OK);

/// Checks an absolute directory that is created if it is missing.
pub(super) fn check_directory(directory: &Path) -> anyhow::Result<()> {
    check_access(nearest_directory(directory)?, CREATE)
}

/// Checks the kubeconfig's path. A start creates only the data directory for it.
pub(super) fn check_kubeconfig(file: &Path, data: &Path) -> anyhow::Result<()> {
    let file = std::path::absolute(file)?;
    let directory = directory_of(&file)?;
    let is_created = std::path::absolute(data)?.starts_with(directory);
    ensure!(is_created || directory.exists(), "the directory {} does not exist: create it", directory.display());
    check_directory(directory)
}

/// Checks the absolute path of a file to which the server appends. A missing directory is created for its user.
pub(super) fn check_server_log(file: &Path, privileges: Privileges) -> anyhow::Result<()> {
    let directory = directory_of(file)?;
    let (path, access) = match (file.exists(), directory.is_dir()) {
        (true, _) => (file, AccessFlags::W_OK),
        (false, true) => (directory, CREATE),
        (false, false) => {
            check_directory(directory)?;
            (nearest_directory(directory)?, AccessFlags::X_OK)
        }
    };
    if privileges != Privileges::Root {
        return check_access(path, access);
    }

    // These IDs belong to a thread, and end with it.
    let as_server = || {
        setfsgid(Gid::from_raw(SERVER_USER));
        setfsuid(Uid::from_raw(SERVER_USER));
        check_access(path, access)
    };
    let result = std::thread::scope(|scope| scope.spawn(as_server).join());
    let result = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    result.with_context(|| format!("the API server runs as user {SERVER_USER}, which needs access"))
}

/// Returns the directory of a path at which a file is created.
pub(super) fn directory_of(file: &Path) -> anyhow::Result<&Path> {
    let directory = file.parent().filter(|_| !file.is_dir());
    directory.with_context(|| format!("{} is a directory: add a file name", file.display()))
}

/// Returns the longest part of an absolute path that exists, which must be a directory.
fn nearest_directory(path: &Path) -> anyhow::Result<&Path> {
    let nearest = path.ancestors().find(|path| path.exists()).unwrap_or(path);
    ensure!(nearest.is_dir(), "{} is not a directory: choose another path", nearest.display());
    Ok(nearest)
}

fn check_access(path: &Path, access: AccessFlags) -> anyhow::Result<()> {
    faccessat(AT_FDCWD, path, access, AtFlags::AT_EACCESS)
        .with_context(|| format!("cannot write to {}", path.display()))
}
