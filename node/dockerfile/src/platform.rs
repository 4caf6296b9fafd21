//! The text form of platforms, with containerd's aliases.

use std::fmt;
use std::str::FromStr;

use crate::error::Error;
use crate::plan::Platform;

/// Operating systems and architectures that are valid on their own, as in `--platform=arm64`.
const SYSTEMS: [&str; 8] = ["linux", "windows", "darwin", "freebsd", "wasi", "wasip1", "wasip2", "js"];
const ARCHITECTURES: [&str; 14] = [
    "386", "amd64", "arm", "arm64", "loong64", "mips", "mipsle", "mips64", "mips64le", "ppc64", "ppc64le", "riscv64",
    "s390x", "wasm",
];

impl Platform {
    /// Returns the canonical spelling, which omits the default variant of all architectures except `arm`.
    pub(crate) fn normalized(os: &str, architecture: &str, variant: &str) -> Self {
        let [os, architecture, variant] = [os, architecture, variant].map(str::to_ascii_lowercase);
        let (architecture, variant) = match (architecture.as_str(), variant.as_str()) {
            ("i386", _) => ("386", ""),
            ("amd64" | "x86_64" | "x86-64", "v1") => ("amd64", ""),
            ("x86_64" | "x86-64", variant) => ("amd64", variant),
            ("arm64" | "aarch64", "8" | "v8" | "v8.0") => ("arm64", ""),
            ("arm64" | "aarch64", "9" | "9.0" | "v9.0") => ("arm64", "v9"),
            ("aarch64", variant) => ("arm64", variant),
            ("armhf", _) | ("arm", "" | "7") => ("arm", "v7"),
            ("armel", _) | ("arm", "6") => ("arm", "v6"),
            ("arm", "5") => ("arm", "v5"),
            ("arm", "8") => ("arm", "v8"),
            other => other,
        };
        let os = if os == "macos" { "darwin".to_owned() } else { os };
        Self { os, architecture: architecture.to_owned(), variant: variant.to_owned() }
    }
}

impl FromStr for Platform {
    type Err = Error;

    /// Parses `os/architecture[/variant]`. An architecture alone means Linux; a system alone means this machine's CPU.
    fn from_str(text: &str) -> Result<Self, Error> {
        let is_valid = |part: &&str| {
            !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
        };
        let parts: Vec<&str> = text.split('/').collect();
        let platform = match parts[..] {
            _ if !parts.iter().all(is_valid) => None,
            [name] => complete(name),
            [os, architecture] => Some(Self::normalized(os, architecture, "")),
            [os, architecture, variant] => Some(Self::normalized(os, architecture, variant)),
            _ => None,
        };
        platform.ok_or_else(|| {
            Error::invalid(format!("invalid platform {text:?}: use OS/ARCHITECTURE, such as linux/arm64"))
        })
    }
}

/// Returns the platform for an operating system or an architecture alone.
fn complete(name: &str) -> Option<Platform> {
    let mut as_system = Platform::normalized(name, std::env::consts::ARCH, "");
    if as_system.os.starts_with("wasi") || as_system.os == "js" {
        as_system = Platform::normalized(name, "wasm", "");
    }
    if SYSTEMS.contains(&as_system.os.as_str()) {
        return Some(as_system);
    }
    Some(Platform::normalized("linux", name, ""))
        .filter(|platform| ARCHITECTURES.contains(&platform.architecture.as_str()))
}

impl fmt::Display for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let separator = if self.variant.is_empty() { "" } else { "/" };
        write!(formatter, "{}/{}{separator}{}", self.os, self.architecture, self.variant)
    }
}
