//! The address of a bucket, and the signed requests to it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use rusty_s3::{BucketError, Credentials, S3Action, UrlStyle};
use tokio::sync::Notify;
use url::Url;

use super::error::RequestError;
use super::transport::Request;
use super::upload::{Content, Upload};

/// Region for signatures, if the user names none.
pub const DEFAULT_REGION: &str = "us-east-1";

/// Time within which a signed request must begin. It allows for clocks that differ.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);

/// Header with the checksum of an upload. Buckets with Object Lock require a checksum, and all services know this one.
const CONTENT_MD5: &str = "content-md5";

/// An invalid setting of a bucket.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The endpoint is not an HTTP or HTTPS URL.
    #[error("endpoint: expected a URL such as https://s3.eu-central-1.amazonaws.com")]
    Endpoint(#[source] Option<url::ParseError>),
    /// The name is empty or has a slash.
    #[error("bucket: expected a name without slashes")]
    Name,
    /// The endpoint and the name do not form a URL.
    #[error("invalid endpoint or bucket")]
    Url(#[source] BucketError),
}

/// The address of a bucket.
#[derive(Clone, Debug)]
pub struct Bucket(rusty_s3::Bucket);

/// An operation on one key. Each is safe to repeat.
pub(super) enum Action<'a> {
    Head,
    Get(Option<Range<u64>>),
    Put(&'a Upload),
    Delete,
    /// The key is a directory, to which the names of the query are relative.
    List(&'a ListQuery<'a>),
    CreateUpload,
    UploadPart {
        id: &'a str,
        number: u16,
        part: &'a Upload,
    },
    CompleteUpload {
        id: &'a str,
        tags: &'a [String],
    },
    AbortUpload {
        id: &'a str,
    },
}

/// The selection of one page of a listing.
#[derive(Default)]
pub(super) struct ListQuery<'a> {
    pub(super) start: &'a str,
    pub(super) after: Option<&'a str>,
    pub(super) max_keys: Option<usize>,
    pub(super) token: Option<String>,
}

impl Action<'_> {
    /// Returns the verb for messages.
    pub(super) fn verb(&self) -> &'static str {
        match self {
            Self::Head => "look up",
            Self::Get(_) => "download",
            Self::Put(_) | Self::CreateUpload | Self::UploadPart { .. } | Self::CompleteUpload { .. } => "upload",
            Self::Delete => "delete",
            Self::List(_) => "list",
            Self::AbortUpload { .. } => "abort the upload of",
        }
    }
}

impl Bucket {
    /// Checks the settings. If `is_virtual_hosted`, the name is part of the host name instead of the path.
    ///
    /// # Errors
    /// If the endpoint or the name is invalid.
    pub fn new(endpoint: &str, name: &str, region: &str, is_virtual_hosted: bool) -> Result<Self, AddressError> {
        let endpoint = Url::parse(endpoint).map_err(|error| AddressError::Endpoint(Some(error)))?;
        if !matches!(endpoint.scheme(), "http" | "https") {
            return Err(AddressError::Endpoint(None));
        }
        if name.is_empty() || name.contains('/') {
            return Err(AddressError::Name);
        }

        let style = if is_virtual_hosted { UrlStyle::VirtualHost } else { UrlStyle::Path };
        rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region.to_owned()).map(Self).map_err(AddressError::Url)
    }

    /// Returns the URL below which all requests go.
    #[must_use]
    pub fn base_url(&self) -> &Url {
        self.0.base_url()
    }

    /// Returns the `s3://` URL of a key, for messages.
    pub(super) fn describe(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.0.name())
    }

    /// Signs one attempt, whose body notifies `progress` while it is sent.
    pub(super) fn sign(
        &self,
        key: &str,
        action: &Action<'_>,
        credentials: &Credentials,
        progress: &Arc<Notify>,
    ) -> Result<Request, RequestError> {
        let (bucket, credentials) = (&self.0, Some(credentials));
        let request = |method, url| Request::new(method, url, Arc::clone(progress));
        let put = |url, upload: &Upload| {
            request(Method::PUT, url)
                .with_header(CONTENT_MD5, upload.checksum.clone())
                .with_content(upload.content.clone())
        };

        Ok(match action {
            Action::Head => request(Method::HEAD, bucket.head_object(credentials, key).sign(SIGNATURE_LIFETIME)),
            Action::Get(range) => {
                let get = request(Method::GET, bucket.get_object(credentials, key).sign(SIGNATURE_LIFETIME));
                let Some(range) = range else { return Ok(get) };
                get.with_header("range", format!("bytes={}-{}", range.start, range.end.saturating_sub(1)))
            }
            Action::Put(upload) => put(sign_upload(bucket.put_object(credentials, key), upload), upload),
            Action::Delete => request(Method::DELETE, bucket.delete_object(credentials, key).sign(SIGNATURE_LIFETIME)),
            Action::List(query) => request(Method::GET, self.sign_listing(key, query, credentials)),
            Action::CreateUpload => {
                let url = bucket.create_multipart_upload(credentials, key).sign(SIGNATURE_LIFETIME);
                request(Method::POST, url).with_content(Content::default())
            }
            Action::UploadPart { id, number, part } => {
                put(sign_upload(bucket.upload_part(credentials, key, *number, id), part), part)
            }
            Action::CompleteUpload { id, tags } => {
                let action = bucket.complete_multipart_upload(credentials, key, id, tags.iter().map(String::as_str));
                let post = request(Method::POST, action.sign(SIGNATURE_LIFETIME));
                let body = action.body().map_err(|cause| RequestError::Permanent(cause.into()))?;
                Request { is_slow: true, ..post.with_content(Content::Memory(body.into())) }
            }
            Action::AbortUpload { id } => {
                request(Method::DELETE, bucket.abort_multipart_upload(credentials, key, id).sign(SIGNATURE_LIFETIME))
            }
        })
    }

    fn sign_listing(&self, directory: &str, query: &ListQuery<'_>, credentials: Option<&Credentials>) -> Url {
        let mut action = self.0.list_objects_v2(credentials);
        action.with_prefix(format!("{directory}{}", query.start));
        if let Some(after) = query.after {
            action.with_start_after(format!("{directory}{after}"));
        }
        if let Some(count) = query.max_keys {
            action.with_max_keys(count);
        }
        if let Some(token) = &query.token {
            action.with_continuation_token(token.as_str());
        }
        action.sign(SIGNATURE_LIFETIME)
    }
}

/// Signs the upload of an object or a part, including its checksum.
fn sign_upload<'a>(mut action: impl S3Action<'a>, upload: &'a Upload) -> Url {
    action.headers_mut().insert(CONTENT_MD5, upload.checksum.as_str());
    action.sign(SIGNATURE_LIFETIME)
}
