//! `/docker/containers`: the containers of the Docker API, for the dashboard and whoever may use `nodes/proxy`.

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use serde_json::Value;

use super::EndpointContext;

pub(super) async fn containers(
    State(context): State<EndpointContext>,
) -> Result<Json<Vec<Value>>, (StatusCode, &'static str)> {
    let handle = context.docker.as_ref().ok_or((StatusCode::NOT_FOUND, "this node does not serve the Docker API"))?;
    let engine = handle.engine().ok_or((StatusCode::SERVICE_UNAVAILABLE, "the Docker API is still starting"))?;
    Ok(Json(engine.container_summaries()))
}
