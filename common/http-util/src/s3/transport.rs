//! The parts that each user of the client provides: a way to the server, and credentials.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::Method;
use http_body::Frame;
use http_body_util::StreamBody;
use http_body_util::combinators::BoxBody;
use rusty_s3::Credentials;
use tokio::sync::Notify;
use url::Url;

use super::error::RequestError;
use super::upload::Content;

/// The body of a request.
pub type RequestBody = BoxBody<Bytes, std::io::Error>;

/// The body of a response, as it arrives.
pub type ResponseBody = BoxStream<'static, Result<Bytes, RequestError>>;

/// A response of any status.
pub type Response = http::Response<ResponseBody>;

/// An HTTP client for the server of one bucket.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Sends a request, without following redirects. No error may include the signed URL, which is a credential.
    async fn send(&self, request: &Request) -> Result<Response, RequestError>;
}

/// The origin of credentials.
#[async_trait]
pub trait CredentialProvider: Send + Sync {
    /// Returns credentials that are valid now. It is called before each attempt.
    async fn current(&self) -> Result<Credentials, RequestError>;
}

#[async_trait]
impl CredentialProvider for Credentials {
    async fn current(&self) -> Result<Credentials, RequestError> {
        Ok(self.clone())
    }
}

/// Creates credentials. Temporary ones have a session token.
#[must_use]
pub fn credentials(key: String, secret: String, session_token: Option<String>) -> Credentials {
    match session_token {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    }
}

/// A signed request, which is safe to repeat.
pub struct Request {
    /// The method.
    pub method: Method,
    /// The URL with the signature.
    pub url: Url,
    /// All headers except `Host`.
    pub headers: Vec<(&'static str, String)>,
    /// Whether the server may need minutes to answer, because it joins the parts of an upload.
    pub is_slow: bool,
    pub(super) content: Content,
    pub(super) progress: Arc<Notify>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The query has the signature.
        f.debug_struct("Request").field("method", &self.method).field("path", &self.url.path()).finish_non_exhaustive()
    }
}

impl Request {
    pub(super) fn new(method: Method, url: Url, progress: Arc<Notify>) -> Self {
        Self { method, url, headers: Vec::new(), is_slow: false, content: Content::default(), progress }
    }

    pub(super) fn with_header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(super) fn with_content(self, content: Content) -> Self {
        let request = self.with_header("content-length", content.length().to_string());
        Self { content, ..request }
    }

    /// Returns the length of the body in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.content.length()
    }

    /// Returns the body from its start, or `None` if it is empty.
    ///
    /// # Errors
    /// If the file of an upload cannot be opened.
    pub fn body(&self) -> Result<Option<RequestBody>, RequestError> {
        if self.length() == 0 {
            return Ok(None);
        }

        let progress = Arc::clone(&self.progress);
        let chunks = self.content.chunks().map_err(RequestError::File)?.inspect(move |_| progress.notify_one());
        Ok(Some(BoxBody::new(StreamBody::new(chunks.map_ok(Frame::data)))))
    }
}
