//! Endpoints of blobs: downloads, whole or in ranges, and uploads in one request, in chunks or by mounting a blob of
//! another repository.

use std::io::SeekFrom;
use std::sync::Arc;

use futures::TryStreamExt;
use http::{HeaderMap, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use oci_distribution::errors::OciErrorCode;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use super::request_body::RequestBody;
use super::response::{ErrorResponse, ResponseBuilder};
use super::route::query_parameter;
use super::service::RegistryService;
use crate::digest::Digest;
use crate::repositories::Repository;

/// Bytes read from the disk at a time.
const CHUNK_SIZE: usize = 1 << 16;

impl RegistryService {
    pub(super) async fn blob(
        &self,
        request: &Request<RequestBody>,
        repository: Repository,
        digest: Digest,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        match *request.method() {
            Method::HEAD => {
                let named = digest.clone();
                let length = self.with_store(move |store| store.reserve_blob(&repository, &named)).await?;
                Ok(blob_response(StatusCode::OK, &digest).header(header::CONTENT_LENGTH, &length.to_string()))
            }
            Method::GET => self.send_blob(request.headers(), repository, digest).await,
            Method::DELETE => {
                self.with_store(move |store| store.delete_blob(&repository, &digest)).await?;
                Ok(ResponseBuilder::new(StatusCode::ACCEPTED))
            }
            _ => Err(ErrorResponse::no_method()),
        }
    }

    async fn send_blob(
        &self,
        headers: &HeaderMap,
        repository: Repository,
        digest: Digest,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        let path = self.store.blobs().path(&digest);
        let named = digest.clone();
        let length = self.with_store(move |store| store.blob_length(&repository, &named)).await?;
        let requested = headers.get(header::RANGE).and_then(|range| range.to_str().ok());
        let range = match requested.map(|text| parse_range(text, length)) {
            None | Some(ByteRange::All) => None,
            Some(ByteRange::Part(first, last)) => Some((first, last)),
            Some(ByteRange::Unsatisfiable) => {
                let error = ErrorResponse::new(
                    StatusCode::RANGE_NOT_SATISFIABLE,
                    OciErrorCode::SizeInvalid,
                    "the blob is shorter",
                );
                return Ok(error.into_response().header(header::CONTENT_RANGE, &format!("bytes */{length}")));
            }
        };
        let opened = async {
            let mut file = tokio::fs::File::open(path).await?;
            if let Some((first, _)) = range {
                file.seek(SeekFrom::Start(first)).await?;
            }
            Ok(file)
        };
        let file = opened.await.map_err(|error: std::io::Error| ErrorResponse::disk(&error))?;
        let (first, last) = range.unwrap_or((0, length.saturating_sub(1)));
        let length_sent = if length == 0 { 0 } else { last - first + 1 };
        let chunks =
            tokio_util::io::ReaderStream::with_capacity(file.take(length_sent), CHUNK_SIZE).map_ok(Frame::data);
        let response = match range {
            None => blob_response(StatusCode::OK, &digest),
            Some(_) => blob_response(StatusCode::PARTIAL_CONTENT, &digest)
                .header(header::CONTENT_RANGE, &format!("bytes {first}-{last}/{length}")),
        };
        Ok(response
            .header(header::CONTENT_LENGTH, &length_sent.to_string())
            .body(BodyExt::boxed(StreamBody::new(chunks))))
    }

    /// Starts an upload. None is needed if the blob is mounted from another repository or comes with this request.
    pub(super) async fn begin_upload(
        &self,
        request: Request<RequestBody>,
        repository: Repository,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        if *request.method() != Method::POST {
            return Err(ErrorResponse::no_method());
        }
        let query = request.uri().query().map(str::to_owned);
        if let Some(digest_text) = query_parameter(query.as_deref(), "mount") {
            let digest: Digest = digest_text.parse().map_err(|error| ErrorResponse::invalid_digest(&error))?;
            let from = query_parameter(query.as_deref(), "from").and_then(|from| from.parse::<Repository>().ok());
            let target = repository.clone();
            let named = digest.clone();
            let mounted = self.with_store(move |store| match from {
                Some(from) => store.mount(&from, &target, &named),
                // The repository itself may have the blob. Others are not searched, because not everybody may read all
                // of them.
                None => store.mount(&target, &target, &named),
            });
            if mounted.await? {
                return Ok(blob_created(&repository, &digest));
            }
        }
        let uploads = Arc::clone(&self.uploads);
        let store = Arc::clone(&self.store);
        let target = repository.clone();
        let id = super::service::run_blocking(move || uploads.begin(&store, &target)).await?;
        match query_parameter(query.as_deref(), "digest") {
            Some(_) => {
                let outcome = self.finish_upload(request, repository, &id).await;
                // No client knows the id of this upload, so it cannot be continued.
                self.uploads.remove(&id);
                outcome
            }
            None => Ok(self.uploads.acquire(&repository, &id).await?.state(StatusCode::ACCEPTED, &id)),
        }
    }

    /// Continues, finishes or cancels an upload.
    pub(super) async fn continue_upload(
        &self,
        request: Request<RequestBody>,
        repository: Repository,
        id: String,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        match *request.method() {
            Method::GET | Method::HEAD => {
                Ok(self.uploads.acquire(&repository, &id).await?.state(StatusCode::NO_CONTENT, &id))
            }
            Method::PATCH => {
                let mut upload = self.uploads.acquire(&repository, &id).await?;
                if let Err(error) = upload.check_range(request.headers()) {
                    let state = upload.state(error.status, &id).finish();
                    let range = state.headers().get(header::RANGE).and_then(|range| range.to_str().ok());
                    return Ok(error.into_response().header(header::RANGE, range.unwrap_or_default()));
                }
                self.uploads.receive(&mut upload, request.into_body()).await?;
                Ok(upload.state(StatusCode::ACCEPTED, &id))
            }
            Method::PUT => self.finish_upload(request, repository, &id).await,
            Method::DELETE => {
                drop(self.uploads.acquire(&repository, &id).await?);
                self.uploads.remove(&id);
                Ok(ResponseBuilder::new(StatusCode::NO_CONTENT))
            }
            _ => Err(ErrorResponse::no_method()),
        }
    }

    /// Receives the last bytes of an upload and stores it as a blob.
    async fn finish_upload(
        &self,
        request: Request<RequestBody>,
        repository: Repository,
        id: &str,
    ) -> Result<ResponseBuilder, ErrorResponse> {
        let digest_text = query_parameter(request.uri().query(), "digest");
        let digest_text = digest_text.ok_or_else(|| {
            ErrorResponse::invalid_digest(&"the upload ends without a digest: expected ?digest=sha256:…")
        })?;
        let digest: Digest = digest_text.parse().map_err(|error| ErrorResponse::invalid_digest(&error))?;
        let mut upload = self.uploads.acquire(&repository, id).await?;
        upload.check_range(request.headers())?;
        self.uploads.receive(&mut upload, request.into_body()).await?;
        let content = upload.content()?;
        self.uploads.remove(id);
        let target = repository.clone();
        let expected = digest.clone();
        self.with_store(move |store| store.put_blob(&target, content, &expected)).await?;
        Ok(blob_created(&repository, &digest))
    }
}

fn blob_response(status: StatusCode, digest: &Digest) -> ResponseBuilder {
    let response = ResponseBuilder::new(status).header(header::CONTENT_TYPE, "application/octet-stream").digest(digest);
    response.header(header::ACCEPT_RANGES, "bytes")
}

fn blob_created(repository: &Repository, digest: &Digest) -> ResponseBuilder {
    let location = format!("/v2/{repository}/blobs/{digest}");
    ResponseBuilder::new(StatusCode::CREATED).header(header::LOCATION, &location).digest(digest)
}

/// Range of a blob that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByteRange {
    All,
    /// First and last byte.
    Part(u64, u64),
    Unsatisfiable,
}

