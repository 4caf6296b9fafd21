//! Builds the Linux program of `bireme demo`, which the binary contains, and sets options of the linker.

use std::error::Error;
use std::path::Path;
use std::process::Command;

// These are dependencies only for their features; see the manifest.
use {indexmap as _, semver as _, serde as _, serde_core as _, serde_json as _};

/// One static executable, the only file of its image. `samples/hello/backend/image.sh` has these options, too.
const OPTIONS: [&str; 10] = [
    "--edition=2024",
    "-O",
    "-C",
    "target-feature=+crt-static",
    "-C",
    "panic=abort",
    "-C",
    "strip=symbols",
    "--crate-name",
    "backend",
];

/// Variable that asks for a binary that also runs on an older glibc than that of this machine.
const PORTABLE: &str = "BIREME_PORTABLE";

/// The first version of glibc that loads packed relocations.
const PACKED_RELOCATIONS_SINCE: (u32, u32) = (2, 36);

/// Returns the major and minor version of this machine's glibc.
fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[allow(clippy::print_stdout, reason = "this is how a build script speaks to cargo")]
fn main() -> Result<(), Box<dyn Error>> {
    let source = "samples/hello/backend/backend.rs";
    println!("cargo::rerun-if-changed={source}");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={PORTABLE}");
    let variable = |name: &str| std::env::var_os(name).ok_or_else(|| format!("{name} is not set"));

    if variable("PROFILE")? == "debug" {
        // A debug build has almost a million relocations, which would take 15 ms in each of the tests' processes.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    // Merges identical functions. Only on x86_64 does Rust link with LLD, which has this option.
    if variable("PROFILE")? == "release" && variable("TARGET")? == "x86_64-unknown-linux-gnu" {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");

        // Packed relocations save 7 MB. A package does without them, because it must also run on an older glibc.
        let is_for_this_machine = variable("HOST")? == variable("TARGET")? && variable(PORTABLE).is_err();
        if is_for_this_machine && glibc_version().is_some_and(|version| version >= PACKED_RELOCATIONS_SINCE) {
            println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        }
    }

    let program = Path::new(&variable("OUT_DIR")?).join("backend");
    let mut rustc = Command::new(variable("RUSTC")?);
    rustc.args(OPTIONS).arg("--target").arg(variable("TARGET")?).arg(source).arg("-o").arg(&program);
    // A cross build has a linker of its own, and may have a standard library of its own.
    if let Some(linker) = std::env::var_os("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={}", linker.display()));
    }
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let flags: Vec<&str> = flags.split('\x1f').collect();
    rustc.args(flags.windows(2).find(|pair| pair[0] == "--sysroot").unwrap_or_default());
    if !rustc.status()?.success() {
        // Some distributions have no static C library. Then `bireme demo --backend FILE` names a program built elsewhere.
        println!("cargo::warning=the binary has no demo: install the static C library, and build again");
        std::fs::write(program, [])?;
    }
    Ok(())
}
