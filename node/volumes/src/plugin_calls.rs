//! Calls of CSI drivers and device plugins, and the errors of their registration.

use std::time::Duration;

use node_plugins::{Request, Response, Status};
use seam::Seam;

/// Timeout of the calls of a registration.
pub const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A plugin that cannot be registered.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    /// A call of the plugin has failed.
    #[error("call the plugin: {}", .0.message())]
    Call(#[from] Status),
    /// A request to the API has failed.
    #[error("record the plugin in the API: {0}")]
    Api(#[from] Box<kube::Error>),
    /// The node does not accept the plugin, for this reason.
    #[error("{0}")]
    Refused(String),
}

/// Calls a method of a plugin. The request carries the timeout, so that the plugin stops working when the node stops waiting.
pub async fn call<M, T, F: Future<Output = Result<Response<T>, Status>>>(
    seam: &Seam,
    timeout: Duration,
    message: M,
    method: impl FnOnce(Request<M>) -> F,
) -> Result<T, Status> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    let late = |_| Status::deadline_exceeded(format!("no response within {timeout:?}"));
    Ok(seam.timeout(timeout, method(request)).await.map_err(late)??.into_inner())
}
