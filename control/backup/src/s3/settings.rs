//! The address of a bucket, and the prefix of the objects in it.

use std::path::PathBuf;

use anyhow::Context;
use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use http_util::s3::{Bucket, DEFAULT_REGION};
use reqwest::ClientBuilder;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::credentials::{CredentialSource, variable};

/// Section `backup.s3` of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct S3Settings {
    endpoint: String,
    bucket: String,
    #[serde(default = "default_region")]
    region: String,
    /// Start of the names of objects, as the user has written it.
    #[serde(default)]
    prefix: String,
    /// Whether the prefix is part of a URL, in which `%20` is a space.
    #[serde(skip)]
    is_percent_encoded: bool,
    /// Whether the bucket is part of the host name instead of the path.
    #[serde(default)]
    virtual_hosted_style: bool,
    credentials_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

fn default_region() -> String {
    DEFAULT_REGION.to_owned()
}

impl S3Settings {
    /// Parses `[SCHEME://]HOST/BUCKET[/PREFIX]`. Like restic, it takes the region and credentials from the environment,
    /// and decodes the prefix only if there is a scheme.
    pub(crate) fn from_url(url: &str) -> anyhow::Result<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
        let mut parts = rest.trim_end_matches('/').splitn(3, '/');
        let (host, bucket) = (parts.next().unwrap_or_default(), parts.next());
        let bucket = bucket.filter(|_| !host.is_empty()).context("expected s3:https://HOST/BUCKET[/PREFIX]")?;

        Ok(Self {
            endpoint: format!("{scheme}://{host}"),
            bucket: bucket.to_owned(),
            region: ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(variable).unwrap_or_else(default_region),
            prefix: parts.next().map(|prefix| format!("{prefix}/")).unwrap_or_default(),
            is_percent_encoded: url.contains("://"),
            virtual_hosted_style: false,
            credentials_file: None,
            ca_file: None,
        })
    }

    /// Returns the settings for the objects in a directory below the prefix.
    pub(crate) fn directory(&self, name: &str) -> Self {
        Self { prefix: format!("{}{name}/", self.prefix), ..self.clone() }
    }

    /// Returns a URL that identifies the objects, whichever credentials are used for them.
    pub(crate) fn url(&self) -> String {
        let prefix = self.clean_prefix().unwrap_or_else(|_| self.prefix.clone());
        format!("s3:{}/{}/{prefix}", self.endpoint.trim_end_matches('/'), self.bucket)
    }

    /// Validates the section, and makes its paths absolute.
    pub(crate) fn resolve(&self) -> anyhow::Result<Self> {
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

    /// Returns the prefix decoded, and without the segments `.`, `..` and empty ones.
    pub(super) fn clean_prefix(&self) -> anyhow::Result<String> {
        let invalid = || format!("invalid prefix {:?}", self.prefix);
        let prefix = if self.is_percent_encoded {
            String::from_utf8(percent_decode(&self.prefix)).with_context(invalid)?
        } else {
            self.prefix.clone()
        };
        resolve_segments(&prefix, &["", "."]).context("it leads out of the bucket").with_context(invalid)
    }

    /// Returns the prefix at which releases before 0.3.0 wrote. Only the parser of URLs changed it.
    pub(super) fn literal_prefix(&self) -> Option<String> {
        resolve_segments(&self.prefix, &["."])
    }

    pub(super) fn bucket(&self) -> anyhow::Result<Bucket> {
        Ok(Bucket::new(&self.endpoint, &self.bucket, &self.region, self.virtual_hosted_style)?)
    }

    pub(super) fn credentials(&self) -> anyhow::Result<CredentialSource> {
        match &self.credentials_file {
            Some(path) => CredentialSource::from_file(path).context("credentialsFile"),
            None => CredentialSource::from_environment(&variable),
        }
    }

    pub(super) fn ca_certificates(&self) -> anyhow::Result<Option<TrustRoots>> {
        let Some(path) = &self.ca_file else { return Ok(None) };
        let pem = std::fs::read(path).with_context(|| format!("caFile: cannot read {}", path.display()))?;
        let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem);
        let roots = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().map(TrustRoots::new);
        let roots = roots.ok().filter(|roots| !roots.anchors().is_empty());
        roots.map(Some).with_context(|| format!("caFile: {} has no PEM certificates", path.display()))
    }
}

/// Prepares an HTTP client that trusts the given CAs, or else those of the system.
pub(super) fn client_builder(roots: Option<TrustRoots>) -> anyhow::Result<ClientBuilder> {
    let roots = roots.unwrap_or_else(|| TrustRoots::new(system_certificates()));
    let tls = ServerVerifier::new(roots).client_config().context("cannot set up TLS")?.with_no_client_auth();
    // A signature or a token is meant for one URL, so a redirect cannot succeed.
    Ok(reqwest::Client::builder().tls_backend_preconfigured(tls).redirect(reqwest::redirect::Policy::none()))
}

/// Replaces each `%XX` with its byte. Any other `%` stays.
fn percent_decode(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escape = part.split_at_checked(2).and_then(|(digits, rest)| Some((hex::decode(digits).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((vec![b'%'], part));
        bytes.extend(byte.into_iter().chain(rest.bytes()));
    }
    bytes
}

/// Applies `..` among the directories of a prefix, and leaves out the `ignored` ones. The text after the last slash is
/// the start of a name, and stays. Returns `None` if the result would be above the root.
fn resolve_segments(prefix: &str, ignored: &[&str]) -> Option<String> {
    let Some((directories, start)) = prefix.rsplit_once('/') else { return Some(prefix.to_owned()) };
    let mut segments = Vec::new();
    for segment in directories.split('/').filter(|segment| !ignored.contains(segment)) {
        if segment == ".." {
            segments.pop()?;
        } else {
            segments.push(segment);
        }
    }

    segments.push(start);
    Some(segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_the_syntax_of_restic() {
        let parse = |url: &str| S3Settings::from_url(url).ok().map(|settings| settings.url());

        assert_eq!(parse("http://localhost:9000/b/p/q/").unwrap(), "s3:http://localhost:9000/b/p/q/");
        assert_eq!(parse("s3.example.com/b").unwrap(), "s3:https://s3.example.com/b/");
        assert_eq!(parse("s3.example.com/b/a%20b").unwrap(), "s3:https://s3.example.com/b/a%20b/");
        assert_eq!((parse("//bucket/prefix"), parse("https://s3.example.com/")), (None, None));
    }

    #[test]
    fn a_prefix_is_cleaned_and_stays_in_its_bucket() {
        let settings = |prefix: &str| S3Settings::from_url(&format!("https://s3.example.com/b/{prefix}")).unwrap();
        for (written, clean, literal) in [
            ("/prod", "prod/", "/prod/"),
            ("./prod/.", "prod/", "prod/"),
            (".", "", ""),
            ("50%/%C3%A4%", "50%/ä%/", "50%/%C3%A4%/"),
            ("a//b/./c/../d", "a/b/d/", "a//b/d/"),
            ("a%20b+c%2F%2e%2Fd", "a b+c/d/", "a%20b+c%2F%2e%2Fd/"),
        ] {
            assert_eq!(settings(written).clean_prefix().unwrap(), clean);
            assert_eq!(settings(written).literal_prefix().unwrap(), literal);
        }

        assert!(["../other", "a/%2e%2e/..", "%ff"].iter().all(|prefix| settings(prefix).clean_prefix().is_err()));
        assert_eq!(resolve_segments("./a//prod-", &["", "."]).unwrap(), "a/prod-");
    }
}
