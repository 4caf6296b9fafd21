//! Toolchains for WebAssembly guests, with which tests build the samples.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::packages::{Requirement, is_program};
use crate::process;

/// Debian's packages for guests in Rust and C.
pub(crate) const REQUIREMENTS: [Requirement; 6] = [
    Requirement {
        package: "rustc-web",
        purpose: "builds Rust's standard library for guests; not needed after `rustup target add wasm32-wasip2`",
        is_installed: || has_library() || library("/usr/bin/rustc").is_some(),
    },
    Requirement {
        package: "rust-web-src",
        purpose: "the source of that library",
        is_installed: || has_library() || Path::new("/usr/lib/rustlib/src/rust/library/std").is_dir(),
    },
    Requirement {
        package: "wasi-libc",
        purpose: "the C library for guests",
        is_installed: || Path::new("/usr/lib/wasm32-wasi/libc.a").is_file(),
    },
    Requirement { package: "clang", purpose: "builds guests in C", is_installed: || is_program("clang") },
    Requirement { package: "lld", purpose: "`wasm-ld` links guests", is_installed: || is_program("wasm-ld") },
    Requirement {
        package: "libclang-rt-dev-wasm32",
        purpose: "clang's runtime library for guests",
        is_installed: has_runtime,
    },
];

/// The oldest supported major version of Node.js. Debian's package is older, so it cannot be installed like the others.
const NODE_MAJOR: u32 = 26;

/// Fails unless Node.js and npm are installed. They build guests, check the dashboard and fetch Mermaid.
pub(crate) fn require_node() -> anyhow::Result<()> {
    let version = process::output(Command::new("node").arg("--version"));
    anyhow::ensure!(
        version.as_deref().is_some_and(is_supported_node) && is_program("npm"),
        "Node.js {NODE_MAJOR} or later with npm is required (found {}): see https://nodejs.org/en/download",
        version.as_deref().unwrap_or("none")
    );
    Ok(())
}

/// Whether the output of `node --version` names a supported version.
fn is_supported_node(version: &str) -> bool {
    let major = version.trim_start_matches('v').split('.').next();
    major.and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major >= NODE_MAJOR)
}

/// Path where a compiler expects the standard library of guests; `None` if it does not know their target.
fn library(compiler: &str) -> Option<PathBuf> {
    let arguments = ["--print", "target-libdir", "--target", "wasm32-wasip2"];
    process::output(Command::new(compiler).args(arguments)).map(PathBuf::from)
}

/// Whether the toolchain has the standard library for guests.
fn has_library() -> bool {
    library("rustc").is_some_and(|dir| dir.is_dir())
}

fn has_runtime() -> bool {
    let file = process::output(Command::new("clang").args(["--target=wasm32-wasi", "-print-libgcc-file-name"]));
    file.is_some_and(|file| Path::new(&file).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_of_node_are_refused() {
        let versions = ["v26.0.0", "v100.1.0", "v25.9.0", "v8.17.0", ""];
        assert_eq!(versions.map(is_supported_node), [true, true, false, false, false]);
    }
}
