//! `cargo xtask test-arm64`: builds a release for arm64, and tests it in an emulated machine with 16 kB pages.

use crate::architecture::Architecture;
use crate::debug_build::{self, Scope};
use crate::workspace::Workspace;
use crate::{packages, process, release, setup, test};

const SCRIPT: &str = "tests/arm64/run.sh";
/// Crates with code that depends on the CPU or the page size. The script selects among their tests.
const CRATES: [&str; 3] = ["runtime", "store", "wasm"];

/// Runs the named scenarios, or all if there are no names.
pub(crate) fn run(workspace: &Workspace, scenarios: &[&str]) -> anyhow::Result<()> {
    anyhow::ensure!(Architecture::HOST == Architecture::X86_64, "on arm64, run `cargo xtask test` instead");
    setup::packages_for_tests()?;
    setup::tools_for_gate(workspace)?;
    packages::install_missing(&[packages::SSH, packages::QEMU_ARM])?;

    let arm64 = workspace.for_architecture(Architecture::ARM64);
    let mut script = process::command("bash", &workspace.root);
    script.arg(SCRIPT).args(scenarios).env("VM_DIR", workspace.target.join("arm64")).env("TOOLS", workspace.tools());
    script.env("X86_BINARY", debug_build::binary(workspace)?);
    script.env("RELEASE", release::run(&arm64, Some(&debug_build::binary(&arm64)?.to_string_lossy()))?);
    for name in CRATES {
        let programs = debug_build::compile(&arm64, Scope::Tests(name))?.tests;
        script.envs(programs.iter().map(|program| (format!("TESTS_{}", program.target), &program.executable)));
    }
    test::run_script(SCRIPT, &mut script).map(drop)
}
