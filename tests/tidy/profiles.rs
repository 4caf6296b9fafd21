//! The build profiles in `Cargo.toml`.

use super::check;
use super::files::root;

const FULLY_OPTIMIZED: &str = "{ opt-level = 3 }";

#[test]
fn the_published_build_optimizes_every_package_fully() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let dist = optimization_levels(&manifest, "dist");

    let findings = optimization_levels(&manifest, "release")
        .into_iter()
        .filter(|(package, level)| *level != FULLY_OPTIMIZED && !dist.contains(&(package, FULLY_OPTIMIZED)))
        .map(|(package, _)| format!("Cargo.toml: add `{package} = {FULLY_OPTIMIZED}` to [profile.dist.package]"));
    check(findings.collect());
}

/// Returns the packages for which a profile sets an optimization level, each with its settings.
fn optimization_levels<'a>(manifest: &'a str, profile: &str) -> Vec<(&'a str, &'a str)> {
    let (_, table) = manifest.split_once(&format!("[profile.{profile}.package]")).unwrap();
    let lines = table.lines().take_while(|line| !line.starts_with('['));
    lines.filter(|line| line.contains("opt-level")).filter_map(|line| line.split_once(" = ")).collect()
}
