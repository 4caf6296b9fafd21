//! `cargo xtask test-all`: runs all test suites or the named ones, and prints a line for each.

use std::io::Write;
use std::time::Instant;

use anyhow::Context;

use crate::debug_build::Scope;
use crate::test::{self, Selection};
use crate::workspace::Workspace;
use crate::{arm64, docker, docs, host, packages, release, report, rootless, s3, sdks, upgrade};

/// The ignored test that measures the host interfaces of Wasm guests.
pub(crate) const OVERHEAD_TEST: &str = "overhead::of_host_interfaces";

/// A set of tests with its own setup.
struct Suite {
    name: &'static str,
    /// Fails if a test fails, or if none can run.
    run: fn(&Workspace) -> anyhow::Result<()>,
}

const SUITES: [Suite; 12] = [
    Suite { name: "gate", run: |workspace| test::check(workspace, &Selection::default()) },
    Suite { name: "extended", run: |workspace| test::check(workspace, &Selection::extended()) },
    Suite { name: "docs", run: docs::run },
    Suite {
        name: "overhead",
        run: |workspace| test::check(workspace, &Selection::ignored(Scope::Workspace, OVERHEAD_TEST)),
    },
    Suite { name: "upgrade", run: upgrade::run },
    Suite { name: "rootless", run: |workspace| rootless::run(workspace, &[]) },
    Suite { name: "docker", run: docker::run },
    Suite { name: "sdks", run: sdks::run },
    Suite { name: "s3", run: s3::run },
    Suite { name: "release", run: |workspace| release::checks::run(workspace, None) },
    Suite { name: "host", run: |workspace| host::run(workspace, &[]) },
    Suite { name: "arm64", run: |workspace| arm64::run(workspace, &[]) },
];

/// Prints the names of the suites.
pub(crate) fn list() -> anyhow::Result<()> {
    Ok(SUITES.iter().try_for_each(|suite| writeln!(std::io::stdout(), "{}", suite.name))?)
}

/// Runs the named suites, or all if there are no names.
pub(crate) fn run(workspace: &Workspace, names: &[&str]) -> anyhow::Result<()> {
    let run_suite = |suite: &Suite| {
        report(&format!("\n== Suite {}", suite.name));
        anyhow::ensure!(packages::is_root(), "cannot run without root");
        (suite.run)(workspace).inspect_err(|error| report(&format!("error: {error:#}")))
    };
    run_each(&select(names)?, run_suite, &mut std::io::stdout())
}

fn select(names: &[&str]) -> anyhow::Result<Vec<&'static Suite>> {
    let find = |name: &&str| {
        let suite = SUITES.iter().find(|suite| suite.name == *name);
        suite.with_context(|| format!("unknown suite {name}: `cargo xtask test-all --list` prints the names"))
    };
    if names.is_empty() { Ok(SUITES.iter().collect()) } else { names.iter().map(find).collect() }
}

/// Runs every suite, even after a failure, and then writes the summary to `log`.
fn run_each(suites: &[&Suite], run: impl Fn(&Suite) -> anyhow::Result<()>, log: &mut impl Write) -> anyhow::Result<()> {
    let (mut summary, mut failed) = (Vec::new(), 0);
    for suite in suites {
        let started = Instant::now();
        let result = run(suite);
        failed += usize::from(result.is_err());
        let outcome = result.map_or_else(|error| format!("FAILED: {error:#}"), |()| "ok".to_owned());
        summary.push(format!("{:<10}{:>6} s  {outcome}", suite.name, started.elapsed().as_secs()));
    }

    writeln!(log, "\n{}", summary.join("\n"))?;
    anyhow::ensure!(failed == 0, "{failed} of {} suites failed", suites.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_that_cannot_run_is_reported_and_the_others_continue() {
        let run = |suite: &Suite| if suite.name == "s3" { anyhow::bail!("no server") } else { Ok(()) };
        let mut log = Vec::new();
        let result = run_each(&select(&["s3", "gate"]).unwrap(), run, &mut log);

        assert_eq!(result.unwrap_err().to_string(), "1 of 2 suites failed");
        let log = String::from_utf8(log).unwrap();
        let (first, second) = log.trim().split_once('\n').unwrap();
        assert!(first.starts_with("s3 ") && first.ends_with(" FAILED: no server"), "{log}");
        assert!(second.starts_with("gate ") && second.ends_with(" ok"), "{log}");
    }

    #[test]
    fn all_suites_run_by_default_and_unknown_names_are_refused() {
        assert_eq!(select(&[]).unwrap().len(), SUITES.len());
        assert!(select(&["gate", "unknown"]).is_err());
    }

    #[test]
    fn the_workflow_runs_every_suite() {
        let path = Workspace::find().unwrap().root.join(".github/workflows/test-all.yml");
        let workflow = std::fs::read_to_string(path).unwrap();
        let parts = workflow.lines().find_map(|line| line.trim().strip_prefix("suites: [")).unwrap();
        let names: Vec<_> = parts.split([' ', ',', ']']).filter(|name| !name.is_empty()).collect();
        assert_eq!(names, SUITES.map(|suite| suite.name));
    }
}
