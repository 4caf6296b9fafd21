//! Toolchains for WebAssembly guests, with which tests build the samples.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::packages::{Requirement, is_program};
use crate::process;

/// Debian's packages for guests in Rust, C and JavaScript.
pub(crate) const REQUIREMENTS: [Requirement; 8] = [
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
    Requirement { package: "nodejs", purpose: "builds guests in JavaScript", is_installed: || is_program("node") },
    NPM,
];

pub(crate) const NPM: Requirement = Requirement {
    package: "npm",
    purpose: "installs componentize-js, prettier and Mermaid",
    is_installed: || is_program("npm"),
};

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
