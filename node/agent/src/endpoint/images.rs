//! The images of the node, for `bireme image` and whoever may use `nodes/proxy`.
//!
//! ```text
//! GET    /images                       every name of every image
//! DELETE /images?name=N[&force=true]
//! GET    /images/details?name=N
//! GET    /images/archive?name=N[&name=…]   an archive, as it is written
//! POST   /images/archive[?name=N]      takes one
//! POST   /images/pull?name=N           lines of JSON: how far it is, then what came of it
//! POST   /images/push?name=N&to=M      likewise
//! POST   /images/tag?name=N&to=M
//! ```
//!
//! Pull and push take credentials as JSON, `{"username": …, "password": …}`, or nothing.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;
use runtime_contract::{ArchiveStream, Credentials, IMAGE_IN_USE, PullProgress, Result, RuntimeError};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::EndpointContext;

/// Lines that may wait for a slow reader.
const LINES_MAX: usize = 16;
/// Chunks of an archive that may wait for the disk.
const CHUNKS_MAX: usize = 16;
/// Longest time for reading the rest of a refused archive.
const REST_MAX: Duration = Duration::from_secs(30);
/// Shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Media type of JSON lines.
const JSON_LINES: &str = "application/x-ndjson";

/// Query parameters, in order; a name may occur several times.
type ImageQuery = Query<Vec<(String, String)>>;

/// Routes below `/images`.
pub(super) fn routes() -> Router<EndpointContext> {
    Router::new()
        .route("/images", get(list).delete(remove))
        .route("/images/details", get(details))
        .route("/images/archive", get(export).post(import))
        .route("/images/pull", post(pull))
        .route("/images/push", post(push))
        .route("/images/tag", post(tag))
}

/// An error that is returned as the API's `Status`.
struct StatusError(Status);

impl From<RuntimeError> for StatusError {
    fn from(error: RuntimeError) -> Self {
        let (code, reason) = match &error {
            RuntimeError::Invalid(_) => (StatusCode::BAD_REQUEST, "BadRequest"),
            RuntimeError::NotFound(_) => (StatusCode::NOT_FOUND, "NotFound"),
            RuntimeError::Unsupported(_) => (StatusCode::NOT_IMPLEMENTED, "MethodNotAllowed"),
            RuntimeError::Image { reason, .. } if *reason == IMAGE_IN_USE => (StatusCode::CONFLICT, "Conflict"),
            RuntimeError::Image { reason, .. } => (StatusCode::UNPROCESSABLE_ENTITY, *reason),
            RuntimeError::Start { .. } | RuntimeError::System { .. } => {
                (StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
            }
        };
        let message = match error {
            // The status code already says that it was not found.
            RuntimeError::NotFound(message) => message,
            other => other.to_string(),
        };
        Self(Status::new(code.as_u16(), reason, message))
    }
}

impl IntoResponse for StatusError {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self.0.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (code, Json(self.0)).into_response()
    }
}

/// The value of a required parameter.
fn parameter(query: &ImageQuery, name: &str) -> std::result::Result<String, StatusError> {
    let missing = || StatusError(Status::bad_request(format!("missing query parameter {name}")));
    query.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone()).ok_or_else(missing)
}

async fn list(State(context): State<EndpointContext>) -> std::result::Result<Response, StatusError> {
    Ok(Json(context.pods.runtime().named_images().await?).into_response())
}

async fn remove(
    State(context): State<EndpointContext>,
    query: ImageQuery,
) -> std::result::Result<Response, StatusError> {
    let force = parameter(&query, "force").is_ok_and(|force| force == "true");
    Ok(Json(context.pods.runtime().remove_image(&parameter(&query, "name")?, force).await?).into_response())
}

async fn details(
    State(context): State<EndpointContext>,
    query: ImageQuery,
) -> std::result::Result<Response, StatusError> {
    Ok(Json(context.pods.runtime().inspect_image(&parameter(&query, "name")?).await?).into_response())
}

async fn tag(State(context): State<EndpointContext>, query: ImageQuery) -> std::result::Result<Response, StatusError> {
    let name = parameter(&query, "name")?;
    let new = parameter(&query, "to")?;
    Ok(Json(context.pods.runtime().tag_image(&name, &new).await?).into_response())
}

async fn export(
    State(context): State<EndpointContext>,
    query: ImageQuery,
) -> std::result::Result<Response, StatusError> {
    let names: Vec<String> = query.iter().filter(|(key, _)| key == "name").map(|(_, name)| name.clone()).collect();
    if names.is_empty() {
        parameter(&query, "name")?;
    }
    let chunks = context.pods.runtime().export_images(&names).await?;
    Ok(([("content-type", "application/x-tar")], Body::from_stream(chunks)).into_response())
}

