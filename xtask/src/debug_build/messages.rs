//! The result of a build, from cargo's JSON messages.

use std::collections::{HashMap, HashSet};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use crate::test::TestProgram;

/// The programs and warnings of a build, including those of targets that were up to date.
#[derive(Debug, Default)]
pub(crate) struct Build {
    pub(crate) tests: Vec<TestProgram>,
    /// Number of distinct warnings.
    pub(crate) warnings: usize,
    /// Binaries, examples and benchmarks, by the names of their targets.
    executables: HashMap<String, PathBuf>,
}

impl Build {
    /// Reads all messages, and writes each diagnostic to `log` as it arrives.
    pub(super) fn read(messages: impl BufRead, log: &mut impl Write) -> io::Result<Self> {
        let mut build = Self::default();
        // A library and its unit tests have the same diagnostics.
        let mut printed = HashSet::new();

        for line in messages.lines() {
            let message: Value = serde_json::from_str(&line?)?;
            if let Some(diagnostic) = message["message"]["rendered"].as_str()
                && printed.insert(diagnostic.to_owned())
            {
                log.write_all(diagnostic.as_bytes())?;
                build.warnings += usize::from(message["message"]["level"] == "warning");
            } else if let Some(program) = test_program(&message) {
                build.tests.push(program);
            } else if let Some((name, path)) = message["target"]["name"].as_str().zip(message["executable"].as_str()) {
                build.executables.insert(name.to_owned(), path.into());
            }
        }

        build.tests.sort_by_key(TestProgram::label);
        Ok(build)
    }

    /// Returns the path of a binary, example or benchmark.
    pub(crate) fn executable(&self, target: &str) -> anyhow::Result<PathBuf> {
        self.executables.get(target).cloned().with_context(|| format!("cargo did not build {target}"))
    }
}

/// Returns the test program that a message announces.
fn test_program(message: &Value) -> Option<TestProgram> {
    if message["profile"]["test"] != true || message["target"]["test"] != true {
        return None;
    }
    Some(TestProgram {
        target: message["target"]["name"].as_str()?.to_owned(),
        is_unit: message["target"]["kind"][0] != "test",
        executable: message["executable"].as_str()?.into(),
        package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(messages: &[Value]) -> (Build, String) {
        let lines: String = messages.iter().map(|message| format!("{message}\n")).collect();
        let mut log = Vec::new();
        (Build::read(lines.as_bytes(), &mut log).unwrap(), String::from_utf8(log).unwrap())
    }

    fn artifact(kind: &str, has_tests: bool, is_test_build: bool) -> Value {
        json!({
            "manifest_path": "/src/node/dns/Cargo.toml",
            "target": {"kind": [kind], "name": kind, "test": has_tests},
            "profile": {"test": is_test_build},
            "executable": format!("/target/{kind}"),
        })
    }

    #[test]
    fn only_test_builds_of_targets_with_tests_are_run() {
        let (build, _) = read(&[
            artifact("test", true, true),
            artifact("lib", true, true),
            artifact("bin", true, false),
            artifact("bench", false, true),
            json!({"reason": "build-finished", "success": true}),
        ]);

        let labels: Vec<_> = build.tests.iter().map(TestProgram::label).collect();
        assert_eq!(labels, ["lib (unit tests)", "test (integration tests)"]);
        assert_eq!(build.executable("bench").unwrap(), Path::new("/target/bench"));
    }

    #[test]
    fn each_warning_is_printed_and_counted_once() {
        let diagnostic = |level| json!({"message": {"level": level, "rendered": format!("{level}\n")}});
        let (build, log) = read(&["warning", "note", "warning"].map(diagnostic));
        assert_eq!((build.warnings, log.as_str()), (1, "warning\nnote\n"));
    }
}
