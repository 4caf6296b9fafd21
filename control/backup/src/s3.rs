//! A bucket of S3-compatible storage, which gets copies of scheduled backups, or holds a repository.

mod credentials;
mod retry;
mod settings;
#[cfg(test)]
mod tests;

use std::io::{self, Cursor};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use http_util::proxy::ProxySettings;
use http_util::s3::protocol::{CONTENT_MD5, HASH_CHUNK_SIZE, content_md5, in_amazon_namespace};
use hyper::body::Bytes;
use reqwest::{Body, Proxy, RequestBuilder, StatusCode};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, S3Action};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Notify;

use self::credentials::CredentialSource;
pub(super) use self::retry::RequestError;
use self::retry::Retrier;
pub(crate) use self::settings::S3Settings;

/// Timeout of a connection, including its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time within which a signed request must begin. It allows for clocks that differ.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
/// Maximum number of pages of a listing, which only ends one that a faulty server continues forever. With the usual 1,000
/// objects on a page, that many packs would hold petabytes.
const PAGES_MAX: usize = 1_000_000;
/// Maximum size in bytes of a response that is not an object.
const RESPONSE_MAX: usize = 8 << 20;
/// Maximum size in bytes of a file of a repository, which is also the limit of its format.
const OBJECT_MAX: usize = u32::MAX as usize;
/// Size in bytes of the parts of an upload. Each one that is sent counts as progress.
const UPLOAD_CHUNK_SIZE: usize = 128 << 10;

/// A file that is ready to be uploaded.
pub(super) struct Upload {
    path: PathBuf,
    length: u64,
    checksum: String,
}

impl Upload {
    /// Reads the whole file to compute its checksum.
    pub(super) async fn prepare(path: PathBuf) -> anyhow::Result<Self> {
        let cannot_read = || format!("cannot read {}", path.display());
        let file = tokio::fs::File::open(&path).await.with_context(cannot_read)?;
        let length = file.metadata().await.with_context(cannot_read)?.len();
        let content = tokio::io::BufReader::with_capacity(HASH_CHUNK_SIZE, file);
        let checksum = content_md5(content).await.with_context(cannot_read)?;
        Ok(Self { path, length, checksum })
    }
}

/// A client of the objects below one prefix, for one command or one scheduled attempt. Names exclude that prefix.
pub(super) struct S3Client {
    http: reqwest::Client,
    bucket: Bucket,
    credentials: CredentialSource,
    prefix: String,
    retrier: Retrier,
}

impl S3Client {
    /// Creates a client with the current content of the files, so that credentials can be rotated without a restart.
    ///
    /// Earlier releases did not clean the prefix. If it has, as it is written, an object whose name begins with one of
    /// `known_names`, the client continues there.
    pub(super) async fn open(settings: &S3Settings, known_names: &[&str]) -> anyhow::Result<Self> {
        let proxies = ProxySettings::from_env();
        let proxy = Proxy::custom(move |url| proxies.proxy_for(&url.as_str().parse().ok()?).map(ToString::to_string));
        let builder = settings::client_builder(settings.ca_certificates()?)?;
        let mut client = Self {
            http: builder.proxy(proxy).connect_timeout(CONNECT_TIMEOUT).build().context("cannot set up TLS")?,
            bucket: settings.bucket()?,
            credentials: settings.credentials()?,
            prefix: settings.clean_prefix()?,
            retrier: Retrier::new(),
        };

        if let Some(literal) = settings.literal_prefix().filter(|literal| *literal != client.prefix) {
            let clean = std::mem::replace(&mut client.prefix, literal);
            if !client.has_any(known_names).await? {
                client.prefix = clean;
            }
        }
        Ok(client)
    }