async fn import(
    State(context): State<EndpointContext>,
    query: ImageQuery,
    body: Body,
) -> std::result::Result<Response, StatusError> {
    let chunks = read_to_end(&context, body);
    let images = context.pods.runtime().import_images(chunks, parameter(&query, "name").ok()).await?;
    Ok(Json(images).into_response())
}

/// The chunks of a request's body, for a reader that may stop in the middle. The rest is still read for a while,
/// because a client that cannot send everything may never read the error.
fn read_to_end(context: &EndpointContext, body: Body) -> ArchiveStream {
    let (chunks, received) = mpsc::channel(CHUNKS_MAX);
    let seam = context.seam.clone();
    drop(context.seam.spawn("read an archive", async move {
        let mut body = body.into_data_stream().map_err(std::io::Error::other);
        while let Some(chunk) = body.next().await {
            if chunks.send(chunk).await.is_err() {
                let rest = async { while let Some(Ok(_)) = body.next().await {} };
                seam.timeout(REST_MAX, rest).await.unwrap_or_default();
                return;
            }
        }
    }));
    tokio_stream::wrappers::ReceiverStream::new(received).boxed()
}

async fn pull(
    State(context): State<EndpointContext>,
    query: ImageQuery,
    body: Bytes,
) -> std::result::Result<Response, StatusError> {
    let name = parameter(&query, "name")?;
    let credentials = credentials(&body)?;
    let pods = Arc::clone(&context.pods);
    Ok(stream_progress(&context, async move |progress| {
        let image = pods.runtime().pull_image(&name, None, credentials, Some(progress)).await?;
        Ok(json!({"image": image}))
    }))
}

async fn push(
    State(context): State<EndpointContext>,
    query: ImageQuery,
    body: Bytes,
) -> std::result::Result<Response, StatusError> {
    let name = parameter(&query, "name")?;
    let to = parameter(&query, "to")?;
    let credentials = credentials(&body)?;
    let pods = Arc::clone(&context.pods);
    Ok(stream_progress(&context, async move |progress| {
        let pinned = pods.runtime().push_image(&name, &to, credentials, Some(progress)).await?;
        Ok(json!({"pushed": pinned}))
    }))
}

fn credentials(body: &[u8]) -> std::result::Result<Option<Credentials>, StatusError> {
    #[derive(Deserialize)]
    struct CredentialsBody {
        username: String,
        password: String,
    }
    if body.is_empty() {
        return Ok(None);
    }
    let body_credentials: Option<CredentialsBody> = serde_json::from_slice(body)
        .map_err(|error| StatusError(Status::bad_request(format!("invalid credentials: {error}"))))?;
    Ok(body_credentials.map(|CredentialsBody { username, password }| Credentials { username, password }))
}

/// Answers with JSON lines while an operation runs. A client that disconnects cancels it.
fn stream_progress<F>(
    context: &EndpointContext,
    work: impl FnOnce(mpsc::Sender<PullProgress>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = Result<Value>> + Send + 'static,
{
    let (lines, received) = mpsc::channel::<std::io::Result<Bytes>>(LINES_MAX);
    let seam = context.seam.clone();
    drop(context.seam.spawn("work on an image", async move {
        let (progress, mut updates) = mpsc::channel(1);
        let mut work = std::pin::pin!(work(progress));
        let mut last_line = None;
        let outcome = loop {
            tokio::select! {
                outcome = &mut work => break outcome,
                () = lines.closed() => return,
                Some(PullProgress { done, total }) = updates.recv() => {
                    let now = seam.moment();
                    if last_line.is_none_or(|last_line| now.since(last_line) >= PROGRESS_INTERVAL) {
                        last_line = Some(now);
                        // A reader that is too slow for this line gets the next one.
                        lines.try_send(json_line(&json!({"done": done, "total": total}))).unwrap_or_default();
                    }
                }
            }
        };
        let outcome = outcome.unwrap_or_else(|error| {
            let StatusError(status) = error.into();
            json!({"error": status.message, "reason": status.reason, "code": status.code})
        });
        // A disconnected client needs no result.
        lines.send(json_line(&outcome)).await.unwrap_or_default();
    }));
    let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(received));
    ([("content-type", JSON_LINES)], body).into_response()
}

fn json_line(value: &Value) -> std::io::Result<Bytes> {
    Ok(format!("{value}\n").into())
}
