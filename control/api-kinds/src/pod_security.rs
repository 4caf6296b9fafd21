//! Pod Security Standards: the levels that a namespace demands of its pods by labels.
//!
//! A level is a list of checks (see `checks`), which grow with the versions of Kubernetes. A namespace can pin a
//! version, so that an update of the cluster refuses nothing that ran before.

mod baseline;
mod checks;
mod existing;
mod restricted;

use std::collections::BTreeMap;
use std::fmt;

use api::field_error::FieldError;

pub use checks::{Violation, violations};
pub use existing::ExistingViolations;

/// Start of the labels.
const LABEL_PREFIX: &str = "pod-security.kubernetes.io/";

/// A level, from the most permissive to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything is allowed.
    Privileged,
    /// Known ways to escape from a container are forbidden.
    Baseline,
    /// Pods must give up everything that they don't need.
    Restricted,
}

impl Level {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "privileged" => Some(Self::Privileged),
            "baseline" => Some(Self::Baseline),
            "restricted" => Some(Self::Restricted),
            _ => None,
        }
    }
}

/// The version of Kubernetes whose checks apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// `v1.x`.
    Minor(u32),
    /// The newest one that this server knows.
    Latest,
}

impl Version {
    fn parse(text: &str) -> Option<Self> {
        if text == "latest" {
            return Some(Self::Latest);
        }
        let number = text.strip_prefix("v1.")?;
        let minor: u32 = number.parse().ok()?;
        // Only the canonical form is valid.
        (minor.to_string() == number).then_some(Self::Minor(minor))
    }
}

/// A level in a version, such as `baseline:v1.30`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standard {
    /// The level.
    pub level: Level,
    /// The version of its checks.
    pub version: Version,
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.version {
            Version::Minor(minor) => write!(f, "{level}:v1.{minor}"),
            Version::Latest => write!(f, "{level}:latest"),
        }
    }
}

/// The standards that a namespace demands of its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Pods that violate it are refused.
    pub enforce: Standard,
    /// Pods that violate it are mentioned in the audit log.
    pub audit: Standard,
    /// Whoever writes pods or templates that violate it is warned.
    pub warn: Standard,
}

impl Policy {
    /// Reads the policy from the labels of a namespace. With invalid labels there is one as well, as strict as they
    /// may have meant it.
    #[must_use]
    pub fn of_labels<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> (Self, Vec<FieldError>) {
        let labels: BTreeMap<&str, &str> =
            labels.filter_map(|(key, value)| Some((key.strip_prefix(LABEL_PREFIX)?, value))).collect();
        let read = |name: &str| labels.get(name).copied();
        let mut errors = Vec::new();
        let mut standard = |mode: &str, invalid_level: Level| {
            let level = read(mode).map_or(Level::Privileged, |text| {
                Level::parse(text).unwrap_or_else(|| {
                    errors.push(invalid(mode, text, "must be one of privileged, baseline, restricted"));
                    invalid_level
                })
            });
            let label = format!("{mode}-version");
            let version = read(&label).map_or(Version::Latest, |text| {
                Version::parse(text).unwrap_or_else(|| {
                    errors.push(invalid(&label, text, "must be \"latest\" or \"v1.x\""));
                    Version::Latest
                })
            });
            Standard { level, version }
        };
        let enforce = standard("enforce", Level::Restricted);
        // These two refuse nothing, so an invalid label is ignored.
        let audit = standard("audit", Level::Privileged);
        let mut warn = standard("warn", Level::Privileged);
        // Templates are never refused. Their authors learn what will happen to the pods.
        let enforced = read("enforce").and_then(Level::parse);
        if read("warn").is_none() && enforced.is_some_and(|level| level > Level::Privileged) {
            warn.level = enforce.level;
            if read("warn-version").is_none() {
                warn.version = enforce.version;
            }
        }
        (Self { enforce, audit, warn }, errors)
    }
}

fn invalid(label: &str, value: &str, detail: &str) -> FieldError {
    FieldError::invalid(format!("metadata.labels[{LABEL_PREFIX}{label}]"), &value.into(), detail)
}

/// Joins violations as in the error of a pod, with details.
#[must_use]
pub fn describe(violations: &[Violation]) -> String {
    let described = violations.iter().map(|violation| format!("{} ({})", violation.reason, violation.detail));
    described.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
