//! A blob store in one bucket of S3-compatible storage.
//!
//! An object has the key `PREFIX/CONTAINER/OBJECT`. A container exists if it has objects or an empty marker with the key
//! `PREFIX/.containers/CONTAINER`.

mod client;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::{Method, StatusCode, header};
use http_util::s3::protocol::{CONTENT_MD5, content_md5, in_amazon_namespace};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use serde::Deserialize;
use url::Url;

use super::{BlobStore, Content, ObjectMetadata};
use crate::config::Confidential;
use crate::{Error, Network, Result};
use client::{Client, Request, Response};

/// Size of the parts of a multipart upload in bytes. Smaller objects take one request.
pub const PART_SIZE: usize = 8 << 20;

/// Maximum number of parts that S3 accepts.
const MAX_PARTS: u16 = 10_000;

/// Time that a server may take to join the parts of an upload.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);

/// Time within which a signed request must begin. It allows for clocks that differ.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);

/// Number of names in a listing, and maximum number of consecutive pages without any.
const PAGE_SIZE: usize = 1000;
const MAX_EMPTY_PAGES: usize = 100;

/// Number of concurrent requests that delete the objects of a container.
const CONCURRENT_DELETIONS: usize = 8;

/// Offset beyond the end of every object. Servers reject larger ones that overflow their integers.
const MAX_OFFSET: u64 = 1 << 60;

/// Directory of the containers' markers.
const MARKERS: &str = ".containers";

/// A bucket of S3-compatible storage.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Config {
    /// `https://` or `http://` URL of the server.
    endpoint: Confidential,
    region: Option<String>,
    bucket: String,
    /// Directory of all keys.
    #[serde(default)]
    prefix: String,
    access_key_id: Confidential,
    secret_access_key: Confidential,
    session_token: Option<Confidential>,
    /// Whether the bucket is part of the host name instead of the path.
    #[serde(default)]
    virtual_hosted_style: bool,
}

/// A blob store in an S3 bucket.
pub(crate) struct S3Store {
    client: Arc<Client>,
    bucket: Bucket,
    credentials: Credentials,
    /// Empty, or with a final slash.
    prefix: String,
}

