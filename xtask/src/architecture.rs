//! The CPU architectures that Bireme is released for.

use anyhow::Context;

/// A CPU architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Architecture {
    /// Its name in Rust, RPM and `uname`.
    pub(crate) machine: &'static str,
    /// Its name in Debian and OCI.
    pub(crate) debian: &'static str,
}

impl Architecture {
    pub(crate) const X86_64: Self = Self { machine: "x86_64", debian: "amd64" };
    pub(crate) const ARM64: Self = Self { machine: "aarch64", debian: "arm64" };
    pub(crate) const HOST: Self = if cfg!(target_arch = "aarch64") { Self::ARM64 } else { Self::X86_64 };

    /// Parses the value of `--target`.
    pub(crate) fn of_target(target: &str) -> anyhow::Result<Self> {
        let available = if Self::HOST == Self::X86_64 { &[Self::X86_64, Self::ARM64][..] } else { &[Self::ARM64] };
        available.iter().copied().find(|architecture| architecture.target() == target).with_context(|| {
            let targets: Vec<String> = available.iter().map(|architecture| architecture.target()).collect();
            format!("cannot build for {target}: this machine builds for {}", targets.join(" and "))
        })
    }

    /// Returns Rust's target.
    pub(crate) fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine)
    }

    pub(crate) fn is_host(self) -> bool {
        self == Self::HOST
    }
}

#[test]
fn an_unknown_target_is_refused_with_the_known_ones() {
    assert_eq!(Architecture::of_target("aarch64-unknown-linux-gnu").unwrap(), Architecture::ARM64);
    let error = Architecture::of_target("aarch64-apple-darwin").unwrap_err().to_string();
    assert!(error.ends_with("aarch64-unknown-linux-gnu"), "{error}");
}
