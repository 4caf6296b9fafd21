//! Log rotation: the runtime writes the logs, and opens a new file on request.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use crate::v1::ReopenContainerLogRequest;
use runtime_contract::{Container, ContainerState, LogLimits};
use tokio::time::sleep;

use super::client::{REQUEST_TIMEOUT, call_with_timeout, error_text};
use super::state::cri_id;
use super::{Inner, run_blocking};

/// Check interval, as with the kubelet (`containerLogMonitorInterval`).
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Rotates full log files, forever.
pub(super) async fn rotate_logs(inner: Arc<Inner>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let running: Vec<(Container, LogLimits)> = {
            let state = inner.state();
            let containers = state.pods.values().flat_map(|pod| pod.containers.values());
            let running =
                containers.filter(|tracked| matches!(tracked.container.state, ContainerState::Running { .. }));
            running.map(|tracked| (tracked.container.clone(), tracked.log)).collect()
        };
        for (container, limits) in running {
            if let Err(error) = rotate_if_full(&inner, &container, limits).await {
                tracing::warn!(error, container = %container.id.0, "cannot rotate container log");
            }
        }
    }
}

/// Rotates the file if it is full. A missing file was deleted, or renamed without asking the runtime to reopen it.
async fn rotate_if_full(inner: &Inner, container: &Container, limits: LogLimits) -> Result<(), String> {
    let path = container.log_path.clone();
    let rotated = run_blocking("rotate a container log", move || match std::fs::metadata(&path) {
        Ok(file) if file.len() <= limits.size => Ok(false),
        Ok(_) => runtime_contract::logs::rotate_files(&path, limits).map(|()| true),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            path.parent().map_or(Ok(()), std::fs::create_dir_all).map(|()| true)
        }
        Err(error) => Err(error),
    });
    if !rotated.await.map_err(|error| error.to_string())? {
        return Ok(());
    }
    let request = ReopenContainerLogRequest { container_id: cri_id(&container.id) };
    let response = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().reopen_container_log(request)).await;
    response.map(drop).map_err(|status| error_text(&status))
}
