//! Running one probe or hook.

use std::time::Duration;

use runtime_contract::{ContainerId, RuntimeError};

use super::handler::{Handler, HttpGet};
use super::http::{GetError, HttpResponse};
use super::{PROBE_USER_AGENT, ProbeResult, grpc, http};
use crate::dial::{self, Target};
use crate::steps::StepRunner;

/// User agent of the kubelet of this Kubernetes version for hooks.
const HOOK_USER_AGENT: &str = "kube-lifecycle/1.37";
/// Immediate attempts of a probe that could not run, as in the kubelet.
const RETRIES: usize = 3;

/// Runs a probe once.
pub(super) async fn probe(runner: &StepRunner, id: &ContainerId, handler: &Handler, limit: Duration) -> ProbeResult {
    let mut result = probe_once(runner, id, handler, limit).await;
    for _ in 1..RETRIES {
        if !matches!(result, ProbeResult::Unknown(_)) {
            break;
        }
        result = probe_once(runner, id, handler, limit).await;
    }
    result
}

async fn probe_once(runner: &StepRunner, id: &ContainerId, handler: &Handler, limit: Duration) -> ProbeResult {
    let seam = &runner.context.seam;
    let pod = runner.addresses.first().copied();
    match handler {
        Handler::Exec(command) => exec(runner, id, command, limit).await,
        Handler::Tcp { host, port } => match dial::target(host.as_deref(), pod, *port) {
            Ok(target) => match seam.timeout(limit, dial::tcp(&target)).await {
                Ok(Ok(_)) => ProbeResult::Success,
                Ok(Err(why)) => ProbeResult::Failure(why),
                Err(_) => ProbeResult::Failure(format!("dial tcp {target}: i/o timeout")),
            },
            Err(why) => ProbeResult::Unknown(why),
        },
        Handler::Http(get) => match dial::target(get.host.as_deref(), pod, get.port) {
            Ok(target) => match seam.timeout(limit, http::get(get, target.clone(), PROBE_USER_AGENT)).await {
                Ok(Ok(response)) => http_result(&response),
                Ok(Err(failure)) => ProbeResult::Failure(failure.to_string()),
                Err(_) => ProbeResult::Failure(http::timed_out(get, &target)),
            },
            Err(why) => ProbeResult::Unknown(why),
        },
        Handler::Grpc { port, service, token } => match dial::target(None, pod, *port) {
            Ok(target) => grpc::check(seam, &target, service, token.as_deref(), limit).await,
            Err(why) => ProbeResult::Unknown(why),
        },
    }
}

/// Result of an HTTP probe. The response's body is not repeated in a failure: it may be confidential.
fn http_result(response: &HttpResponse) -> ProbeResult {
    match response.status {
        200..=299 => ProbeResult::Success,
        300..=399 => ProbeResult::Warning(format!("Probe terminated redirects, Response body: {}", response.body)),
        code => ProbeResult::Failure(format!("HTTP probe failed with statuscode: {code}")),
    }
}

async fn exec(runner: &StepRunner, id: &ContainerId, command: &[String], limit: Duration) -> ProbeResult {
    let timed_out = || {
        ProbeResult::Failure(format!(
            "command timed out: {:?} timed out after {}",
            command.join(" "),
            api::duration::format(limit)
        ))
    };
    let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
    match runner.context.runtime.exec_sync(id, command, limit_ms).await {
        Ok(outcome) if outcome.code == 0 => ProbeResult::Success,
        Ok(outcome) => ProbeResult::Failure(String::from_utf8_lossy(&outcome.output).into_owned()),
        Err(RuntimeError::System { cause, .. }) if cause.kind() == std::io::ErrorKind::TimedOut => timed_out(),
        Err(error) => ProbeResult::Unknown(error.to_string()),
    }
}

/// Sends the GET of a hook. Old kubelets ignored `scheme: HTTPS`, so a server may still speak plain HTTP; it does not get
/// credentials.
pub(super) async fn http_hook(get: &HttpGet, target: &Target) -> Result<(), GetError> {
    match http::get(get, target.clone(), HOOK_USER_AGENT).await {
        Err(failure) if failure.is_plain_http() => {
            let mut plain = HttpGet { tls: false, ..get.clone() };
            plain.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
            http::get(&plain, target.clone(), HOOK_USER_AGENT).await.map(drop)
        }
        response => response.map(drop),
    }
}

/// Runs a hook once, however long it takes. Any HTTP response counts as success.
///
/// # Errors
/// If the hook fails.
pub(crate) async fn hook(runner: &StepRunner, id: &ContainerId, handler: &Handler) -> Result<(), String> {
    match handler {
        Handler::Exec(command) => {
            let ran = runner.context.runtime.exec_sync(id, command, 0).await;
            let outcome = ran.map_err(|error| error.to_string())?;
            let output = || String::from_utf8_lossy(&outcome.output).into_owned();
            if outcome.code == 0 {
                Ok(())
            } else {
                Err(format!("command {:?} exited with {}: {}", command.join(" "), outcome.code, output()))
            }
        }
        Handler::Http(get) => {
            let target = dial::target(get.host.as_deref(), runner.addresses.first().copied(), get.port)?;
            // Boxed: most hooks are commands, and this future is large.
            Box::pin(http_hook(get, &target)).await.map_err(|failure| failure.to_string())
        }
        Handler::Tcp { .. } | Handler::Grpc { .. } => {
            Err("invalid handler: a hook must be exec, httpGet or sleep".to_owned())
        }
    }
}