/// Parses a `Range` header (RFC 9110, section 14.1.2). A request for several ranges gets the whole blob, which the RFC
/// allows.
fn parse_range(text: &str, length: u64) -> ByteRange {
    let Some((first, last)) = text.strip_prefix("bytes=").and_then(|range| range.split_once('-')) else {
        return ByteRange::All;
    };
    let end = length.saturating_sub(1);
    let (first, last) = match (first.trim().parse::<u64>().ok(), last.trim().parse::<u64>().ok()) {
        (Some(first), Some(last)) if last >= first => (first, last.min(end)),
        (Some(first), None) if last.trim().is_empty() => (first, end),
        (None, Some(count)) if first.trim().is_empty() && count > 0 => (length.saturating_sub(count), end),
        _ => return ByteRange::All,
    };
    if first >= length { ByteRange::Unsatisfiable } else { ByteRange::Part(first, last) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_parsed_as_in_rfc_9110() {
        assert_eq!(parse_range("bytes=0-3", 10), ByteRange::Part(0, 3));
        assert_eq!(parse_range("bytes=4-", 10), ByteRange::Part(4, 9));
        assert_eq!(parse_range("bytes=4-99", 10), ByteRange::Part(4, 9));
        assert_eq!(parse_range("bytes=-3", 10), ByteRange::Part(7, 9));
        assert_eq!(parse_range("bytes=10-", 10), ByteRange::Unsatisfiable);
        for odd in ["bytes=3-1", "bytes=0-1,3-4", "lines=1-2", "bytes=-", "bytes=a-b"] {
            assert_eq!(parse_range(odd, 10), ByteRange::All, "{odd}");
        }
    }
}
