//! The time that a program may run without finishing a test.

use std::time::Duration;

use anyhow::Context;

/// The default in the gate, whose time budget should leave room to report a test that hangs.
pub(super) const GATE: Duration = Duration::from_mins(20);
/// The default for all other runs, which include long tests and whole scripts.
pub(super) const LONG: Duration = Duration::from_mins(60);

/// Variable that replaces the default.
pub(super) const VARIABLE: &str = "TEST_TIMEOUT_SECONDS";
/// Variables that tell a test how long to run. They extend the limit.
const RUN_LENGTHS: [&str; 2] = ["CHAOS_SECONDS", "SIMULATION_SECONDS"];

/// Returns the limit that the environment asks for.
pub(super) fn from_environment(default: Duration) -> anyhow::Result<Duration> {
    from_variables(default, |name| std::env::var(name).ok())
}

fn from_variables(default: Duration, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Duration> {
    let duration = |name| {
        let parsed = variable(name).map(|seconds| seconds.parse().map(Duration::from_secs));
        parsed.transpose().with_context(|| format!("{name} must be a number of seconds"))
    };

    let mut limit = duration(VARIABLE)?.unwrap_or(default);
    for name in RUN_LENGTHS {
        limit = limit.saturating_add(duration(name)?.unwrap_or_default());
    }
    Ok(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_replace_or_extend_the_default() {
        let limit = |set, value: &str| from_variables(GATE, |name| (name == set).then(|| value.to_owned())).ok();
        assert_eq!(limit(VARIABLE, "5"), Some(Duration::from_secs(5)));
        assert_eq!(limit("CHAOS_SECONDS", "3600"), Some(GATE + Duration::from_hours(1)));
        assert_eq!(limit(VARIABLE, "5m"), None);
    }
}
