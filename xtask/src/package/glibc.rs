//! The version of glibc that a binary needs, from the symbol versions that the dynamic loader checks.

use std::path::Path;
use std::process::Command;

use anyhow::Context;

use crate::process;

/// A version of glibc. Its numbers compare as numbers: 2.34 is newer than 2.4.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GlibcVersion(Vec<u32>);

impl GlibcVersion {
    /// Returns the oldest version that can load a binary.
    pub(crate) fn required_by(binary: &Path) -> anyhow::Result<Self> {
        let mut readelf = Command::new("readelf");
        let listing = process::output(readelf.args(["--version-info", "--wide"]).arg(binary).env("LC_ALL", "C"));
        let listing = listing.with_context(|| format!("readelf, from binutils, cannot read {}", binary.display()))?;
        Self::newest_in(&listing).with_context(|| format!("{} is not linked to glibc", binary.display()))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.split('.').map(|number| number.parse().ok()).collect::<Option<_>>().map(Self)
    }

    fn newest_in(listing: &str) -> Option<Self> {
        // The loader only warns about a weak version that is missing.
        let needs = listing.lines().filter(|line| !line.contains("Flags: WEAK"));
        let names = needs.filter_map(|line| line.split_once("Name: GLIBC_")?.1.split(' ').next());
        // Packed relocations are marked by a name instead of the version that introduced them.
        names.filter_map(|name| Self::parse(if name == "ABI_DT_RELR" { "2.36" } else { name })).max()
    }
}

impl std::fmt::Display for GlibcVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.iter().map(u32::to_string).collect::<Vec<_>>().join("."))
    }
}

#[test]
fn the_newest_required_version_counts() {
    let newest = |needs: &[(&str, &str)]| {
        let lines = needs.iter().map(|(name, flags)| format!("  0x0040:   Name: {name}  Flags: {flags}  Version: 4\n"));
        GlibcVersion::newest_in(&lines.collect::<String>()).map(|version| version.to_string())
    };

    let usual = [("GLIBC_2.4", "none"), ("GLIBC_2.34", "none"), ("GLIBC_2.39", "WEAK"), ("GCC_4.2.0", "none")];
    assert_eq!(newest(&usual).unwrap(), "2.34");
    assert_eq!(newest(&[("GLIBC_2.34", "none"), ("GLIBC_ABI_DT_RELR", "none")]).unwrap(), "2.36");
    assert_eq!(newest(&[]), None);
}
