//! The tests that a command runs.

use std::path::Path;

use anyhow::Context;

use crate::debug_build::Scope;
use crate::{s3, sdks, suites};

/// The ignored tests that have suites of their own. Any other ignored test fails the run.
const SEPARATE_TESTS: [&str; 3] = [sdks::TESTS, s3::BLOB_TEST, suites::OVERHEAD_TEST];

/// Part of the names of the long tests. It has no leading colons, because the module can be at the root of a program.
const EXTENDED: &str = "extended::";

/// A set of tests. The default is the gate: all tests but those in modules named `extended`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection<'a> {
    pub(crate) scope: Scope<'a>,
    /// Strings of which a test's name must contain one. They also select extended tests.
    pub(crate) names: Vec<&'a str>,
    /// Further arguments of the test programs.
    pub(crate) harness_arguments: &'a [&'a str],
    /// The binary that durable clusters begin with.
    pub(crate) old_binary: Option<&'a Path>,
}

impl<'a> Selection<'a> {
    /// The tests in modules named `extended`.
    pub(crate) fn extended() -> Self {
        Self { names: vec![EXTENDED], ..Self::default() }
    }

    /// The ignored tests whose names contain `name`, one at a time.
    pub(crate) fn ignored(scope: Scope<'a>, name: &'a str) -> Self {
        Self { scope, names: vec![name], harness_arguments: &["--ignored", "--test-threads=1"], old_binary: None }
    }

    /// Parses `[-p CRATE] [NAME...] [-- ARGUMENT...]`.
    pub(crate) fn parse(arguments: &'a [&'a str]) -> anyhow::Result<Self> {
        let mut selection = Self::default();
        let mut rest = arguments.iter();
        while let Some(&argument) = rest.next() {
            match argument {
                "--" => break,
                "-p" | "--package" => {
                    anyhow::ensure!(selection.scope == Scope::Workspace, "only one crate can be selected");
                    selection.scope = Scope::Tests(rest.next().context("-p needs the name of a crate")?);
                }
                _ if argument.starts_with('-') => {
                    anyhow::bail!("unknown option {argument}: put options of the test programs after `--`")
                }
                name => selection.names.push(name),
            }
        }
        Ok(Self { harness_arguments: rest.as_slice(), ..selection })
    }

    /// Whether this is the run that every change must pass, which also checks format and lints.
    pub(super) fn is_gate(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the filters of the test programs. Each needs a run of its own, because libtest-mimic accepts only one.
    pub(super) fn filters(&self) -> Vec<String> {
        if self.names.is_empty() { vec![skip(EXTENDED)] } else { self.names.iter().map(ToString::to_string).collect() }
    }

    /// Returns the arguments that follow the filter.
    pub(super) fn options(&self) -> Vec<String> {
        let mut options: Vec<String> = self.harness_arguments.iter().map(ToString::to_string).collect();
        if !options.iter().any(|option| option == "--ignored" || option == "--include-ignored") {
            options.extend(SEPARATE_TESTS.map(skip));
        }
        options
    }
}

/// Returns the option that skips tests.
fn skip(name: &str) -> String {
    format!("--skip={name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_arguments_the_gate_runs() {
        let selection = Selection::parse(&[]).unwrap();
        assert!(selection.is_gate());
        assert_eq!(selection.filters(), ["--skip=extended::"]);
        assert_eq!(selection.options(), SEPARATE_TESTS.map(skip));
    }

    #[test]
    fn a_crate_names_and_harness_arguments_can_be_combined() {
        let selection = Selection::parse(&["a", "-p", "dns", "b", "--", "--ignored"]).unwrap();
        assert_eq!(selection.scope, Scope::Tests("dns"));
        assert_eq!(selection.filters(), ["a", "b"]);
        assert_eq!(selection.options(), ["--ignored"]);
    }

    #[test]
    fn invalid_options_are_refused() {
        for arguments in [&["-p"][..], &["--nocapture"], &["-p", "dns", "-p", "api"]] {
            assert!(Selection::parse(arguments).is_err(), "{arguments:?}");
        }
    }
}
