//! Health checks as probes. A task gets traffic once its check has passed, and is restarted when it becomes unhealthy.

use docker::error::{Error, Result};
use docker::model::Healthcheck as Check;
use docker::orchestrator::ResolvedImage;
use serde_json::{Value, json};

use super::{SECOND, literal, seconds};
use crate::model::Healthcheck;

/// Docker's defaults, except that the first success is noticed sooner.
const DEFAULTS: Check = Check {
    test: Vec::new(),
    interval: 30 * SECOND,
    timeout: 30 * SECOND,
    start_period: 0,
    start_interval: SECOND,
    retries: 3,
};

/// Returns the startup probe and the liveness probe, if the service or its image has a check.
pub(super) fn probes(own: &Healthcheck, image: &ResolvedImage) -> Result<Option<(Value, Value)>> {
    let Healthcheck { test, interval, timeout, start_period, start_interval, retries } = own.clone();
    let own = Check { test, interval, timeout, start_period, start_interval, retries };
    let check = own.or(image.healthcheck.clone().unwrap_or_default()).or(DEFAULTS);

    let command: Vec<String> = match check.test.split_first().map(|(kind, words)| (kind.as_str(), words)) {
        None | Some(("NONE", _)) => return Ok(None),
        Some(("CMD", words)) => words.iter().map(|word| literal(word)).collect(),
        Some(("CMD-SHELL", words)) => vec!["/bin/sh".to_owned(), "-c".to_owned(), literal(&words.join(" "))],
        Some((other, _)) => return Err(Error::invalid("health check", other, "NONE, CMD or CMD-SHELL")),
    };
    let probe = |period: u64, failures: u64| json!({"exec": {"command": command}, "timeoutSeconds": seconds(check.timeout), "periodSeconds": period, "failureThreshold": failures});

    // A task that never becomes healthy gets as much time as in Docker, however often it is checked.
    let (period, startup_period) = (seconds(check.interval), seconds(check.start_interval.min(check.interval)));
    let patience = seconds(check.start_period).saturating_add(period.saturating_mul(check.retries));
    Ok(Some((probe(startup_period, patience.div_ceil(startup_period)), probe(period, check.retries))))
}
