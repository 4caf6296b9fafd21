//! `cargo xtask test-host`: tests the Debian package in an emulated machine like those of users.

use crate::package::{Contents, Origin};
use crate::workspace::Workspace;
use crate::{debug_build, packages, process, setup, test, upgrade};

const SCRIPT: &str = "tests/host/run.sh";

/// Builds the package, and runs the named scenarios, or all if there are no names.
pub(crate) fn run(workspace: &Workspace, scenarios: &[&str]) -> anyhow::Result<()> {
    setup::packages_for_tests()?;
    setup::tools_for_gate(workspace)?;
    packages::install_missing(&[packages::SSH])?;

    let (binary, old_binary) = (debug_build::binary(workspace)?, upgrade::old_binary(workspace)?);
    let directory = workspace.target.join("host");
    let contents = Contents::stage(workspace, Some(&binary.to_string_lossy()), &directory.join("package"))?;
    let package = contents.write_debian_package(workspace, &Origin::from_environment())?;

    let mut script = process::command("bash", &workspace.root);
    script.arg(SCRIPT).args(scenarios).env("VM_DIR", directory.join("guest")).env("TOOLS", workspace.tools());
    script.env("PACKAGE", package).env("OLD_BINARY", old_binary).env("OLD_COMMIT", upgrade::PREVIOUS_RELEASE);
    test::run_script(SCRIPT, &mut script).map(drop)
}
