//! HTTP service of the registry: authorizes a request, dispatches it by endpoint, and turns the result into a response.

use std::sync::Arc;

use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use oci_distribution::errors::OciErrorCode;

use super::access::{Access, AccessDecision, InvalidCredentials, Rights, Scheme};
use super::response::{Body, ErrorResponse, ResponseBuilder};
use super::route::Endpoint;
use super::uploads::Uploads;
use crate::repositories::{self, RepositoryStore};

/// Handles requests.
#[derive(Debug)]
pub(super) struct RegistryService {
    pub(super) store: Arc<RepositoryStore>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) access: Access,
    /// Whether clients connect over HTTPS.
    pub(super) uses_tls: bool,
}

impl RegistryService {
    pub(super) async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let request_line = format!("{} {}", request.method(), request.uri().path());
        let response = match Endpoint::parse(request.method(), request.uri().path()) {
            Ok(Endpoint::Token) => self.issue_token(&request).await,
            Ok(endpoint) => match self.authorize(&request, &endpoint).await {
                Ok(()) => self.dispatch(request, endpoint).await.unwrap_or_else(ErrorResponse::into_response),
                Err(response) => response,
            },
            Err(error) => error.into_response(),
        };
        let response = response.finish();
        tracing::debug!(request_line, status = response.status().as_u16(), "registry request");
        response
    }

    async fn dispatch(&self, request: Request<Incoming>, endpoint: Endpoint) -> Result<ResponseBuilder, ErrorResponse> {
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let query = request.uri().query().map(str::to_owned);
        match endpoint {
            Endpoint::Manifest(repository, named) => self.manifest(request, repository, named).await,
            Endpoint::Blob(repository, digest) => self.blob(&request, repository, digest).await,
            Endpoint::Uploads(repository) => self.begin_upload(request, repository).await,
            Endpoint::Upload(repository, id) => self.continue_upload(request, repository, id).await,
            Endpoint::Version | Endpoint::Token if reads => {
                Ok(ResponseBuilder::json("application/json", &serde_json::json!({})))
            }
            Endpoint::Catalog if reads => self.catalog(query.as_deref()).await,
            Endpoint::Tags(repository) if reads => self.tags(query.as_deref(), repository).await,
            Endpoint::Referrers(repository, subject) if reads => {
                self.referrers(query.as_deref(), repository, subject).await
            }
            Endpoint::Version | Endpoint::Token | Endpoint::Catalog | Endpoint::Tags(_) | Endpoint::Referrers(..) => {
                Err(ErrorResponse::no_method())
            }
        }
    }

    /// Checks the permission for a request. The error is the response for a client without it.
    async fn authorize(&self, request: &Request<Incoming>, endpoint: &Endpoint) -> Result<(), ResponseBuilder> {
        let needed = match *request.method() {
            Method::GET | Method::HEAD => Rights::Pull,
            _ => Rights::Push,
        };
        // Clients send this request first, to learn whether the registry has users at all.
        let needs_challenge = *endpoint == Endpoint::Version
            && self.access.has_users()
            && !request.headers().contains_key(header::AUTHORIZATION);
        match self.access.authorize(request.headers(), needed).await {
            AccessDecision::Granted if !needs_challenge => Ok(()),
            AccessDecision::Granted | AccessDecision::Unauthenticated => Err(self.challenge(request, endpoint, needed)),
            AccessDecision::Denied => {
                let message = "you may pull from this registry, not push to it";
                Err(ErrorResponse::new(StatusCode::FORBIDDEN, OciErrorCode::Denied, message).into_response())
            }
        }
    }

    /// Builds the response that asks for credentials (RFC 9110, section 11.6.1).
    fn challenge(&self, request: &Request<Incoming>, endpoint: &Endpoint, needed: Rights) -> ResponseBuilder {
        let error = ErrorResponse::new(
            StatusCode::UNAUTHORIZED,
            OciErrorCode::Unauthorized,
            "authentication required: log in to this registry",
        );
        let challenge = match self.access.scheme() {
            Scheme::Basic => "Basic realm=\"bireme\"".to_owned(),
            Scheme::Bearer => {
                let scheme = if self.uses_tls { "https" } else { "http" };
                let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
                let host = host.or_else(|| request.uri().authority().map(http::uri::Authority::as_str));
                let host = host.and_then(|host| host.parse::<http::uri::Authority>().ok());
                let host = host.map_or_else(|| "localhost".to_owned(), |host| host.to_string());
                let actions = if needed == Rights::Push { "pull,push" } else { "pull" };
                let scope = endpoint.repository().map(|name| format!(",scope=\"repository:{name}:{actions}\""));
                format!("Bearer realm=\"{scheme}://{host}/v2/token\",service=\"bireme\"{}", scope.unwrap_or_default())
            }
        };
        error.into_response().header(header::WWW_AUTHENTICATE, &challenge)
    }

    async fn issue_token(&self, request: &Request<Incoming>) -> ResponseBuilder {
        // Clients try a POST request of OAuth 2 first, and fall back to GET if it is not found.
        if request.method() != Method::GET {
            return ErrorResponse::no_path().into_response();
        }
        match self.access.issue_token(request.headers()).await {
            Ok((token, lifetime)) => {
                let body = serde_json::json!({"token": token, "access_token": token, "expires_in": lifetime.as_secs()});
                ResponseBuilder::json("application/json", &body)
            }
            Err(InvalidCredentials) => ErrorResponse::new(
                StatusCode::UNAUTHORIZED,
                OciErrorCode::Unauthorized,
                "user name or password is wrong",
            )
            .into_response(),
        }
    }

    /// Runs a function on the store in a thread that may block for the disk.
    pub(super) async fn with_store<T: Send + 'static>(
        &self,
        function: impl FnOnce(&RepositoryStore) -> repositories::Result<T> + Send + 'static,
    ) -> Result<T, ErrorResponse> {
        let store = Arc::clone(&self.store);
        run_blocking(move || function(&store).map_err(ErrorResponse::from)).await
    }
}

pub(super) async fn run_blocking<T: Send + 'static>(
    function: impl FnOnce() -> Result<T, ErrorResponse> + Send + 'static,
) -> Result<T, ErrorResponse> {
    let interrupted = |error: tokio::task::JoinError| {
        ErrorResponse::new(
            StatusCode::SERVICE_UNAVAILABLE,
            OciErrorCode::Other("UNKNOWN".into()),
            format!("the registry is stopping: {error}"),
        )
    };
    tokio::task::spawn_blocking(function).await.map_err(interrupted)?
}
