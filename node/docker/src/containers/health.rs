//! Health checks.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use runtime::local::ExecTimeout;
use runtime_contract::{ContainerId, Runtime, RuntimeError};
use serde::{Deserialize, Serialize};
use std_ext::error_chain;

use super::{Container, Phase};
use crate::engine::Engine;
use crate::error::log_failure;
use crate::model::Config;
use crate::time;

/// Default interval and timeout.
const DEFAULT_DURATION: Duration = Duration::from_secs(30);
/// Default interval during the start period.
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
/// Default number of failures in a row that make a container unhealthy.
const DEFAULT_RETRIES: u64 = 3;
/// Number of results that are kept.
const LOG_LENGTH: usize = 5;
/// Maximum number of bytes that are kept of a check's output.
const OUTPUT_MAX: usize = 4096;

/// The health of a container, with the names of the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Health {
    pub(crate) status: HealthStatus,
    pub(crate) failing_streak: u64,
    log: Vec<CheckResult>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum HealthStatus {
    #[default]
    Starting,
    Healthy,
    Unhealthy,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckResult {
    start: String,
    end: String,
    exit_code: i32,
    output: String,
}

/// A health check with its defaults.
#[derive(Debug)]
struct Check {
    command: Vec<String>,
    interval: Duration,
    timeout: Duration,
    start_period: Duration,
    start_interval: Duration,
    retries: u64,
}

impl Check {
    fn of(config: &Config) -> Option<Self> {
        let check = config.healthcheck.as_ref()?;
        let shell =
            if config.shell.is_empty() { vec!["/bin/sh".to_owned(), "-c".to_owned()] } else { config.shell.clone() };
        let command = match check.test.split_first().filter(|(_, words)| !words.is_empty())? {
            (kind, words) if kind == "CMD" => words.to_vec(),
            (kind, words) if kind == "CMD-SHELL" => [&shell, words].concat(),
            _ => return None,
        };

        let or = |nanoseconds: u64, default| if nanoseconds == 0 { default } else { Duration::from_nanos(nanoseconds) };
        let interval = or(check.interval, DEFAULT_DURATION);
        Some(Self {
            command,
            interval,
            timeout: or(check.timeout, DEFAULT_DURATION),
            start_period: Duration::from_nanos(check.start_period),
            start_interval: or(check.start_interval, DEFAULT_START_INTERVAL.min(interval)),
            retries: if check.retries == 0 { DEFAULT_RETRIES } else { check.retries },
        })
    }
}

impl HealthStatus {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

impl Health {
    /// Returns the health of a container that has just started; `None` if it has no check.
    pub(super) fn at_start(config: &Config) -> Option<Self> {
        Check::of(config).map(|_| Self::default())
    }

    /// Adds a result. Failures do not count while the container is starting within its start period.
    fn add(&mut self, result: CheckResult, retries: u64, is_in_start_period: bool) {
        if result.exit_code == 0 {
            (self.status, self.failing_streak) = (HealthStatus::Healthy, 0);
        } else if !is_in_start_period {
            self.failing_streak += 1;
            if self.failing_streak >= retries {
                self.status = HealthStatus::Unhealthy;
            }
        }

        self.log.push(result);
        self.log.drain(..self.log.len().saturating_sub(LOG_LENGTH));
    }
}

impl Engine {
    /// Runs the health check of a container at its intervals, if it has one.
    pub(super) async fn monitor_health(&self, container: &Container, id: &ContainerId) -> Infallible {
        let Some(check) = container.read(|record| Check::of(&record.config)) else { std::future::pending::<!>().await };
        let status =
            || container.read(|record| record.state.health.as_ref().map(|health| health.status).unwrap_or_default());
        let is_in_start_period = || {
            let age = time::now() - container.read(|record| record.state.started_at);
            status() == HealthStatus::Starting
                && Duration::from_nanos(u64::try_from(age).unwrap_or(0)) < check.start_period
        };

        loop {
            tokio::time::sleep(if is_in_start_period() { check.start_interval } else { check.interval }).await;
            if container.read(|record| record.state.phase) != Phase::Running {
                continue;
            }

            let (before, is_starting) = (status(), is_in_start_period());
            let result = self.run_check(&check, id).await;
            container
                .change(|record| record.state.health.get_or_insert_default().add(result, check.retries, is_starting));
            if status() != before {
                self.publish(container, &format!("health_status: {}", status().name()), &[]);
                log_failure(self.save(container).await);
            }
        }
    }

    async fn run_check(&self, check: &Check, id: &ContainerId) -> CheckResult {
        let start = time::format(time::now());
        let timeout_ms = u64::try_from(check.timeout.as_millis()).unwrap_or(u64::MAX);
        let text = |output: &[u8]| String::from_utf8_lossy(&output[..output.len().min(OUTPUT_MAX)]).into_owned();
        let (exit_code, output) = match self.runtime.exec_sync(id, &check.command, timeout_ms).await {
            Ok(outcome) => (outcome.code, text(&outcome.output)),
            Err(RuntimeError::System { cause, .. }) if cause.kind() == ErrorKind::TimedOut => {
                let output = cause.downcast::<ExecTimeout>().map(|timeout| text(&timeout.output)).unwrap_or_default();
                let separator = if output.is_empty() { "" } else { ": " };
                (-1, format!("Health check exceeded timeout ({:?}){separator}{output}", check.timeout))
            }
            Err(error) => (-1, error_chain(&error)),
        };
        CheckResult { start, end: time::format(time::now()), exit_code, output }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_in_a_row_after_the_start_period_make_a_container_unhealthy() {
        let mut health = Health::default();
        let mut status_after = |exit_code, is_in_start_period| {
            health.add(CheckResult { exit_code, ..CheckResult::default() }, 2, is_in_start_period);
            health.status.name()
        };

        let results = [(1, true), (1, true), (1, false), (0, false), (1, false), (1, false), (0, false)];
        let statuses = results.map(|(code, is_in_start_period)| status_after(code, is_in_start_period));
        assert_eq!(statuses, ["starting", "starting", "starting", "healthy", "healthy", "unhealthy", "healthy"]);
        assert_eq!(health.log.len(), LOG_LENGTH);
    }
}