impl S3Store {
    /// Checks the configuration. It connects on first use.
    pub(crate) fn new(config: &S3Config, network: Arc<dyn Network>) -> Result<Self> {
        const ATTEMPT: &str = "use the S3 configuration";
        let endpoint = Url::parse(&config.endpoint.0).map_err(|error| Error::failed("parse the S3 endpoint", error))?;
        if config.bucket.is_empty() || config.bucket.contains('/') {
            return Err(Error::failed(ATTEMPT, "bucket must be a name without slashes"));
        }
        if has_dot_segment(&config.prefix) {
            return Err(Error::failed(ATTEMPT, "prefix must not have the segments . and .."));
        }

        let style = if config.virtual_hosted_style { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let region = config.region.clone().unwrap_or_else(|| "us-east-1".to_owned());
        let bucket = Bucket::new(endpoint, style, config.bucket.clone(), region);
        let bucket = bucket.map_err(|error| Error::failed(ATTEMPT, error))?;

        let (key, secret) = (&config.access_key_id.0, &config.secret_access_key.0);
        let credentials = match &config.session_token {
            Some(token) => Credentials::new_with_token(key, secret, &token.0),
            None => Credentials::new(key, secret),
        };
        let prefix = config.prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client: Arc::new(Client::new(bucket.base_url(), network)), bucket, credentials, prefix })
    }

    fn marker(&self, container: &str) -> Result<String> {
        check_container(container)?;
        Ok(format!("{}{MARKERS}/{container}", self.prefix))
    }

    fn key(&self, container: &str, object: &str) -> Result<String> {
        check_container(container)?;
        // URLs resolve such segments, which would lead into another container.
        if has_dot_segment(object) {
            return Err(Error::InvalidArgument("in S3, an object's name cannot have the segments . and ..".to_owned()));
        }
        Ok(format!("{}{container}/{object}", self.prefix))
    }

    async fn require_container(&self, container: &str) -> Result<()> {
        let created_at = self.container_created_at(container).await?;
        created_at.map(drop).ok_or_else(|| Error::NotFound(format!("the container {container:?}")))
    }

    async fn head(&self, key: &str) -> Result<Option<ObjectMetadata>> {
        let url = self.bucket.head_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        let response = self.client.send(&Request::new(Method::HEAD, url)).await?;
        if response.status() == StatusCode::NOT_FOUND {
            response.discard().await;
            return Ok(None);
        }

        let response = response.successful("look up an object in S3").await?;
        let modified = response.header(&header::LAST_MODIFIED).and_then(|date| httpdate::parse_http_date(date).ok());
        let created_at = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_secs();
        let size = response.length()?;
        response.discard().await;
        Ok(Some(ObjectMetadata { size, created_at }))
    }

    async fn put(&self, key: &str, body: Bytes) -> Result<()> {
        let checksum = checksum(&body).await?;
        let request = upload_request(self.bucket.put_object(Some(&self.credentials), key), body, checksum);
        self.client.text("write an object to S3", &request).await.map(drop)
    }

    async fn delete_key(&self, key: &str) -> Result<()> {
        let url = self.bucket.delete_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        let mut response = self.client.send(&Request::new(Method::DELETE, url)).await?;
        // Unlike Amazon S3, Google Cloud Storage reports a missing object.
        if response.status() != StatusCode::NOT_FOUND {
            response = response.successful("delete an object from S3").await?;
        }
        response.discard().await;
        Ok(())
    }

    /// Returns up to `count` names after `after`, whether or not the container exists.
    async fn names(&self, container: &str, after: Option<&str>, count: usize) -> Result<Vec<String>> {
        const ATTEMPT: &str = "list objects in S3";
        let prefix = self.key(container, "")?;
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(prefix.clone());
        action.with_max_keys(count);
        if let Some(after) = after {
            action.with_start_after(format!("{prefix}{after}"));
        }

        for _ in 0..MAX_EMPTY_PAGES {
            let text = self.client.text(ATTEMPT, &Request::new(Method::GET, action.sign(SIGNATURE_LIFETIME))).await?;
            let text = in_amazon_namespace("ListBucketResult", &text);
            let page = ListObjectsV2::parse_response(&text).map_err(|error| Error::failed(ATTEMPT, error))?;
            // Other clients create an object without a name to represent a directory.
            let names = page.contents.iter().filter_map(|object| object.key.strip_prefix(&prefix));
            let names: Vec<_> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
            match page.next_continuation_token {
                Some(token) if names.is_empty() => action.with_continuation_token(token),
                _ => return Ok(names),
            }
        }
        Err(Error::failed(ATTEMPT, format!("the server returned {MAX_EMPTY_PAGES} empty pages")))
    }

    /// Uploads an object in parts, of which `first` has been read.
    async fn put_parts(&self, key: &str, first: Bytes, mut parts: Parts) -> Result<()> {
        const ATTEMPT: &str = "upload an object to S3";
        let credentials = Some(&self.credentials);
        let url = self.bucket.create_multipart_upload(credentials, key).sign(SIGNATURE_LIFETIME);
        let text = self.client.text(ATTEMPT, &Request::new(Method::POST, url)).await?;
        let text = in_amazon_namespace("InitiateMultipartUploadResult", &text);
        let created = CreateMultipartUpload::parse_response(&text).map_err(|error| Error::failed(ATTEMPT, error))?;
        let id = created.upload_id();
        let mut pending = PendingUpload { store: self, key, id: Some(id) };

        let (mut part, mut tags) = (first, Vec::new());
        for number in 1..=MAX_PARTS {
            let checksum = checksum(&part).await?;
            let request = upload_request(self.bucket.upload_part(credentials, key, number, id), part, checksum);
            let response = self.client.send(&request).await?.successful(ATTEMPT).await?;
            // Only one part is in memory at a time.
            drop(request);
            tags.push(
                response.header(&header::ETAG).ok_or_else(|| Error::failed(ATTEMPT, "a part has no ETag"))?.to_owned(),
            );
            response.discard().await;

            part = parts.next().await?;
            if part.is_empty() {
                self.complete(key, id, &tags).await?;
                pending.id = None;
                return Ok(());
            }
        }
        Err(Error::InvalidArgument(format!("the object is larger than {MAX_PARTS} parts of {PART_SIZE} bytes")))
    }

    async fn complete(&self, key: &str, id: &str, tags: &[String]) -> Result<()> {
        const ATTEMPT: &str = "complete an upload to S3";
        let request = {
            let tags = tags.iter().map(String::as_str);
            let action = self.bucket.complete_multipart_upload(Some(&self.credentials), key, id, tags);
            let url = action.sign(SIGNATURE_LIFETIME);
            Request { timeout: COMPLETION_TIMEOUT, ..Request::with_body(Method::POST, url, action.body().into()) }
        };

        // The server sends its status before it knows the outcome.
        let text = self.client.text(ATTEMPT, &request).await?;
        if !text.contains("<CompleteMultipartUploadResult") {
            return Err(Error::failed(ATTEMPT, client::error_code(&text).unwrap_or("the response has no result")));
        }
        Ok(())
    }
}

#[async_trait]
impl BlobStore for S3Store {
    async fn create_container(&self, container: &str) -> Result<()> {
        let marker = self.marker(container)?;
        if self.head(&marker).await?.is_none() {
            self.put(&marker, Bytes::new()).await?;
        }
        Ok(())
    }

    async fn container_created_at(&self, container: &str) -> Result<Option<u64>> {
        match self.head(&self.marker(container)?).await? {
            Some(marker) => Ok(Some(marker.created_at)),
            None => Ok(self.names(container, None, 1).await?.first().map(|_| 0)),
        }
    }

    async fn delete_container(&self, container: &str) -> Result<()> {
        let mut after = None;
        loop {
            let names = self.names(container, after.as_deref(), PAGE_SIZE).await?;
            after = names.last().cloned();
            if after.is_none() {
                return self.delete_key(&self.marker(container)?).await;
            }

            let delete = |name: String| async move { self.delete_key(&self.key(container, &name)?).await };
            stream::iter(names).map(Ok).try_for_each_concurrent(CONCURRENT_DELETIONS, delete).await?;
        }
    }

