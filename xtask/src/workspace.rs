//! Paths of the workspace and its target directory.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::architecture::Architecture;

/// Paths of the workspace, and the architecture to build it for.
#[derive(Clone, Debug)]
pub(crate) struct Workspace {
    /// Folder of the root `Cargo.toml`.
    pub(crate) root: PathBuf,
    /// Cargo's target directory.
    pub(crate) target: PathBuf,
    pub(crate) architecture: Architecture,
}

impl Workspace {
    /// Finds the paths from the variables that cargo sets.
    pub(crate) fn find() -> anyhow::Result<Self> {
        let package = std::env::var_os("CARGO_MANIFEST_DIR").context("run this as `cargo xtask`")?;
        let root = Path::new(&package).parent().context("xtask is not in a workspace")?.to_owned();
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |dir| root.join(dir));
        Ok(Self { root, target, architecture: Architecture::HOST })
    }

    /// Returns the same workspace, whose builds and packages are for another architecture.
    pub(crate) fn for_architecture(&self, architecture: Architecture) -> Self {
        Self { architecture, ..self.clone() }
    }

    /// Folder of the tools for tests, which `tests/support` uses too.
    pub(crate) fn tools(&self) -> PathBuf {
        self.target.join("tools")
    }
}
