//! Rules of the repository that linters don't know: dependencies between packages, licences, and the form of files.
//!
//! Each check reports all findings, with the place and a remedy.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]

mod files;
mod code;
mod deletions;
mod dependencies;
mod layers;
mod licences;
mod scripts;
mod sources;
mod functions;
mod terminal;
mod texts;
mod tls;
mod words;
mod samples;

/// Fails if there are findings, and prints them, one a line.
#[track_caller]
fn check(findings: Vec<String>) {
    let mut findings = findings;
    findings.sort();
    assert!(findings.is_empty(), "{} findings:\n{}\n", findings.len(), findings.join("\n"));
}
