//! The parts of the debug build that a command can ask for.
//!
//! Cargo derives the features of dependencies from the selected packages. Every scope selects the binary's package, which
//! enables all features of shared dependencies, so that no scope compiles a variant of its own.

use std::process::Stdio;

use anyhow::Context;
use serde_json::Value;

use crate::process;
use crate::workspace::Workspace;

/// A set of targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope<'a> {
    /// All targets of all packages.
    #[default]
    Workspace,
    /// The binary `bireme`.
    Binary,
    /// The unit and integration tests of a package.
    Tests(&'a str),
}

impl Scope<'_> {
    /// The tests of the binary, including the end-to-end tests.
    pub(crate) const BINARY_TESTS: Scope<'static> = Scope::Tests("bireme");

    /// Returns the subcommand and the options with which cargo compiles these targets.
    pub(super) fn arguments(self, workspace: &Workspace) -> anyhow::Result<Vec<String>> {
        let line = match self {
            // `cargo test --all-targets` would compile examples as tests, and not as the programs that some tests run.
            Self::Workspace => "build --workspace --all-targets",
            Self::Binary => "build --workspace --bin=bireme",
            Self::BINARY_TESTS => "build --package=bireme --tests --examples",
            // `cargo build` can only select the unit tests of both packages together.
            Self::Tests(package) => {
                // The version tells `spin` from a dependency of the same name.
                let (version, targets) = test_targets(workspace, package)?;
                &format!("test --no-run --package=bireme --package={package}@{version} {targets}")
            }
        };
        Ok(line.split(' ').map(str::to_owned).collect())
    }
}

/// Returns the version of a package, and the options that select those of its targets that have tests.
fn test_targets(workspace: &Workspace, name: &str) -> anyhow::Result<(String, String)> {
    let mut cargo = process::cargo(&workspace.root);
    cargo.args(["metadata", "--no-deps", "--format-version=1"]).stderr(Stdio::inherit());
    let metadata: Value = serde_json::from_str(&process::output(&mut cargo).context("`cargo metadata` failed")?)?;
    let package = elements(&metadata["packages"]).find(|package| package["name"] == name);
    let package = package.with_context(|| format!("the workspace has no crate named {name}"))?;

    let options: Vec<String> = elements(&package["targets"])
        .filter(|target| target["test"] == true)
        .filter_map(|target| match target["kind"][0].as_str()? {
            "lib" => Some("--lib".to_owned()),
            kind => Some(format!("--{kind}={}", target["name"].as_str()?)),
        })
        .collect();
    anyhow::ensure!(!options.is_empty(), "the crate {name} has no tests");
    Ok((package["version"].as_str().unwrap_or_default().to_owned(), options.join(" ")))
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Describes each compiler invocation of a scope, without compiling anything.
    fn units(scope: Scope<'_>) -> BTreeSet<String> {
        let workspace = Workspace::find().unwrap();
        let mut cargo = process::cargo(&workspace.root);
        cargo.args(scope.arguments(&workspace).unwrap()).args(["--locked", "--unit-graph", "-Zunstable-options"]);
        // The unit graph is unstable. What the compiler answers in that mode must not be cached for real builds.
        cargo.env("RUSTC_BOOTSTRAP", "1").env("CARGO_CACHE_RUSTC_INFO", "0").stderr(Stdio::inherit());
        let graph: Value = serde_json::from_str(&process::output(&mut cargo).unwrap()).unwrap();

        let describe = |unit: &Value| {
            let mut profile = unit["profile"].clone();
            // The profiles `dev` and `test` share their artifacts.
            profile["name"].take();
            format!("{} {} {} {} {profile}", unit["pkg_id"], unit["target"]["name"], unit["mode"], unit["features"])
        };
        elements(&graph["units"]).map(describe).collect()
    }

    #[test]
    fn smaller_scopes_compile_nothing_after_the_gate() {
        let gate = units(Scope::Workspace);
        for scope in [Scope::Binary, Scope::BINARY_TESTS, Scope::Tests("wasm"), Scope::Tests("store")] {
            let extra = &units(scope) - &gate;
            assert!(extra.is_empty(), "{scope:?} lacks features: enable them in the root Cargo.toml for {extra:#?}");
        }
    }
}
