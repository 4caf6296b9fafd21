//! The client, and its operations on single objects.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, StatusCode, header};
use tokio::sync::Notify;

use super::bucket::{Action, Bucket};
use super::error::RequestError;
use super::retry::{Retrier, RetryPolicy};
use super::transport::{CredentialProvider, Response, ResponseBody, Transport};
use super::upload::Upload;

/// Maximum size in bytes of a response that is not an object.
pub(super) const RESPONSE_MAX: usize = 8 << 20;

/// A client of one bucket. Its operations fail with a [`RequestError`] once their retries are used up.
pub struct Client {
    bucket: Bucket,
    transport: Box<dyn Transport>,
    credentials: Box<dyn CredentialProvider>,
    retrier: Retrier,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

/// The size and age of an object.
#[derive(Clone, Copy, Debug)]
pub struct ObjectMetadata {
    /// Size in bytes.
    pub size: u64,
    /// Time of the last write, if the server names it.
    pub modified: Option<SystemTime>,
}

/// An object, or a range of it, whose content is still arriving.
pub struct Download {
    /// Length of the content in bytes.
    pub length: u64,
    /// Whether the server has applied the range. Otherwise the content is the whole object.
    pub is_partial: bool,
    /// The content.
    pub content: ResponseBody,
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Download").field("length", &self.length).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client without sending a request.
    #[must_use]
    pub fn new(
        bucket: Bucket,
        transport: Box<dyn Transport>,
        credentials: Box<dyn CredentialProvider>,
        retries: RetryPolicy,
    ) -> Self {
        Self { bucket, transport, credentials, retrier: Retrier::new(retries) }
    }

    /// Returns the `s3://` URL of a key, for messages.
    #[must_use]
    pub fn url(&self, key: &str) -> String {
        self.bucket.describe(key)
    }

    /// Returns the metadata of an object, or `None` if it does not exist.
    pub async fn head(&self, key: &str) -> Result<Option<ObjectMetadata>, RequestError> {
        let response = match self.send(key, &Action::Head, RESPONSE_MAX).await {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => return Ok(None),
            result => result?,
        };
        let modified = header_text(response.headers(), &header::LAST_MODIFIED);
        let modified = modified.and_then(|date| httpdate::parse_http_date(date).ok());
        Ok(Some(ObjectMetadata { size: content_length(response.headers())?, modified }))
    }

    /// Begins to download an object or a range of it. Once the content has begun, a failure is not retried.
    pub fn stream<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Download, RequestError>> {
        Box::pin(async move {
            let (action, progress) = (Action::Get(range), Arc::new(Notify::new()));
            let attempt = || self.attempt(key, &action, &progress);
            let response = self.retrier.run(&self.failure(key, &action), &progress, attempt).await?;

            let is_partial = response.status() == StatusCode::PARTIAL_CONTENT;
            Ok(Download { length: content_length(response.headers())?, is_partial, content: response.into_body() })
        })
    }

    /// Downloads an object or a range of it into memory, which may take at most `limit` bytes.
    pub async fn download(&self, key: &str, range: Option<Range<u64>>, limit: usize) -> Result<Bytes, RequestError> {
        let (head, content) = self.send(key, &Action::Get(range.clone()), limit).await?.into_parts();

        // A server may ignore the range, as some do if it covers the whole object.
        let position = |offset: u64| usize::try_from(offset).map_or(content.len(), |it| it.min(content.len()));
        let range = range.filter(|_| head.status == StatusCode::OK);
        let part = range.map(|range| content.slice(position(range.start)..position(range.end)));
        Ok(part.unwrap_or(content))
    }

    /// Uploads an object. S3 creates it only when it has received all of it.
    pub async fn put(&self, key: &str, upload: &Upload) -> Result<(), RequestError> {
        self.send(key, &Action::Put(upload), RESPONSE_MAX).await.map(drop)
    }

    /// Deletes an object if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), RequestError> {
        match self.send(key, &Action::Delete, RESPONSE_MAX).await {
            // Unlike Amazon S3, Google Cloud Storage reports a missing object.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns the document that answers a request.
    pub(super) async fn text(&self, key: &str, action: &Action<'_>) -> Result<String, RequestError> {
        let response = self.send(key, action, RESPONSE_MAX).await?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    /// Sends a request with retries, and returns a response that is a success, with a body of at most `limit` bytes.
    pub(super) fn send<'a>(
        &'a self,
        key: &'a str,
        action: &'a Action<'a>,
        limit: usize,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, RequestError>> {
        Box::pin(async move {
            let progress = &Arc::new(Notify::new());
            let attempt = || async move {
                let (head, body) = self.attempt(key, action, progress).await?.into_parts();
                Ok(http::Response::from_parts(head, collect(body, limit, progress).await?))
            };
            self.retrier.run(&self.failure(key, action), progress, attempt).await
        })
    }

    fn failure(&self, key: &str, action: &Action<'_>) -> String {
        format!("cannot {} {}", action.verb(), self.url(key))
    }

    /// Sends a request once, and returns a response that is a success.
    async fn attempt(&self, key: &str, action: &Action<'_>, progress: &Arc<Notify>) -> Result<Response, RequestError> {
        // Each attempt is signed anew, because signatures and credentials expire.
        let credentials = self.credentials.current().await?;
        let request = self.bucket.sign(key, action, &credentials, progress)?;
        let response = self.transport.send(&request).await?;
        self.retrier.record_response();
        progress.notify_one();
        if response.status().is_success() {
            return Ok(response);
        }

        let (head, body) = response.into_parts();
        let body = match collect(body, RESPONSE_MAX, progress).await {
            Err(error) if error.is_transient() => return Err(error),
            // The status says more than the failure to read its explanation.
            result => result.unwrap_or_default(),
        };
        Err(RequestError::from_response(head.status, &head.headers, &String::from_utf8_lossy(&body)))
    }
}

async fn collect(mut body: ResponseBody, limit: usize, progress: &Notify) -> Result<Bytes, RequestError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.try_next().await? {
        progress.notify_one();
        if chunk.len() > limit - bytes.len() {
            return Err(RequestError::TooLarge(limit));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes.into())
}

pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn content_length(headers: &HeaderMap) -> Result<u64, RequestError> {
    let length = header_text(headers, &header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
    length.ok_or_else(|| RequestError::invalid_response("the response has no Content-Length"))
}
