//! The route that upgrades a connection to the protocol of volume transfers.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONNECTION, UPGRADE};
use volume_transfer::{Connection, PROTOCOL};

use super::EndpointContext;
use super::sessions::{log_failure, upgraded_stream};

/// Starts a session.
pub(super) async fn connect(State(context): State<EndpointContext>, request: Request) -> Response {
    if request.headers().get(UPGRADE).is_none_or(|value| value != PROTOCOL) {
        let message = format!("this node transfers volumes with {PROTOCOL}: use a command of the node's release");
        return (StatusCode::BAD_REQUEST, message).into_response();
    }
    // Without its pods, the node would not know their hooks.
    context.pods.wait_until_listed().await;

    let (pods, upgraded) = (Arc::clone(&context.pods), hyper::upgrade::on(request));
    let session = async move {
        let (connection, relay) = Connection::over(upgraded_stream(upgraded).await?)?;
        // The session outlives a broken connection, because it may have containers to resume.
        futures::join!(relay, volumes::transfers::serve(&pods.context().storage, &*pods, connection)).0
    };
    context.seam.spawn("volume transfer", log_failure(session));

    (StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "Upgrade"), (UPGRADE, PROTOCOL)]).into_response()
}
