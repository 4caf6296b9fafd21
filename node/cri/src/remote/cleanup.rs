//! Removes a node's pods from a runtime when its agent is gone.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crate::v1::{ListPodSandboxRequest, PodSandboxFilter, RemovePodSandboxRequest, StopPodSandboxRequest};
use tonic::{Code, Status};

use super::client::{CriClient, Endpoint, REQUEST_TIMEOUT, call_with_timeout, ignore_not_found, to_runtime_error};
use super::metadata;

/// Longest wait for the runtime to finish what the agent requested before it exited.
const PENDING_TIMEOUT: Duration = Duration::from_secs(30);
/// Wait between two attempts to remove the pods.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Stops and removes all pods of the node with this cgroup. Idempotent.
///
/// # Errors
/// The runtime does not answer, or refuses.
pub fn remove_node_pods(endpoint: &Endpoint, cgroup: &str) -> io::Result<()> {
    let endpoint = endpoint.clone();
    let cgroup = cgroup.to_owned();
    // A thread of its own, because the caller may be inside a tokio runtime.
    let worker = thread::Builder::new().name("foreign-cleanup".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let attempt = format!("remove the pods of this cluster from {endpoint}");
        // A connection spawns tasks of its own.
        let result = runtime.block_on(async {
            let client = CriClient::new(endpoint);
            retry_while_refused(PENDING_TIMEOUT, || remove_all(&client, &cgroup)).await
        });
        result.map_err(|status| io::Error::other(to_runtime_error(attempt, &status)))
    })?;
    worker.join().unwrap_or_else(|_| Err(io::Error::other("the cleanup thread panicked")))
}

/// Repeats a request that the runtime refuses, for at most `timeout`. A runtime that does not answer fails at once.
///
/// containerd refuses to remove a container that it is still starting or removing, with an error that has no code of its own.
async fn retry_while_refused<F>(timeout: Duration, mut request: impl FnMut() -> F) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        match request().await {
            Err(status) if is_refusal(&status) && Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unknown | Code::FailedPrecondition)
}

async fn remove_all(client: &CriClient, cgroup: &str) -> Result<(), Status> {
    let filter = PodSandboxFilter { label_selector: metadata::node_selector(cgroup), ..PodSandboxFilter::default() };
    let request = ListPodSandboxRequest { filter: Some(filter) };
    for sandbox in call_with_timeout(REQUEST_TIMEOUT, client.runtime().list_pod_sandbox(request)).await?.items {
        stop_and_remove(client, &sandbox.id).await?;
    }
    Ok(())
}

/// Stops and removes a sandbox with its containers.
pub(super) async fn stop_and_remove(client: &CriClient, sandbox: &str) -> Result<(), Status> {
    let stop = StopPodSandboxRequest { pod_sandbox_id: sandbox.to_owned() };
    ignore_not_found(call_with_timeout(REQUEST_TIMEOUT, client.runtime().stop_pod_sandbox(stop)).await.map(drop))?;
    let remove = RemovePodSandboxRequest { pod_sandbox_id: sandbox.to_owned() };
    ignore_not_found(call_with_timeout(REQUEST_TIMEOUT, client.runtime().remove_pod_sandbox(remove)).await.map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result and the number of requests, if the runtime first returns these errors.
    async fn remove(timeout: Duration, errors: &[Status]) -> (Result<(), Code>, usize) {
        let mut requests = 0;
        let request = || {
            requests += 1;
            std::future::ready(errors.get(requests - 1).cloned().map_or(Ok(()), Err))
        };
        let result = retry_while_refused(timeout, request).await;
        (result.map_err(|status| status.code()), requests)
    }

    #[tokio::test]
    async fn a_removal_waits_for_a_container_that_is_starting() {
        let refusals =
            [Status::unknown("container is in starting state"), Status::failed_precondition("task is running")];
        assert_eq!(remove(PENDING_TIMEOUT, &refusals).await, (Ok(()), 3));
        assert_eq!(remove(Duration::ZERO, &refusals).await, (Err(Code::Unknown), 1));
    }

    #[tokio::test]
    async fn a_removal_does_not_wait_for_a_stopped_runtime() {
        let error = Status::unavailable("connection refused");
        assert_eq!(remove(PENDING_TIMEOUT, &[error]).await, (Err(Code::Unavailable), 1));
    }
}
