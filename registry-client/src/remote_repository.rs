//! A repository at its registry or at a mirror.
//!
//! Pulls and pushes send all their requests through it, so they authenticate, wait and follow redirects alike.

mod pages;
mod upload;

use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderValue, RANGE};
use http::{Method, StatusCode};
use reqwest::{Response, Url};

use crate::digest::Digest;
use crate::manifest::{DOCUMENT_LENGTH_MAX, media};
use crate::request::{read_body, send};
use crate::request_error::RequestError;
use crate::session::Session;

pub(crate) use upload::Upload;

/// Header with the digest of a manifest (distribution specification, "Pulling manifests").
const CONTENT_DIGEST: &str = "docker-content-digest";

/// A repository at one host, with the HTTP client and the credentials for it.
#[derive(Debug)]
pub(crate) struct RemoteRepository {
    /// Host, for messages.
    pub(crate) host: String,
    /// `https://HOST/v2/REPOSITORY`.
    pub(crate) base_url: String,
    /// Registry that a mirror stands in for; sent as `ns`, as containerd does.
    pub(crate) origin: Option<String>,
    pub(crate) session: Session,
}

/// Response with a blob or a part of it.
#[derive(Debug)]
pub(crate) struct BlobResponse {
    /// Offset of the first byte within the blob.
    pub(crate) offset: u64,
    pub(crate) body: Response,
}

impl RemoteRepository {
    /// Returns the digest of a manifest or index, or `None` if the registry does not tell it without sending the
    /// manifest. Registries that limit pulls do not count this request.
    pub(crate) async fn manifest_digest(&self, name: &str) -> Result<Option<Digest>, RequestError> {
        let response = self.head(&format!("manifests/{name}"), &accept_manifests()).await?;
        let Some(response) = response else { return Ok(None) };
        if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            return Err(RequestError::from_response(response).await);
        }
        let digest = response.headers().get(CONTENT_DIGEST).filter(|_| response.status().is_success());
        Ok(digest.and_then(|digest| digest.to_str().ok()?.parse().ok()))
    }

    /// Fetches a manifest or index by tag or digest.
    pub(crate) async fn fetch_manifest(&self, name: &str) -> Result<Vec<u8>, RequestError> {
        read_body(self.get(&format!("manifests/{name}"), &accept_manifests()).await?, DOCUMENT_LENGTH_MAX).await
    }

    /// Fetches a small document by its path below the repository.
    pub(crate) async fn fetch_document(&self, path: &str) -> Result<Vec<u8>, RequestError> {
        read_body(self.get(path, &HeaderMap::new()).await?, DOCUMENT_LENGTH_MAX).await
    }

    /// Fetches a blob from an offset on, or from the beginning if the registry does not support ranges.
    pub(crate) async fn fetch_blob(&self, digest: &Digest, offset: u64) -> Result<BlobResponse, RequestError> {
        let mut headers = accept_identity();
        if offset > 0
            && let Ok(range) = HeaderValue::try_from(format!("bytes={offset}-"))
        {
            headers.insert(RANGE, range);
        }
        let body = self.get(&format!("blobs/{digest}"), &headers).await?;
        let offset =
            if body.status() == StatusCode::PARTIAL_CONTENT { range_start(body.headers()).unwrap_or(0) } else { 0 };
        Ok(BlobResponse { offset, body })
    }

    /// Returns the length of a blob, or `None` if the repository does not tell it.
    pub(crate) async fn blob_length(&self, digest: &Digest) -> Result<Option<u64>, RequestError> {
        let response = self.request(Method::HEAD, &format!("blobs/{digest}"), &accept_identity()).await?;
        let length = response.headers().get(CONTENT_LENGTH).filter(|_| response.status() == StatusCode::OK);
        Ok(length.and_then(|length| length.to_str().ok()?.parse().ok()))
    }

    /// Sends a HEAD request. Returns `None` if the connection fails: some servers know other methods alone, and if there is
    /// another reason, the request that follows reports it.
    async fn head(&self, path: &str, headers: &HeaderMap) -> Result<Option<Response>, RequestError> {
        match self.request(Method::HEAD, path, headers).await {
            Err(RequestError::Transient { .. }) => Ok(None),
            response => response.map(Some),
        }
    }

    async fn get(&self, path: &str, headers: &HeaderMap) -> Result<Response, RequestError> {
        successful(self.request(Method::GET, path, headers).await?).await
    }

    /// Sends a request without a body.
    async fn request(&self, method: Method, path: &str, headers: &HeaderMap) -> Result<Response, RequestError> {
        self.session.request(method, self.url(path)?, |request| send(request.headers(headers.clone()))).await
    }

    /// Returns the URL of a path below the repository.
    fn url(&self, path: &str) -> Result<Url, RequestError> {
        let text = format!("{}/{path}", self.base_url);
        let mut url = Url::parse(&text)
            .map_err(|error| RequestError::Permanent(format!("{text} is not a valid URL: {error}")))?;
        if let Some(origin) = &self.origin {
            url.query_pairs_mut().append_pair("ns", origin);
        }
        Ok(url)
    }
}

/// Returns the response if it is a success.
async fn successful(response: Response) -> Result<Response, RequestError> {
    if response.status().is_success() { Ok(response) } else { Err(RequestError::from_response(response).await) }
}

/// A response that is compressed in transit has neither the requested length nor the requested range.
fn accept_identity() -> HeaderMap {
    HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity"))])
}

fn accept_manifests() -> HeaderMap {
    let accept = HeaderValue::try_from(media::ACCEPT.join(", "));
    accept.map(|accept| HeaderMap::from_iter([(ACCEPT, accept)])).unwrap_or_default()
}

/// Returns the offset of a partial response (RFC 9110, section 14.4).
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
    range.split('-').next()?.trim().parse().ok()
}
