//! `cargo xtask`: tasks of developers and CI. It installs missing packages, builds, and runs tests and the demo.
//!
//! It has few dependencies, so that it builds in seconds on a new machine.

mod workspace;
mod process;
mod packages;
mod conda;
mod tools;
mod postgresql;
mod docker;
mod go;
mod redis;
mod guests;
mod setup;
mod demo;
mod test;
mod fuzz;
mod bench;
mod pgo;
mod s3;
mod sdks;
mod image;
mod notices;
mod package;
mod release;

use std::io::Write;
use std::process::ExitCode;

use test::Selection;
use workspace::Workspace;

const USAGE: &str = "\
usage: cargo xtask <command>

  demo             set this machine up, build, and show one pod of a Linux process and a Wasm component
  test [filter]    set this machine up and check format and lints, and run all tests that have no command below;
                   with a filter only the tests whose names contain it
  test-extended    run the long tests: the remaining transcripts of kubectl and Helm, templates, packages, 500 pods at once,
                   and longer runs of the store's simulation and the fuzz targets
  test-s3          install SeaweedFS with micromamba, and test backups and blobs in S3 against it
  test-docker      run the integration tests of Docker's Python SDK against the Docker Engine API
  test-sdks        install Spin's SDKs for Python and JavaScript, and run applications built with them on two nodes
  package [binary] make a tarball, a Debian package and a container image in target/package, of a release build or of that binary
  bench [--against binary] [--rounds count]
                   measure the headline figures, and mark those that are over 10 % worse than the other binary's
  pgo              build target/pgo/bireme with profile-guided optimization, for `release`
  release [binary] make all files of a release in target/dist: those of `package`, an RPM, SBOMs, install.sh and checksums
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
        ["demo"] => demo::run(&workspace),
        ["test"] => test::run(&workspace, Selection::Gate),
        ["test", filter] => test::run(&workspace, Selection::Named(filter)),
        ["test-extended"] => test::run(&workspace, Selection::Extended),
        ["test-s3"] => s3::run(&workspace).map(|()| ExitCode::SUCCESS),
        ["test-docker"] => docker::run(&workspace).map(|()| ExitCode::SUCCESS),
        ["test-sdks"] => sdks::run(&workspace).map(|()| ExitCode::SUCCESS),
        ["bench", options @ ..] => bench::run(&workspace, options).map(|()| ExitCode::SUCCESS),
        ["fuzz", rest @ ..] if rest.len() <= 2 => match rest {
            // A number alone is the time for all targets.
            [seconds] if seconds.bytes().all(|byte| byte.is_ascii_digit()) => {
                fuzz::run(&workspace, None, Some(seconds))
            }
            _ => fuzz::run(&workspace, rest.first().copied(), rest.get(1).copied()),
        },
        ["pgo"] => pgo::run(&workspace).map(|()| ExitCode::SUCCESS),
        ["package"] => package::run(&workspace, None).map(|()| ExitCode::SUCCESS),
        ["package", binary] => package::run(&workspace, Some(binary)).map(|()| ExitCode::SUCCESS),
        ["release", binary @ ..] if binary.len() <= 1 => {
            release::run(&workspace, binary.first().copied()).map(|_| ExitCode::SUCCESS)
        }
        ["test-release", binary @ ..] if binary.len() <= 1 => {
            release::checks::run(&workspace, binary.first().copied()).map(|()| ExitCode::SUCCESS)
        }
        ["setup"] => setup::for_tests(&workspace).map(|()| ExitCode::SUCCESS),
        ["fixtures"] => {
            process::run(process::command("sh", &workspace.root).arg("samples/build.sh")).map(|()| ExitCode::SUCCESS)
        }
        ["help" | "--help" | "-h"] => {
            report(USAGE);
            Ok(ExitCode::SUCCESS)
        }
        _ => {
            report(USAGE);
            Ok(ExitCode::from(2))
        }
    }
}

/// Prints a line to standard error. Standard output is for the tests.
fn report(line: &str) {
    // Work goes on if standard error is closed.
    writeln!(std::io::stderr().lock(), "{line}").unwrap_or_default();
}
