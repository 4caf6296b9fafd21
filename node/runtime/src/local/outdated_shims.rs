//! Replaces sandboxes whose shim cannot load this release's compiled code.
//!
//! A shim keeps the Wasm engine of the release that started it, and an agent compiles only for its own.

use std::sync::Arc;

use super::{Inner, containers, sandboxes, watch};
use crate::contract::{ContainerId, Result, RuntimeError, RuntimeEvent, SandboxId};
use crate::shim::stderr_log::error_chain;

/// Time that the other containers of such a pod have to stop: the default grace period of Kubernetes.
const GRACE_MS: u64 = 30_000;

/// Checks that a sandbox can run a new Wasm container. If not, it is stopped and reported as lost, so that its pod gets
/// a new one.
pub(super) fn replace_if_outdated(inner: &Arc<Inner>, id: &SandboxId) -> Result<()> {
    let mut state = inner.state();
    let entry = state.ready_sandbox(id)?;
    // A dense pod has no shim of its own.
    if entry.record.config.dense || entry.record.engine == inner.images.engine() {
        return Ok(());
    }

    entry.stopping = true;
    let containers = entry.containers.keys().cloned().collect();
    tokio::spawn(retire(Arc::clone(inner), id.clone(), entry.record.created_at, containers));

    let message = "the pod was started with the Wasm engine of another release; it is restarted in a new sandbox";
    Err(RuntimeError::Start { reason: "CreateContainerError", message: message.to_owned() })
}

async fn retire(inner: Arc<Inner>, id: SandboxId, created_at: i64, containers: Vec<ContainerId>) {
    let stops = containers.iter().map(|container| containers::stop(&inner, container, GRACE_MS));
    for error in futures::future::join_all(stops).await.into_iter().filter_map(Result::err) {
        tracing::warn!(pod = %id.0, error = %error_chain(&error), "cannot stop a container of an outdated sandbox");
    }

    // The pod may have been removed meanwhile, and a static pod comes back with the same id.
    if inner.state().sandboxes.get(&id).is_none_or(|entry| entry.record.created_at != created_at) {
        return;
    }
    if let Err(error) = sandboxes::stop(&inner, &id).await {
        tracing::warn!(pod = %id.0, error = %error_chain(&error), "cannot stop an outdated sandbox");
    }
    watch::send_event(&inner, RuntimeEvent::SandboxLost(id)).await;
}
