//! Installs programs of conda-forge, for tests that need newer ones than Debian has.

use std::path::Path;

use crate::process;

/// Installs packages, given as `NAME=VERSION`, in a directory of their own.
pub(crate) fn install(prefix: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let mut install = std::process::Command::new("micromamba");
    install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(prefix);
    process::run(install.args(packages))
}
