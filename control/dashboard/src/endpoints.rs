//! Endpoints below `/dashboard/`: the few things that the page needs and the API does not offer.

use api_client::Client;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, Request, StatusCode};
use hyper::body::{Bytes, Incoming};
use serde_json::{Value, json};

use super::diagnostics::{Diagnostic, DiagnosticError, DiagnosticRunner};
use super::page::read_body;

/// Common beginning of the paths.
pub(super) const PREFIX: &str = "/dashboard/";

/// Failure of a request to an endpoint.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndpointError {
    #[error("page not found")]
    NotFound,
    #[error("the API server did not accept the token: {0}")]
    Refused(StatusCode),
    #[error("cannot check the token")]
    Upstream(#[from] api_client::CommandError),
    #[error("{0:#}")]
    Body(anyhow::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Yaml(#[from] api_wire::yaml::SyntaxError),
    #[error("duplicate field {0:?}")]
    DuplicateField(String),
    #[error(transparent)]
    Diagnostic(#[from] DiagnosticError),
}

impl EndpointError {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Refused(status) => *status,
            Self::Upstream(_) => StatusCode::BAD_GATEWAY,
            Self::Body(_) | Self::Json(_) | Self::Yaml(_) | Self::DuplicateField(_) => StatusCode::BAD_REQUEST,
            Self::Diagnostic(error) => error.status(),
        }
    }
}

/// Responds to a request. `token` is the one that the browser sent, and `client` the one that goes with it.
pub(super) async fn respond(
    client: &Client,
    runner: &DiagnosticRunner,
    token: &str,
    request: Request<Incoming>,
) -> Result<Value, EndpointError> {
    let (head, body) = request.into_parts();
    authenticate(client, head.headers.get(AUTHORIZATION)).await?;
    let body = read_body(body).await.map_err(EndpointError::Body)?;

    match (head.method, head.uri.path().strip_prefix(PREFIX)) {
        (Method::GET, Some("cluster")) => Ok(json!({"server": client.server()})),
        (Method::POST, Some("yaml")) => parse_yaml(&body),
        (Method::POST, Some("diagnostics")) => {
            let diagnostic: Diagnostic = serde_json::from_slice(&body)?;
            Ok(serde_json::to_value(runner.run(&diagnostic, token).await?)?)
        }
        _ => Err(EndpointError::NotFound),
    }
}

/// Has the API server check the credentials, so that strangers cannot make this process work. Every user may read `/api`.
async fn authenticate(client: &Client, authorization: Option<&HeaderValue>) -> Result<(), EndpointError> {
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() = http::Uri::from_static("/api");
    request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value.clone())));

    let status = client.forward(request).await?.status();
    if status.is_success() { Ok(()) } else { Err(EndpointError::Refused(status)) }
}

/// Converts YAML documents to a JSON array, by the rules of the API server. Browsers have no YAML parser.
fn parse_yaml(yaml: &[u8]) -> Result<Value, EndpointError> {
    let documents = api_wire::yaml::read_documents(yaml)?;

    // JSON keeps only the last value, so the API server's strict validation could no longer report these.
    if let Some(field) = documents.iter().find_map(|document| document.duplicates.first()) {
        return Err(EndpointError::DuplicateField(field.clone()));
    }
    Ok(documents.into_iter().map(|document| document.value).collect())
}
