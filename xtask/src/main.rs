//! `cargo xtask`: tasks of developers and CI. It installs missing packages, builds, and runs tests and the demo.
//!
//! It has few dependencies, so that it builds in seconds on a new machine.

mod architecture;
mod workspace;
mod process;
mod packages;
mod conda;
mod tools;
mod postgresql;
mod docker;
mod docs;
mod go;
mod redis;
mod guests;
mod cross;
mod setup;
mod debug_build;
mod release_build;
mod demo;
mod test;
mod fuzz;
mod bench;
mod s3;
mod sdks;
mod image;
mod notices;
mod package;
mod release;
mod upgrade;
mod host;
mod arm64;
mod rootless;
mod suites;

use std::io::Write;
use std::process::ExitCode;

use architecture::Architecture;
use test::Selection;
use workspace::Workspace;

const USAGE: &str = "\
usage: cargo xtask <command>

  demo             set this machine up, build, and show one pod of a Linux process and a Wasm component
  build            build target/debug/bireme
  test             run the gate: set this machine up, check format and lints, and run all tests of no other suite
  test [-p crate] [name...] [-- harness arguments]
                   run only the tests of one crate, or those whose names contain one of the names
  test-all [suite...]
                   run all suites or the named ones, and print a line for each; --list prints their names
  test-extended    run the long tests: the remaining transcripts of kubectl and Helm, templates, packages, 500 pods at once,
                   and longer runs of the store's simulation and the fuzz targets
  test-s3          install SeaweedFS with micromamba, and test backups and blobs in S3 against it
  test-docker      run the integration tests of Docker's Python SDK against the Docker Engine API
  test-rootless [name...]
                   run the tests of workloads, the network and Docker, and the tutorial, as an unprivileged user
  test-sdks        install Spin's SDKs for Python and JavaScript, and run applications built with them on two nodes
  test-host [scenario...]
                   install the package in an emulated Debian with systemd, cgroup v2, AppArmor and firewalls, and test it there;
                   with `install` as the first scenario, the previous release is neither built nor installed
  test-arm64 [scenario...]
                   build a release for arm64, and test it in an emulated machine with 16 kB pages
  docs             build the manual as a searchable site in target/manual/site, and check its links
  package [--target target] [binary]
                   make a tarball, a Debian package and a container image in target/package, of a release build or of that binary
  bench [name] [options]
                   run a benchmark of tests/benches/README.md on the release build; by default the headline
                   figures, where --against binary marks those that are over 10 % worse than the other binary's
  release [--target target] [binary]
                   make all files of a release in target/dist: those of `package`, an RPM, SBOMs, install.sh and checksums;
                   the target aarch64-unknown-linux-gnu builds for arm64 on x86_64
  test-release [binary]
                   install and run the files of a release of a debug build, or of that binary
  fuzz [target] [seconds]
                   run libFuzzer on one target or all, a minute each
  setup            install what `demo` and `test` need, and download the tools of the tests
  fixtures         rebuild the committed Wasm guests (samples/build.sh lists what this needs)";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(code) => code,
        Err(error) => {
            report(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[&str]) -> anyhow::Result<ExitCode> {
    let workspace = Workspace::find()?;
    match arguments {
        ["demo"] => demo::run(&workspace)?,
        ["build"] => report(&debug_build::binary(&workspace)?.display().to_string()),
        ["test", rest @ ..] => return run_tests(&workspace, &Selection::parse(rest)?),
        ["test-extended"] => return run_tests(&workspace, &Selection::extended()),
        ["test-all", "--list"] => suites::list()?,
        ["test-all", names @ ..] => suites::run(&workspace, names)?,
        ["test-s3"] => s3::run(&workspace)?,
        ["test-docker"] => docker::run(&workspace)?,
        ["test-host", scenarios @ ..] => host::run(&workspace, scenarios)?,
        ["test-arm64", scenarios @ ..] => arm64::run(&workspace, scenarios)?,
        ["test-rootless", names @ ..] => rootless::run(&workspace, names)?,
        ["test-sdks"] => sdks::run(&workspace)?,
        ["test-release", rest @ ..] if rest.len() <= 1 => release::checks::run(&workspace, rest.first().copied())?,
        ["bench", rest @ ..] => bench::run(&workspace, rest)?,
        // A number alone is the time for all targets.
        ["fuzz", seconds] if seconds.parse::<u32>().is_ok() => fuzz::run(&workspace, None, Some(seconds))?,
        ["fuzz", rest @ ..] if rest.len() <= 2 => fuzz::run(&workspace, rest.first().copied(), rest.get(1).copied())?,
        ["docs"] => docs::run(&workspace)?,
        ["package", rest @ ..] => {
            let (architecture, binary) = parse_packaging(rest)?;
            package::run(&workspace.for_architecture(architecture), binary)?;
        }
        ["release", rest @ ..] => {
            let (architecture, binary) = parse_packaging(rest)?;
            release::run(&workspace.for_architecture(architecture), binary)?;
        }
        ["setup"] => setup::for_tests(&workspace)?,
        ["fixtures"] => process::run(process::command("sh", &workspace.root).arg("samples/build.sh"))?,
        ["help" | "--help" | "-h"] => report(USAGE),
        _ => {
            report(USAGE);
            return Ok(ExitCode::from(2));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses `[--target target] [binary]`.
fn parse_packaging<'a>(arguments: &[&'a str]) -> anyhow::Result<(Architecture, Option<&'a str>)> {
    match *arguments {
        [] => Ok((Architecture::HOST, None)),
        [binary] if !binary.starts_with('-') => Ok((Architecture::HOST, Some(binary))),
        ["--target", target] => Ok((Architecture::of_target(target)?, None)),
        ["--target", target, binary] | [binary, "--target", target] => {
            Ok((Architecture::of_target(target)?, Some(binary)))
        }
        _ => anyhow::bail!("expected the arguments [--target target] [binary]"),
    }
}

/// Runs tests. Their failure prints no further error, so that the counts remain the last line.
fn run_tests(workspace: &Workspace, selection: &Selection<'_>) -> anyhow::Result<ExitCode> {
    Ok(if test::run(workspace, selection)?.check().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints a line to standard error. Standard output is for the tests.
fn report(line: &str) {
    // Work goes on if standard error is closed.
    writeln!(std::io::stderr().lock(), "{line}").unwrap_or_default();
}
