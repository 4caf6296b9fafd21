//! Removes a node's pods from a runtime when its agent is gone.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crate::v1::{ListPodSandboxRequest, PodSandboxFilter, RemovePodSandboxRequest, StopPodSandboxRequest};
use tonic::{Code, Status};

use super::client::{CriClient, Endpoint, REQUEST_TIMEOUT, call_with_timeout, error_text, ignore_not_found};
use super::metadata;

/// Longest wait for the runtime to finish what the agent requested before it exited.
const PENDING_TIMEOUT: Duration = Duration::from_secs(30);
/// Wait between two attempts to remove the pods.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A failure to remove the pods.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// The runtime does not accept connections.
    #[error("cannot remove the pods of {0}: start it and try again")]
    Unavailable(Endpoint, #[source] io::Error),
    /// The runtime returned an error, or no response.
    #[error("cannot remove the pods of {0}: check its log and try again")]
    Failed(Endpoint, #[source] io::Error),
    /// The thread that sends the requests failed.
    #[error("cannot run the thread that removes the pods")]
    Thread(#[from] io::Error),
}

impl CleanupError {
    fn of(endpoint: Endpoint, status: &Status) -> Self {
        let cause = io::Error::other(error_text(status));
        match status.code() {
            Code::Unavailable => Self::Unavailable(endpoint, cause),
            _ => Self::Failed(endpoint, cause),
        }
    }
}

/// Stops and removes all pods of the node with this cgroup. Idempotent.
///
/// # Errors
/// The runtime does not answer, or refuses.
pub fn remove_node_pods(endpoint: &Endpoint, cgroup: &str) -> Result<(), CleanupError> {
    let endpoint = endpoint.clone();
    let cgroup = cgroup.to_owned();
    // A thread of its own, because the caller may be inside a tokio runtime.
    let worker = thread::Builder::new().name("foreign-cleanup".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // A connection spawns tasks of its own.
        let result = runtime.block_on(async {
            let client = CriClient::new(endpoint.clone());
            retry_while_refused(PENDING_TIMEOUT, || remove_all(&client, &cgroup)).await
        });
        result.map_err(|status| CleanupError::of(endpoint, &status))
    })?;
    worker.join().unwrap_or_else(|_| Err(io::Error::other("it panicked").into()))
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

    #[test]
    fn only_a_stopped_runtime_is_reported_as_stopped() {
        let endpoint = Endpoint::try_from("unix:///nonexistent/containerd.sock".to_owned()).unwrap();

        let stopped = remove_node_pods(&endpoint, "node").unwrap_err().to_string();
        assert!(stopped.ends_with("start it and try again"), "{stopped}");
        let refused = CleanupError::of(endpoint, &Status::unknown("container is in starting state")).to_string();
        assert!(refused.ends_with("check its log and try again"), "{refused}");
    }
}
