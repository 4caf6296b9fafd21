//! Uploads of blobs, over one request or several.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body_util::BodyExt;
use oci_distribution::errors::OciErrorCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::request_body::RequestBody;
use super::response::{ErrorResponse, ResponseBuilder};
use crate::blobs::BlobWriter;
use crate::repositories::{Repository, RepositoryStore};

/// Uploads in progress at the same time; a client sends a few layers at a time.
const UPLOADS_MAX: usize = 256;
/// Header with the id of an upload, for clients that do not use `Location`.
const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// Interval at which abandoned uploads are removed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// Longest pause of a client within a request.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Uploads in progress. The file of an upload is deleted when it is dropped.
#[derive(Debug)]
pub(super) struct Uploads {
    active: Mutex<HashMap<String, Arc<AsyncMutex<Upload>>>>,
    /// Time that an upload waits for its next request.
    timeout: Duration,
    /// Most bytes that the registry stores.
    quota: Option<u64>,
}

/// An upload.
#[derive(Debug)]
pub(super) struct Upload {
    repository: Repository,
    /// Received content; `None` once the upload is finished or has failed.
    writer: Option<BlobWriter>,
    /// Most bytes that it may have.
    length_max: u64,
    last_used: Instant,
}

impl Uploads {
    pub(super) fn new(timeout: Duration, quota: Option<u64>) -> Self {
        Self { active: Mutex::default(), timeout, quota }
    }

    /// Starts an upload and returns its id. Blocks for the disk.
    pub(super) fn begin(&self, store: &RepositoryStore, repository: &Repository) -> Result<String, ErrorResponse> {
        let length_max = match self.quota {
            None => u64::MAX,
            Some(quota) => quota.saturating_sub(store.used_bytes()?),
        };
        if length_max == 0 {
            return Err(quota_exceeded(self.quota));
        }
        let writer = store.blobs().writer().map_err(|error| ErrorResponse::disk(&error))?;
        let upload =
            Upload { repository: repository.clone(), writer: Some(writer), length_max, last_used: Instant::now() };
        let mut uploads = self.lock();
        if uploads.len() >= UPLOADS_MAX {
            let message = format!("{UPLOADS_MAX} uploads are in progress: try again when one is done");
            return Err(ErrorResponse::new(StatusCode::TOO_MANY_REQUESTS, OciErrorCode::Toomanyrequests, message));
        }
        let id = uuid::Uuid::new_v4().to_string();
        uploads.insert(id.clone(), Arc::new(AsyncMutex::new(upload)));
        Ok(id)
    }

    /// Locks an upload, which serves one request at a time.
    pub(super) async fn acquire(
        &self,
        repository: &Repository,
        id: &str,
    ) -> Result<OwnedMutexGuard<Upload>, ErrorResponse> {
        let unknown = || {
            let message = format!("there is no upload {id}: it is finished, was cancelled, or has expired");
            ErrorResponse::new(StatusCode::NOT_FOUND, OciErrorCode::BlobUploadUnknown, message)
        };
        let upload_lock = self.lock().get(id).cloned().ok_or_else(unknown)?;
        let mut upload = upload_lock.lock_owned().await;
        upload.last_used = Instant::now();
        if upload.repository == *repository && upload.writer.is_some() { Ok(upload) } else { Err(unknown()) }
    }

    /// Removes an upload.
    pub(super) fn remove(&self, id: &str) {
        self.lock().remove(id);
    }

    /// Removes abandoned uploads, until the future is dropped.
    pub(super) async fn expire_regularly(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL.min(self.timeout)).await;
            self.expire();
        }
    }

    /// Removes uploads that have waited too long for a request.
    fn expire(&self) {
        // An upload that a request has locked is in use.
        let is_alive = |upload: &Arc<AsyncMutex<Upload>>| {
            upload.try_lock().map_or(true, |upload| upload.last_used.elapsed() < self.timeout)
        };
        self.lock().retain(|_, upload| is_alive(upload));
    }

    /// Receives the body of a request. After an error of the server the content is dropped; after a lost connection the
    /// client can continue.
    pub(super) async fn receive(&self, upload: &mut Upload, body: RequestBody) -> Result<(), ErrorResponse> {
        let outcome = self.write(upload, body).await;
        if outcome.as_ref().is_err_and(|error| error.status.is_server_error()) {
            upload.writer = None;
        }
        outcome
    }

    async fn write(&self, upload: &mut Upload, mut body: RequestBody) -> Result<(), ErrorResponse> {
        let length_max = upload.length_max;
        let writer = upload.writer.as_mut().ok_or_else(|| ErrorResponse::invalid_upload("the upload is finished"))?;
        loop {
            let frame = tokio::time::timeout(SILENCE_MAX, body.frame()).await;
            let frame = frame.map_err(|_| ErrorResponse::invalid_upload("nothing was received for too long"))?;
            let Some(frame) = frame
                .transpose()
                .map_err(|error| ErrorResponse::invalid_upload(format!("the request failed: {error}")))?
            else {
                return Ok(());
            };
            let Ok(bytes) = frame.into_data() else { continue };
            if writer.length().saturating_add(bytes.len() as u64) > length_max {
                return Err(quota_exceeded(self.quota));
            }
            writer.write(&bytes).map_err(|error| ErrorResponse::disk(&error))?;
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<AsyncMutex<Upload>>>> {
        // Each change is one statement, so that a panic leaves the map intact.
        self.active.lock()
    }
}

fn quota_exceeded(quota: Option<u64>) -> ErrorResponse {
    let quota = quota.unwrap_or_default();
    let message =
        format!("the registry may hold {quota} bytes, and has no space for this: delete images that are not needed");
    ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, OciErrorCode::Denied, message)
}

impl Upload {
    /// Received bytes.
    pub(super) fn length(&self) -> u64 {
        self.writer.as_ref().map_or(0, BlobWriter::length)
    }

    /// Takes the content out of the upload.
    pub(super) fn content(&mut self) -> Result<BlobWriter, ErrorResponse> {
        self.writer.take().ok_or_else(|| ErrorResponse::invalid_upload("the upload is finished"))
    }

    /// Checks that a chunk begins where the last one ended.
    pub(super) fn check_range(&self, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        let Some(range) = headers.get(header::CONTENT_RANGE) else { return Ok(()) };
        let text = range.to_str().unwrap_or_default();
        let range = text.trim_start_matches("bytes ").split('/').next().and_then(|range| range.split_once('-'));
        let numbers = range.and_then(|(first, last)| Some((first.parse::<u64>().ok()?, last.parse::<u64>().ok()?)));
        let invalid = |message: String| {
            Err(ErrorResponse::new(StatusCode::RANGE_NOT_SATISFIABLE, OciErrorCode::BlobUploadInvalid, message))
        };
        match numbers {
            Some((first, last)) if first == self.length() && last >= first => Ok(()),
            Some((first, _)) => {
                invalid(format!("the chunk begins at {first}, but {} bytes were received", self.length()))
            }
            None => invalid(format!("\"{text}\" is not a valid range: expected FIRST-LAST")),
        }
    }

    /// Builds the response with the location and the received range of the upload.
    pub(super) fn state(&self, status: StatusCode, id: &str) -> ResponseBuilder {
        let response = ResponseBuilder::new(status).header(header::LOCATION, &upload_path(&self.repository, id));
        let last = self.length().saturating_sub(1);
        response.header(header::RANGE, &format!("0-{last}")).header(UPLOAD_ID, id)
    }
}

fn upload_path(repository: &Repository, id: &str) -> String {
    format!("/v2/{repository}/blobs/uploads/{id}")
}
