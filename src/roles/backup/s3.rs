//! A bucket of S3-compatible storage, which gets copies of scheduled backups, or holds a repository.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use backends::blobs::s3::protocol::{CONTENT_MD5, HASH_CHUNK_SIZE, RetryPolicy, content_md5, in_amazon_namespace};
use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use hyper::body::Bytes;
use registry_client::ProxySettings;
use reqwest::{Proxy, RequestBuilder, Response, StatusCode, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use serde::{Deserialize, Serialize};

/// Timeout of a request without a body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Slowest upload that is not given up, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 50_000;
/// Time within which a signed request must begin. It allows for clocks that differ.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
/// Maximum number of pages of a listing, and maximum size of a response in bytes.
const PAGES_MAX: usize = 100;
const RESPONSE_MAX: usize = 8 << 20;
/// Maximum size in bytes of a file of a repository, which is also the limit of its format.
const OBJECT_MAX: usize = u32::MAX as usize;
/// Timeout of a download. It allows for a pack of 100 MiB at the minimum rate.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(35);
/// Retries of one request. After them, the schedule tries again later.
const RETRIES: RetryPolicy = RetryPolicy {
    delays: &[Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(5)],
    max_retry_after: Duration::from_mins(1),
};

/// Section `backup.s3` of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct S3Settings {
    endpoint: String,
    bucket: String,
    #[serde(default = "default_region")]
    region: String,
    /// Start of the names of objects.
    #[serde(default)]
    prefix: String,
    /// Whether the bucket is part of the host name instead of the path.
    #[serde(default)]
    virtual_hosted_style: bool,
    credentials_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

impl S3Settings {
    /// Parses `[SCHEME://]HOST/BUCKET[/PREFIX]`. Like restic, it takes the region and credentials from the environment.
    pub(super) fn from_url(url: &str) -> anyhow::Result<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
        let mut parts = rest.trim_end_matches('/').splitn(3, '/');
        let (host, bucket) = (parts.next().unwrap_or_default(), parts.next());
        let bucket = bucket.filter(|_| !host.is_empty()).context("expected s3:https://HOST/BUCKET[/PREFIX]")?;

        let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(|name| std::env::var(name).ok());
        Ok(Self {
            endpoint: format!("{scheme}://{host}"),
            bucket: bucket.to_owned(),
            region: region.filter(|region| !region.is_empty()).unwrap_or_else(default_region),
            prefix: parts.next().map(|prefix| format!("{prefix}/")).unwrap_or_default(),
            virtual_hosted_style: false,
            credentials_file: None,
            ca_file: None,
        })
    }

    /// Returns the settings for the objects in a directory below the prefix.
    pub(super) fn directory(&self, name: &str) -> Self {
        Self { prefix: format!("{}{name}/", self.prefix), ..self.clone() }
    }

    /// Validates the section, and makes its paths absolute.
    pub(super) fn resolve(&self) -> anyhow::Result<Self> {
        self.bucket()?;
        self.credentials()?;
        self.ca_certificates()?;
        let absolute = |path: &Option<PathBuf>| path.as_deref().map(std::path::absolute).transpose();
        Ok(Self {
            credentials_file: absolute(&self.credentials_file)?,
            ca_file: absolute(&self.ca_file)?,
            ..self.clone()
        })
    }

    fn bucket(&self) -> anyhow::Result<Bucket> {
        let invalid = "endpoint: expected a URL such as https://s3.eu-central-1.amazonaws.com";
        let endpoint = Url::parse(&self.endpoint).context(invalid)?;
        anyhow::ensure!(matches!(endpoint.scheme(), "http" | "https"), "{invalid}");
        anyhow::ensure!(
            !self.bucket.is_empty() && !self.bucket.contains('/'),
            "bucket: expected a name without slashes"
        );

        let style = if self.virtual_hosted_style { UrlStyle::VirtualHost } else { UrlStyle::Path };
        Bucket::new(endpoint, style, self.bucket.clone(), self.region.clone()).context("invalid endpoint or bucket")
    }

    fn credentials(&self) -> anyhow::Result<Credentials> {
        let Some(path) = &self.credentials_file else {
            return Credentials::from_env().context(
                "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or credentialsFile in a schedule",
            );
        };
        let text = std::fs::read_to_string(path);
        let text = text.with_context(|| format!("credentialsFile: cannot read {}", path.display()))?;
        parse_credentials(&text).with_context(|| {
            format!(
                "credentialsFile: {} has no aws_access_key_id and aws_secret_access_key in [default]",
                path.display()
            )
        })
    }

    fn ca_certificates(&self) -> anyhow::Result<Option<TrustRoots>> {
        let Some(path) = &self.ca_file else { return Ok(None) };
        let pem = std::fs::read(path).with_context(|| format!("caFile: cannot read {}", path.display()))?;
        let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem);
        let roots = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().map(TrustRoots::new);
        let roots = roots.ok().filter(|roots| !roots.anchors().is_empty());
        roots.map(Some).with_context(|| format!("caFile: {} has no PEM certificates", path.display()))
    }
}

