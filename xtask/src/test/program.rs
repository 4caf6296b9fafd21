//! A compiled test program.

use std::path::PathBuf;
use std::process::Command;

/// The executable of a test target.
#[derive(Debug)]
pub(crate) struct TestProgram {
    /// Name of the target in `Cargo.toml`.
    pub(crate) target: String,
    /// Whether it contains the unit tests of a library or binary.
    pub(crate) is_unit: bool,
    pub(crate) executable: PathBuf,
    /// Directory of its package.
    pub(crate) package: PathBuf,
}

impl TestProgram {
    /// Its name in reports.
    pub(crate) fn label(&self) -> String {
        format!("{} ({} tests)", self.target, if self.is_unit { "unit" } else { "integration" })
    }

    /// Returns a command that runs it as `cargo test` would, `threads` tests at a time unless `RUST_TEST_THREADS` is set.
    pub(super) fn command(&self, threads: usize) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            command.env("RUST_TEST_THREADS", threads.to_string());
        }
        command
    }
}
