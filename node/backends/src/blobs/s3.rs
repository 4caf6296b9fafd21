//! A blob store in one bucket of S3-compatible storage.
//!
//! An object has the key `PREFIX/CONTAINER/OBJECT`. A container exists if it has objects or an empty marker with the key
//! `PREFIX/.containers/CONTAINER`.

#[cfg(test)]
mod tests;
mod transport;

use std::ops::Range;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use http_util::s3::{self, Bucket, Client, DEFAULT_REGION, MultipartUpload, RetryPolicy, Upload};
use serde::Deserialize;

use super::{BlobStore, Content, ObjectMetadata};
use crate::config::Confidential;
use crate::{Error, Network, Result};
use transport::{NetworkTransport, describe_server, to_error};

/// Size of the parts of a multipart upload in bytes. Smaller objects take one request.
pub const PART_SIZE: usize = 8 << 20;

/// Number of names in a listing.
const PAGE_SIZE: usize = 1000;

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
    /// Description of the server in errors.
    server: String,
    /// Empty, or with a final slash.
    prefix: String,
}

impl S3Store {
    /// Checks the configuration. It connects on first use.
    pub(crate) fn new(config: &S3Config, network: Arc<dyn Network>) -> Result<Self> {
        const ATTEMPT: &str = "use the S3 configuration";
        let region = config.region.as_deref().unwrap_or(DEFAULT_REGION);
        let bucket = Bucket::new(&config.endpoint.0, &config.bucket, region, config.virtual_hosted_style);
        let bucket = bucket.map_err(|error| Error::failed(ATTEMPT, error))?;
        if has_dot_segment(&config.prefix) {
            return Err(Error::failed(ATTEMPT, "prefix must not have the segments . and .."));
        }

        let token = config.session_token.as_ref().map(|token| token.0.clone());
        let credentials = s3::credentials(config.access_key_id.0.clone(), config.secret_access_key.0.clone(), token);
        let (server, transport) =
            (describe_server(bucket.base_url()), NetworkTransport::new(bucket.base_url(), network));
        // Retries are short, because a guest is waiting.
        let client = Client::new(bucket, Box::new(transport), Box::new(credentials), RetryPolicy::BRIEF);

        let prefix = config.prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client: Arc::new(client), server, prefix })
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
        let found =
            self.client.head(key).await.map_err(|error| to_error(&self.server, "look up an object in S3", error))?;
        Ok(found.map(|found| {
            let since_epoch = found.modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            ObjectMetadata { size: found.size, created_at: since_epoch.unwrap_or_default().as_secs() }
        }))
    }

    async fn put(&self, key: &str, body: Bytes) -> Result<()> {
        let upload = prepare_upload(body).await?;
        self.client.put(key, &upload).await.map_err(|error| to_error(&self.server, "write an object to S3", error))
    }

    async fn delete_key(&self, key: &str) -> Result<()> {
        self.client.delete(key).await.map_err(|error| to_error(&self.server, "delete an object from S3", error))
    }

    /// Returns up to `count` names after `after`, whether or not the container exists.
    async fn names(&self, container: &str, after: Option<&str>, count: usize) -> Result<Vec<String>> {
        let names = self.client.list_after(&self.key(container, "")?, after, count).await;
        names.map_err(|error| to_error(&self.server, "list objects in S3", error))
    }

    /// Uploads an object in parts, of which `first` has been read.
    async fn put_parts(&self, key: &str, first: Bytes, mut parts: Parts) -> Result<()> {
        const MAX_PARTS: u16 = MultipartUpload::MAX_PARTS;
        let failed = |error| to_error(&self.server, "upload an object to S3", error);
        let mut upload = MultipartUpload::begin(Arc::clone(&self.client), key).await.map_err(failed)?;

        // Only one part is in memory at a time.
        let mut part = first;
        for _ in 0..MAX_PARTS {
            upload.append(&prepare_upload(part).await?).await.map_err(failed)?;
            part = parts.next().await?;
            if part.is_empty() {
                return upload
                    .complete()
                    .await
                    .map_err(|error| to_error(&self.server, "complete an upload to S3", error));
            }
        }
        Err(Error::InvalidArgument(format!("the object is larger than {MAX_PARTS} parts of {PART_SIZE} bytes")))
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

        let download = match self.client.stream(&key, (range != (0..MAX_OFFSET)).then(|| range.clone())).await {
            Err(error) if error.has_status(StatusCode::RANGE_NOT_SATISFIABLE) => {
                return Ok((0, stream::empty().boxed()));
            }
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => return Err(missing()),
            result => result.map_err(|error| to_error(&self.server, ATTEMPT, error))?,
        };

        let length = download.length;
        if !download.is_partial && length > 0 && (range.start > 0 || length > range.end) {
            return Err(Error::failed(ATTEMPT, "the server ignores ranges"));
        }
        let server = self.server.clone();
        Ok((length, download.content.map_err(move |error| to_error(&server, ATTEMPT, error)).boxed()))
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

async fn prepare_upload(body: Bytes) -> Result<Upload> {
    Upload::from_bytes(body).await.map_err(|error| Error::failed("compute the checksum of an upload", error))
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