/// Reads the default profile of an AWS credentials file.
fn parse_credentials(text: &str) -> Option<Credentials> {
    let mut values = BTreeMap::new();
    let mut is_default = true;
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if line.starts_with('[') {
            is_default = line == "[default]";
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_default) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim());
        }
    }

    let value = |name: &str| values.get(name).copied().filter(|value| !value.is_empty());
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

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

/// A client of the objects below one prefix. Names exclude that prefix.
pub(super) struct S3Client {
    http: reqwest::Client,
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
}

impl S3Client {
    /// Creates a client with the current content of the files, so that credentials can be rotated without a restart.
    pub(super) fn new(settings: &S3Settings) -> anyhow::Result<Self> {
        let bucket = settings.bucket()?;
        let proxies = ProxySettings::from_env();
        let proxy = Proxy::custom(move |url| proxies.proxy_for(&url.as_str().parse().ok()?).map(ToString::to_string));
        // A signature is valid for one URL, so a redirect cannot succeed.
        let builder = reqwest::Client::builder().proxy(proxy).redirect(reqwest::redirect::Policy::none());

        let roots = settings.ca_certificates()?.unwrap_or_else(|| TrustRoots::new(system_certificates()));
        let tls = ServerVerifier::new(roots).client_config().context("cannot set up TLS")?.with_no_client_auth();

        let http =
            builder.tls_backend_preconfigured(tls).timeout(REQUEST_TIMEOUT).build().context("cannot set up TLS")?;
        Ok(Self { http, bucket, credentials: settings.credentials()?, prefix: settings.prefix.clone() })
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
        let failed = || format!("cannot list {}", self.url(""));
        let mut names = Vec::new();
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(format!("{}{start}", self.prefix));

        for _ in 0..PAGES_MAX {
            let response = send(|| Ok(self.http.get(action.sign(SIGNATURE_LIFETIME)))).await.with_context(failed)?;
            let body = successful_body(response).await.with_context(failed)?;
            let body = in_amazon_namespace("ListBucketResult", &body);
            let page = ListObjectsV2::parse_response(&body).with_context(failed)?;
            let objects = page.contents.iter();
            names.extend(
                objects.filter_map(|it| {
                    Some((it.key.strip_prefix(&self.prefix)?.to_owned(), it.size.unwrap_or_default()))
                }),
            );
            match page.next_continuation_token {
                Some(token) => action.with_continuation_token(token),
                None => return Ok(names),
            }
        }
        anyhow::bail!("{}: it has more than {PAGES_MAX} pages", failed())
    }

    /// Uploads a file. S3 creates the object only when it has received all of it.
    pub(super) async fn upload(&self, name: &str, upload: &Upload) -> anyhow::Result<()> {
        let Upload { path, length, checksum } = upload;
        let body = || {
            let file = std::fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
            Ok(tokio::fs::File::from_std(file).into())
        };
        self.put(name, *length, checksum, body).await
    }

    /// Uploads an object from memory.
    pub(super) async fn upload_bytes(&self, name: &str, content: &Bytes) -> anyhow::Result<()> {
        self.put(name, content.len() as u64, &content_md5(&content[..]).await?, || Ok(content.clone().into())).await
    }

    async fn put(
        &self,
        name: &str,
        length: u64,
        checksum: &str,
        body: impl Fn() -> anyhow::Result<reqwest::Body>,
    ) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let mut action = self.bucket.put_object(Some(&self.credentials), &key);
        action.headers_mut().insert(CONTENT_MD5, checksum);