    async fn list(&self, container: &str, after: Option<&str>) -> Result<Vec<String>> {
        let names = self.names(container, after, PAGE_SIZE).await?;
        if names.is_empty() {
            self.require_container(container).await?;
        }
        Ok(names)
    }

    async fn metadata(&self, container: &str, object: &str) -> Result<Option<ObjectMetadata>> {
        let metadata = self.head(&self.key(container, object)?).await?;
        if metadata.is_none() {
            self.require_container(container).await?;
        }
        Ok(metadata)
    }

    async fn read(&self, container: &str, object: &str, range: Range<u64>) -> Result<(u64, Content)> {
        const ATTEMPT: &str = "read an object from S3";
        let key = self.key(container, object)?;
        let missing = || Error::NotFound(format!("the object {object:?}"));
        let range = range.start..range.end.min(MAX_OFFSET);
        if range.is_empty() {
            return self.head(&key).await?.map(|_| (0, stream::empty().boxed())).ok_or_else(missing);
        }

        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let header = (range != (0..MAX_OFFSET)).then(|| format!("bytes={}-{}", range.start, range.end - 1));
        let response = self.client.send(&Request { range: header, ..Request::new(Method::GET, url) }).await?;
        let status = response.status();
        if status == StatusCode::RANGE_NOT_SATISFIABLE {
            response.discard().await;
            return Ok((0, stream::empty().boxed()));
        }
        if status == StatusCode::NOT_FOUND {
            response.discard().await;
            return Err(missing());
        }

        let response = response.successful(ATTEMPT).await?;
        let length = response.length()?;
        if status != StatusCode::PARTIAL_CONTENT && length > 0 && (range.start > 0 || length > range.end) {
            return Err(Error::failed(ATTEMPT, "the server ignores ranges"));
        }
        let next = |mut response: Response| async { Ok(response.chunk().await?.map(|chunk| (chunk, response))) };
        Ok((length, stream::try_unfold(response, next).boxed()))
    }

    async fn write(&self, container: &str, object: &str, content: Content) -> Result<()> {
        let key = self.key(container, object)?;
        self.require_container(container).await?;

        let mut parts = Parts { content: content.fuse(), rest: Bytes::new() };
        let first = parts.next().await?;
        if first.len() < PART_SIZE { self.put(&key, first).await } else { self.put_parts(&key, first, parts).await }
    }

    async fn delete(&self, container: &str, object: &str) -> Result<()> {
        let key = self.key(container, object)?;
        // Without a marker, a container would vanish with its last object.
        if self.head(&self.marker(container)?).await?.is_none() {
            self.require_container(container).await?;
            self.create_container(container).await?;
        }
        self.delete_key(&key).await
    }
}

async fn checksum(body: &[u8]) -> Result<String> {
    content_md5(body).await.map_err(|error| Error::failed("compute the checksum of an upload", error))
}

/// Signs the upload of an object or a part, including its checksum.
fn upload_request<'a>(mut action: impl S3Action<'a>, body: Bytes, checksum: String) -> Request {
    action.headers_mut().insert(CONTENT_MD5, checksum.clone());
    Request { content_md5: Some(checksum), ..Request::with_body(Method::PUT, action.sign(SIGNATURE_LIFETIME), body) }
}

/// Content, cut into parts.
struct Parts {
    content: stream::Fuse<Content>,
    rest: Bytes,
}

impl Parts {
    /// Returns [`PART_SIZE`] bytes, or fewer at the end.
    async fn next(&mut self) -> Result<Bytes> {
        let mut part = BytesMut::new();
        loop {
            part.extend_from_slice(&self.rest.split_to(self.rest.len().min(PART_SIZE - part.len())));
            if part.len() == PART_SIZE {
                return Ok(part.freeze());
            }
            match self.content.try_next().await? {
                Some(chunk) => self.rest = chunk,
                None => return Ok(part.freeze()),
            }
        }
    }
}

/// A multipart upload that is aborted when dropped, because the server keeps its parts otherwise.
struct PendingUpload<'a> {
    store: &'a S3Store,
    key: &'a str,
    /// `None` once the upload is complete.
    id: Option<&'a str>,
}

impl Drop for PendingUpload<'_> {
    fn drop(&mut self) {
        let (Some(id), Ok(runtime)) = (self.id, tokio::runtime::Handle::try_current()) else { return };
        let action = self.store.bucket.abort_multipart_upload(Some(&self.store.credentials), self.key, id);
        let request = Request::new(Method::DELETE, action.sign(SIGNATURE_LIFETIME));
        let client = Arc::clone(&self.store.client);
        runtime.spawn(async move { client.text("abort an upload to S3", &request).await });
    }
}

fn has_dot_segment(path: &str) -> bool {
    path.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."))
}

fn check_container(name: &str) -> Result<()> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
        let message = "in S3, a container's name cannot be empty, start with a dot or contain slashes";
        return Err(Error::InvalidArgument(message.to_owned()));
    }
    Ok(())
}