    /// Whether the name of an object begins with one of `starts`.
    async fn has_any(&self, starts: &[&str]) -> anyhow::Result<bool> {
        for start in starts {
            match self.list(start).await {
                Ok(names) if names.is_empty() => {}
                Ok(_) => return Ok(true),
                // MinIO refuses names with an empty segment, so it has none.
                Err(error) if has_status(&error, StatusCode::BAD_REQUEST) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns the `s3://` URL of an object, for messages.
    pub(super) fn url(&self, name: &str) -> String {
        format!("s3://{}/{}{name}", self.bucket.name(), self.prefix)
    }

    /// Returns the names that begin with `start`.
    pub(super) async fn list(&self, start: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.list_with_sizes(start).await?.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns the names that begin with `start`, each with the size of its object.
    pub(super) async fn list_with_sizes(&self, start: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let failure = format!("cannot list {}", self.url(""));
        let (mut names, mut token) = (Vec::new(), None);

        for _ in 0..PAGES_MAX {
            let page = self.list_page(&failure, start, token.as_deref()).await?;
            let objects = page.contents.iter();
            names.extend(
                objects.filter_map(|it| {
                    Some((it.key.strip_prefix(&self.prefix)?.to_owned(), it.size.unwrap_or_default()))
                }),
            );

            if page.next_continuation_token.is_none() {
                return Ok(names);
            }
            anyhow::ensure!(page.next_continuation_token != token, "{failure}: the server repeats a page");
            token = page.next_continuation_token;
        }
        anyhow::bail!("{failure}: it has more than {PAGES_MAX} pages")
    }

    async fn list_page(
        &self,
        failure: &str,
        start: &str,
        token: Option<&str>,
    ) -> anyhow::Result<ListObjectsV2Response> {
        let request = |credentials: &Credentials, _: &Arc<Notify>| {
            let mut action = self.bucket.list_objects_v2(Some(credentials));
            action.with_prefix(format!("{}{start}", self.prefix));
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            Ok(self.http.get(action.sign(SIGNATURE_LIFETIME)))
        };

        let (_, body) = self.send(failure, RESPONSE_MAX, &request).await?;
        let body = String::from_utf8_lossy(&body);
        ListObjectsV2::parse_response(&in_amazon_namespace("ListBucketResult", &body)).context(failure.to_owned())
    }

    /// Uploads a file. S3 creates the object only when it has received all of it.
    pub(super) async fn upload(&self, name: &str, upload: &Upload) -> anyhow::Result<()> {
        let Upload { path, length, checksum } = upload;
        self.put(name, *length, checksum, || std::fs::File::open(path).map(tokio::fs::File::from_std)).await
    }

    /// Uploads an object from memory. `checksum` is its [`content_md5`].
    pub(super) async fn upload_bytes(&self, name: &str, content: Bytes, checksum: &str) -> anyhow::Result<()> {
        self.put(name, content.len() as u64, checksum, || Ok(Cursor::new(content.clone()))).await
    }

    async fn put<R: AsyncRead + Unpin + Send + 'static>(
        &self,
        name: &str,
        length: u64,
        checksum: &str,
        open: impl Fn() -> io::Result<R> + Sync,
    ) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let request = |credentials: &Credentials, progress: &Arc<Notify>| {
            let mut action = self.bucket.put_object(Some(credentials), &key);
            action.headers_mut().insert(CONTENT_MD5, checksum);
            let request = self.http.put(action.sign(SIGNATURE_LIFETIME)).body(body_of(open()?, Arc::clone(progress)));
            Ok(request.header(http::header::CONTENT_LENGTH, length).header(CONTENT_MD5, checksum))
        };
        self.send(&format!("cannot upload {}", self.url(name)), RESPONSE_MAX, &request).await.map(drop)
    }

    /// Downloads an object, or the part of it that lies in a range.
    pub(super) async fn download(&self, name: &str, range: Option<Range<u64>>) -> anyhow::Result<Bytes> {
        let key = format!("{}{name}", self.prefix);
        let header = range.as_ref().map(|range| format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        let request = |credentials: &Credentials, _: &Arc<Notify>| {
            let request = self.http.get(self.bucket.get_object(Some(credentials), &key).sign(SIGNATURE_LIFETIME));
            Ok(header.iter().fold(request, |request, value| request.header(http::header::RANGE, value)))
        };
        let (status, content) = self.send(&format!("cannot download {}", self.url(name)), OBJECT_MAX, &request).await?;

        // A server may ignore the range, as some do if it covers the whole object.
        let position = |offset: u64| usize::try_from(offset).map_or(content.len(), |it| it.min(content.len()));
        let range = range.filter(|_| status == StatusCode::OK);
        let part = range.map(|range| content.slice(position(range.start)..position(range.end)));
        Ok(part.unwrap_or(content))
    }

    /// Deletes an object if it exists.
    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let request = |credentials: &Credentials, _: &Arc<Notify>| {
            Ok(self.http.delete(self.bucket.delete_object(Some(credentials), &key).sign(SIGNATURE_LIFETIME)))
        };
        match self.send(&format!("cannot delete {}", self.url(name)), RESPONSE_MAX, &request).await {
            Err(error) if has_status(&error, StatusCode::NOT_FOUND) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Sends a request with retries, and returns a response that is a success, with a body of at most `limit` bytes.
    async fn send(&self, failure: &str, limit: usize, request: SignRequest<'_>) -> anyhow::Result<(StatusCode, Bytes)> {
        let progress = Arc::new(Notify::new());
        let response = self.retrier.run(failure, &progress, || self.attempt(limit, request, &progress)).await;
        response.with_context(|| failure.to_owned())
    }

    async fn attempt(
        &self,
        limit: usize,
        request: SignRequest<'_>,
        progress: &Arc<Notify>,
    ) -> Result<(StatusCode, Bytes), RequestError> {
        let credentials = self.credentials.current().await.map_err(RequestError::Credentials)?;
        let mut response = request(&credentials, progress).map_err(RequestError::File)?.send().await?;
        self.retrier.record_response();
        progress.notify_one();

        let (status, mut body) = (response.status(), Vec::new());
        let limit = if status.is_success() { limit } else { RESPONSE_MAX };
        while let Some(chunk) = response.chunk().await? {
            progress.notify_one();
            body.extend_from_slice(&chunk);
            if body.len() > limit {
                return Err(RequestError::TooLarge(limit));
            }
        }

        if !status.is_success() {
            return Err(RequestError::from_response(status, response.headers(), &String::from_utf8_lossy(&body)));
        }
        Ok((status, body.into()))
    }
}

/// A function that creates a request. Each attempt is signed anew, because signatures and credentials expire.
type SignRequest<'a> = &'a (dyn Fn(&Credentials, &Arc<Notify>) -> io::Result<RequestBuilder> + Sync);

fn has_status(error: &anyhow::Error, wanted: StatusCode) -> bool {
    matches!(error.downcast_ref(), Some(RequestError::Status { status, .. }) if *status == wanted)
}

/// Returns a body that notifies `progress` whenever the connection takes a part of it.
fn body_of(content: impl AsyncRead + Unpin + Send + 'static, progress: Arc<Notify>) -> Body {
    Body::wrap_stream(futures::stream::try_unfold((content, progress), |(mut content, progress)| async move {
        progress.notify_one();
        let mut chunk = Vec::with_capacity(UPLOAD_CHUNK_SIZE);
        let length = content.read_buf(&mut chunk).await?;
        io::Result::Ok((length > 0).then_some((chunk, (content, progress))))
    }))
}
