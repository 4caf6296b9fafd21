//! Sends blobs and manifests to a repository.

use std::path::Path;
use std::sync::Arc;

use futures::TryStreamExt;
use http::Method;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Body, RequestBuilder, Response};
use tokio_util::io::ReaderStream;

use super::{RemoteRepository, successful};
use crate::digest::Digest;
use crate::progress::Meter;
use crate::redirect::location;
use crate::request::{SentBytes, send, send_upload};
use crate::request_error::RequestError;

/// Bytes that are read and sent at a time.
const CHUNK_SIZE: usize = 1 << 16;

/// A blob of this machine that is sent to a registry.
#[derive(Debug)]
pub(crate) struct Upload<'a> {
    pub(crate) digest: &'a Digest,
    pub(crate) path: &'a Path,
    pub(crate) length: u64,
    pub(crate) meter: &'a Arc<Meter>,
}

impl RemoteRepository {
    /// Whether the repository has a blob. If the registry cannot tell, the blob counts as missing.
    pub(crate) async fn has_blob(&self, digest: &Digest) -> Result<bool, RequestError> {
        let response = self.head(&format!("blobs/{digest}"), &HeaderMap::new()).await?;
        Ok(response.is_some_and(|response| response.status().is_success()))
    }

    /// Sends a blob: begins an upload, and sends the whole content to the address that the registry names for it.
    pub(crate) async fn upload(&self, blob: &Upload<'_>) -> Result<(), RequestError> {
        // Some servers refuse a POST request that does not say that it has no body.
        let empty = HeaderMap::from_iter([(CONTENT_LENGTH, HeaderValue::from_static("0"))]);
        let begun = successful(self.request(Method::POST, "blobs/uploads/", &empty).await?).await?;
        let mut url = location(&begun)?;
        url.query_pairs_mut().append_pair("digest", blob.digest.as_str());

        let response = self.session.request(Method::PUT, url, |request| send_content(request, blob)).await?;
        successful(response).await.map(drop)
    }

    /// Sends a manifest under a tag or digest.
    pub(crate) async fn put_manifest(
        &self,
        name: &str,
        media_type: &HeaderValue,
        manifest: &[u8],
    ) -> Result<(), RequestError> {
        let url = self.url(&format!("manifests/{name}"))?;
        let put = |request: RequestBuilder| send(request.header(CONTENT_TYPE, media_type).body(manifest.to_vec()));
        successful(self.session.request(Method::PUT, url, put).await?).await.map(drop)
    }
}

async fn send_content(request: RequestBuilder, blob: &Upload<'_>) -> Result<Response, RequestError> {
    let file = tokio::fs::File::open(blob.path).await;
    let file = file.map_err(|error| RequestError::Permanent(format!("{}: {error}", blob.path.display())))?;
    let sent = SentBytes::new(blob.length, Arc::clone(blob.meter));
    let counter = sent.clone();
    let chunks = ReaderStream::with_capacity(file, CHUNK_SIZE).inspect_ok(move |chunk| counter.add(chunk.len() as u64));

    let request = request
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_LENGTH, blob.length)
        .body(Body::wrap_stream(chunks));
    let response = send_upload(request, &sent).await;
    if !response.as_ref().is_ok_and(|response| response.status().is_success()) {
        sent.take_back();
    }
    response
}
