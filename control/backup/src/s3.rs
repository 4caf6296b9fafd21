//! A bucket of S3-compatible storage, which gets copies of scheduled backups, or holds a repository.

mod credentials;
mod settings;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use cli::progress::Progress;
use futures::{StreamExt, TryStreamExt};
use http_util::proxy::ProxySettings;
use http_util::s3::{Client, Request, Response, RetryPolicy, Transport};
pub(super) use http_util::s3::{RequestError, Upload};
use hyper::body::Bytes;
use reqwest::{Body, Proxy, StatusCode};

pub(crate) use self::settings::S3Settings;

/// Timeout of a connection, including its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size in bytes of a file of a repository, which is also the limit of its format.
const OBJECT_MAX: usize = u32::MAX as usize;

/// Reads a whole file to compute its checksum.
pub(super) async fn prepare_upload(path: PathBuf) -> anyhow::Result<Upload> {
    Upload::from_file(path.clone()).await.with_context(|| format!("cannot read {}", path.display()))
}

/// A client of the objects below one prefix, for one command or one scheduled attempt. Names exclude that prefix.
pub(super) struct S3Client {
    client: Client,
    prefix: String,
}

impl S3Client {
    /// Creates a client with the current content of the files, so that credentials can be rotated without a restart.
    ///
    /// Releases before 0.3.0 did not clean the prefix. If it has, as it is written, an object whose name begins with one of
    /// `known_names`, the client continues there.
    pub(super) async fn open(settings: &S3Settings, known_names: &[&str]) -> anyhow::Result<Self> {
        let proxies = ProxySettings::from_env();
        let proxy = Proxy::custom(move |url| proxies.proxy_for(&url.as_str().parse().ok()?).map(ToString::to_string));
        let builder = settings::client_builder(settings.ca_certificates()?)?;
        let http = builder.proxy(proxy).connect_timeout(CONNECT_TIMEOUT).build().context("cannot set up TLS")?;
        let retries = RetryPolicy::patient(|line| Progress::new().print_line(line));
        let client =
            Client::new(settings.bucket()?, Box::new(HostTransport(http)), Box::new(settings.credentials()?), retries);
        let mut client = Self { client, prefix: settings.clean_prefix()? };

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
        let is_bad_request = |error: &RequestError| error.has_status(StatusCode::BAD_REQUEST);
        for start in starts {
            match self.list(start).await {
                Ok(names) if names.is_empty() => {}
                Ok(_) => return Ok(true),
                // MinIO refuses names with an empty segment, so it has none.
                Err(error) if error.downcast_ref().is_some_and(is_bad_request) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns the `s3://` URL of an object, for messages.
    pub(super) fn url(&self, name: &str) -> String {
        self.client.url(&self.key(name))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Returns the names that begin with `start`.
    pub(super) async fn list(&self, start: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.list_with_sizes(start).await?.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns the names that begin with `start`, each with the size of its object.
    pub(super) async fn list_with_sizes(&self, start: &str) -> anyhow::Result<Vec<(String, u64)>> {
        self.client.list_all(&self.prefix, start).await.with_context(|| format!("cannot list {}", self.url("")))
    }

    /// Uploads an object. S3 creates it only when it has received all of it.
    pub(super) async fn upload(&self, name: &str, upload: &Upload) -> anyhow::Result<()> {
        self.client.put(&self.key(name), upload).await.with_context(|| format!("cannot upload {}", self.url(name)))
    }

    /// Downloads an object, or the part of it that lies in a range.
    pub(super) async fn download(&self, name: &str, range: Option<Range<u64>>) -> anyhow::Result<Bytes> {
        let content = self.client.download(&self.key(name), range, OBJECT_MAX).await;
        content.with_context(|| format!("cannot download {}", self.url(name)))
    }

    /// Deletes an object if it exists.
    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.client.delete(&self.key(name)).await.with_context(|| format!("cannot delete {}", self.url(name)))
    }
}

/// A transport through the network and the proxies of this host.
struct HostTransport(reqwest::Client);

#[async_trait]
impl Transport for HostTransport {
    async fn send(&self, request: &Request) -> Result<Response, RequestError> {
        let builder = self.0.request(request.method.clone(), request.url.clone());
        let mut builder = request.headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, value));
        if let Some(body) = request.body()? {
            builder = builder.body(Body::wrap(body));
        }

        let response = http::Response::from(builder.send().await.map_err(connection_error)?);
        Ok(response.map(|body| http_body_util::BodyDataStream::new(body).map_err(connection_error).boxed()))
    }
}

fn connection_error(error: reqwest::Error) -> RequestError {
    let is_permanent = error.is_builder() || is_invalid_certificate(&error);
    // The signed URL is a credential.
    let cause = Box::new(error.without_url());
    if is_permanent { RequestError::Permanent(cause) } else { RequestError::Transient(cause) }
}

fn is_invalid_certificate(error: &(dyn Error + 'static)) -> bool {
    // The source of an I/O error is not the error that it wraps, but the source of that one.
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    let cause = wrapped.map(|wrapped| wrapped as &(dyn Error + 'static)).or_else(|| error.source());
    matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
        || cause.is_some_and(is_invalid_certificate)
}