        let request = || {
            let request = self.http.put(action.sign(SIGNATURE_LIFETIME)).body(body()?);
            let request = request.header(http::header::CONTENT_LENGTH, length).header(CONTENT_MD5, checksum);
            Ok(request.timeout(REQUEST_TIMEOUT + Duration::from_secs(length / UPLOAD_RATE_MIN)))
        };
        let failed = || format!("cannot upload {}", self.url(name));
        successful_body(send(request).await.with_context(failed)?).await.map(drop).with_context(failed)
    }

    /// Downloads an object, or the part of it that lies in a range.
    pub(super) async fn download(&self, name: &str, range: Option<Range<u64>>) -> anyhow::Result<Bytes> {
        let key = format!("{}{name}", self.prefix);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        let header = range.as_ref().map(|range| format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        let request = || {
            let request = self.http.get(action.sign(SIGNATURE_LIFETIME)).timeout(DOWNLOAD_TIMEOUT);
            Ok(header.iter().fold(request, |request, value| request.header(http::header::RANGE, value)))
        };

        let download = async {
            let response = send(request).await?;
            let is_whole = response.status() == StatusCode::OK;
            let content = Bytes::from(read_body(response, OBJECT_MAX).await?);

            // A server may ignore the range, as some do if it covers the whole object.
            let position = |offset: u64| usize::try_from(offset).map_or(content.len(), |it| it.min(content.len()));
            let part =
                range.filter(|_| is_whole).map(|range| content.slice(position(range.start)..position(range.end)));
            anyhow::Ok(part.unwrap_or(content))
        };
        download.await.with_context(|| format!("cannot download {}", self.url(name)))
    }

    /// Deletes an object if it exists.
    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let failed = || format!("cannot delete {}", self.url(name));
        let key = format!("{}{name}", self.prefix);
        let action = self.bucket.delete_object(Some(&self.credentials), &key);

        let response = send(|| Ok(self.http.delete(action.sign(SIGNATURE_LIFETIME)))).await.with_context(failed)?;
        if response.status() != StatusCode::NOT_FOUND {
            successful_body(response).await.with_context(failed)?;
        }
        Ok(())
    }
}

/// Sends a request, and a new one while the server is overloaded. Errors leave out the signed URL, which is a credential.
async fn send(request: impl Fn() -> anyhow::Result<RequestBuilder>) -> anyhow::Result<Response> {
    let mut retries = 0;
    loop {
        let response = request()?.send().await.map_err(reqwest::Error::without_url)?;
        match RETRIES.delay(retries, response.status(), response.headers(), SystemTime::now()) {
            Some(delay) => tokio::time::sleep(delay).await,
            None => return Ok(response),
        }
        retries += 1;
    }
}

/// Returns the text of a response that is a success.
async fn successful_body(response: Response) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&read_body(response, RESPONSE_MAX).await?).into_owned())
}

/// Returns the body of a response that is a success, up to a limit in bytes.
async fn read_body(mut response: Response, limit: usize) -> anyhow::Result<Vec<u8>> {
    let (status, mut body) = (response.status(), Vec::new());
    let limit = if status.is_success() { limit } else { RESPONSE_MAX };
    while let Some(chunk) = response.chunk().await.map_err(reqwest::Error::without_url)? {
        body.extend_from_slice(&chunk);
        anyhow::ensure!(body.len() <= limit, "the response is larger than {limit} bytes");
    }

    anyhow::ensure!(status.is_success(), "status {status}{}", describe_error(&String::from_utf8_lossy(&body)));
    Ok(body)
}

/// Returns the code and message of an error response. Its other elements may repeat the signed request.
fn describe_error(body: &str) -> String {
    let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    ["Code", "Message"].into_iter().filter_map(element).flat_map(|text| [": ", text]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_those_of_the_default_profile() {
        let text = "\u{feff}[other]\r\naws_access_key_id = a\r\naws_session_token = t\r\n[default]\r\n\
                    # aws_access_key_id = b\r\naws_access_key_id = c\r\nAWS_SECRET_ACCESS_KEY=d=\r\n";
        assert_eq!(parse_credentials(text), Some(Credentials::new("c", "d=")));
        assert_eq!(parse_credentials("[other]\naws_access_key_id = a\naws_secret_access_key = b\n"), None);
    }

    #[test]
    fn a_url_has_the_syntax_of_restic() {
        let parse =
            |url| S3Settings::from_url(url).map(|it| format!("{} {} {}", it.endpoint, it.bucket, it.prefix)).ok();

        assert_eq!(parse("http://localhost:9000/b/p/q/").unwrap(), "http://localhost:9000 b p/q/");
        assert_eq!(parse("s3.example.com/b").unwrap(), "https://s3.example.com b ");
        assert_eq!((parse("//bucket/prefix"), parse("https://s3.example.com/")), (None, None));
    }

    #[test]
    fn an_error_response_is_described_without_the_signature() {
        let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>\
                    <SignatureProvided>abc</SignatureProvided></Error>";
        assert_eq!(describe_error(body), ": SignatureDoesNotMatch: Check your key.");
        assert_eq!(describe_error("<html>"), "");
    }
}
