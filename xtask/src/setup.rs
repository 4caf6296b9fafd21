//! Installation of the requirements of each task. It changes nothing if all are installed.

use anyhow::Context;

use crate::packages::{
    self, BUILD_SOURCES, BUSYBOX, CHROMIUM, CURL, E2FSPROGS, FAKETIME, IPTABLES, JQ, MMDEBSTRAP, NFTABLES, OPENSSL,
    PIP, PROCPS, QEMU, RUNC, SKOPEO, UMOCI,
};
use crate::workspace::Workspace;
use crate::{go, guests, tools};

/// Installs the requirements of a node.
pub(crate) fn for_demo() -> anyhow::Result<()> {
    let rootless = if packages::is_root() { &[][..] } else { &packages::ROOTLESS };
    packages::install_missing(&[&[NFTABLES], rootless].concat())
}

/// Installs the requirements of a node, of the tests, and of the guests that they build.
pub(crate) fn for_tests(workspace: &Workspace) -> anyhow::Result<()> {
    packages_for_tests()?;
    tools_for_tests(workspace)
}

/// Installs the Debian packages that the tests need, and checks for Node.js.
pub(crate) fn packages_for_tests() -> anyhow::Result<()> {
    guests::require_node()?;
    let programs =
        [NFTABLES, IPTABLES, BUSYBOX, PIP, QEMU, E2FSPROGS, CHROMIUM, SKOPEO, UMOCI, RUNC, CURL, JQ, FAKETIME];
    packages::install_missing(
        &[
            &programs[..],
            &[OPENSSL, packages::PEBBLE, PROCPS],
            &packages::ROOTLESS,
            &BUILD_SOURCES,
            &MMDEBSTRAP,
            &guests::REQUIREMENTS,
        ]
        .concat(),
    )
}

/// Downloads the tools that `cargo xtask test` needs into the target directory. It needs the packages.
pub(crate) fn tools_for_gate(workspace: &Workspace) -> anyhow::Result<()> {
    tools::fetch(workspace)
}

/// Downloads the tools of all tests, including the extended ones.
pub(crate) fn tools_for_tests(workspace: &Workspace) -> anyhow::Result<()> {
    tools_for_gate(workspace)?;
    tools::small_debian(workspace)?;
    tools::fetch_extended_servers(workspace)?;
    tools::fetch_tutorial_packages(workspace)?;
    go::fetch(workspace).context("cannot fetch Go")
}
