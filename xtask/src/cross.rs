//! Compiles and runs programs for the architecture of a [`Workspace`], which may be arm64 on an x86_64 machine.

mod standard_library;

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use crate::packages::{self, Requirement, is_program};
use crate::process;
use crate::workspace::Workspace;

const LINKER: &str = "aarch64-linux-gnu-gcc";
const EMULATOR: &str = "qemu-aarch64-static";
/// Root of the C library for arm64.
const C_LIBRARY: &str = "/usr/aarch64-linux-gnu";

const REQUIREMENTS: [Requirement; 4] = [
    Requirement {
        package: "gcc-aarch64-linux-gnu",
        purpose: "compiles and links for arm64",
        is_installed: || is_program(LINKER),
    },
    Requirement {
        package: "libc6-dev-arm64-cross",
        purpose: "the C library for arm64",
        is_installed: || Path::new(C_LIBRARY).join("lib/libc.a").is_file(),
    },
    Requirement {
        package: "qemu-user-static",
        purpose: "runs programs for arm64",
        is_installed: || is_program(EMULATOR),
    },
    Requirement {
        package: "arch-test",
        purpose: "checks that programs for arm64 run",
        is_installed: || is_program("arch-test"),
    },
];

/// Installs the cross compiler and the emulator, unless the architecture is that of this machine.
pub(crate) fn install_tools(workspace: &Workspace) -> anyhow::Result<()> {
    if workspace.architecture.is_host() { Ok(()) } else { packages::install_missing(&REQUIREMENTS) }
}

/// Returns the options with which a subcommand of cargo builds for the architecture, and installs what they need.
pub(crate) fn cargo_options(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    if workspace.architecture.is_host() {
        return Ok(Vec::new());
    }
    install_tools(workspace)?;

    let target = workspace.architecture.target();
    let mut options = vec![format!("--target={target}"), format!("--config=target.{target}.linker='{LINKER}'")];
    if let Some(sysroot) = standard_library::install(workspace)? {
        // An array of strings is the same in JSON and TOML.
        let flags = serde_json::json!(["--sysroot", sysroot.to_string_lossy()]);
        options.push(format!("--config=target.{target}.rustflags={flags}"));
    }
    Ok(options)
}

/// Returns a command that runs one program of the architecture.
pub(crate) fn program(workspace: &Workspace, program: &Path) -> Command {
    if workspace.architecture.is_host() {
        return Command::new(program);
    }
    let mut emulator = Command::new(EMULATOR);
    emulator.args(["-L", C_LIBRARY]).arg(program);
    emulator
}

/// Returns a command of this machine whose descendants can execute programs of the architecture. It needs root.
pub(crate) fn with_emulation(workspace: &Workspace, program: impl AsRef<OsStr>) -> Command {
    let mut command = process::command("env", &workspace.root);
    if !workspace.architecture.is_host() {
        command.args(["unshare", "--mount", "sh", "xtask/tools/with-emulation.sh"]);
    }
    command.arg(program);
    command
}

/// Returns the name of a program of binutils for the architecture.
pub(crate) fn binutil(workspace: &Workspace, name: &str) -> String {
    let architecture = workspace.architecture;
    if architecture.is_host() { name.to_owned() } else { format!("{}-linux-gnu-{name}", architecture.machine) }
}
