//! Connection settings of registries: mirrors, logins, certificate authorities, client certificates, plain HTTP.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use http_util::proxy::ProxySettings;
use regex::Regex;
use reqwest::redirect::Policy;
use reqwest::{Proxy, Url};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use std_ext::error_chain;

use crate::client::Credentials;
use crate::go_json::{null_or, nullable_map};
use crate::reference::Reference;

mod certificates;
mod k3s;

pub use k3s::K3sRegistries;

/// Timeout of connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which an idle connection is kept for the next blob.
const IDLE: Duration = Duration::from_secs(10);
/// Key of the settings for all registries that have none of their own.
const ANY: &str = "*";
/// Names of Docker Hub. Image references have the first.
const DOCKER_HUB: [&str; 3] = ["docker.io", "index.docker.io", "registry-1.docker.io"];
/// `User-Agent` of all requests to registries.
const USER_AGENT: &str = concat!("bireme/", env!("CARGO_PKG_VERSION"));

/// A client's certificate chain with its private key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Connection settings by `host[:port]`, or `*` for all others. A mirror has an entry of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientConfig {
    /// Settings by host.
    #[serde(deserialize_with = "nullable_map")]
    pub registries: BTreeMap<String, HostSettings>,
}

/// Connection settings of one registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HostSettings {
    /// Mirrors, tried in this order before the registry itself.
    #[serde(deserialize_with = "null_or")]
    pub mirrors: Vec<Mirror>,
    /// Whether the path of a mirror is the root of its API whatever it is.
    #[serde(deserialize_with = "null_or")]
    pub override_path: bool,
    /// Regular expressions with their replacements, which turn a repository's name into its name at the mirrors.
    #[serde(deserialize_with = "nullable_map")]
    pub rewrite: BTreeMap<String, String>,
    /// Login for pulls that have no other credentials for this host.
    pub auth: Option<Credentials>,
    /// Whether any server certificate is accepted.
    #[serde(deserialize_with = "null_or")]
    pub insecure_skip_verify: bool,
    /// File (PEM) of certificate authorities that are trusted in addition to those of the machine, or a directory of such
    /// files (`*.crt`).
    pub ca_file: Option<PathBuf>,
    /// File (PEM) of the client certificate.
    pub cert_file: Option<PathBuf>,
    /// File (PEM) of its private key.
    pub key_file: Option<PathBuf>,
    /// Use HTTP without TLS. This is the default for registries on loopback, unless certificate files are set here.
    #[serde(rename = "plainHTTP", deserialize_with = "null_or")]
    pub plain_http: bool,
}

/// Address of a mirror: `https://host[:port][/path]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mirror(Url);

/// An invalid setting: its name, and what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HostError(String);

impl TryFrom<String> for Mirror {
    type Error = HostError;

    fn try_from(text: String) -> Result<Self, HostError> {
        let url = Url::parse(&text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        let plain = url.filter(|url| url.query().is_none() && url.fragment().is_none() && url.username().is_empty());
        plain.map(Self).ok_or_else(|| {
            HostError(format!("{text:?} is not a valid mirror URL: use a value such as https://mirror.example.com"))
        })
    }
}

impl From<Mirror> for String {
    fn from(mirror: Mirror) -> Self {
        mirror.0.into()
    }
}

impl Mirror {
    /// Base URL of its API. `/v2` is appended to a path that neither begins nor ends with it, unless `override_path` is set.
    pub(crate) fn base_url(&self, override_path: bool) -> String {
        let (text, path) = (self.0.as_str().trim_end_matches('/'), self.0.path());
        let is_complete = path.starts_with("/v2/") || text.ends_with("/v2") || (override_path && path != "/");
        if is_complete { text.to_owned() } else { format!("{text}/v2") }
    }

    /// Whether it is reached without TLS.
    pub(crate) fn uses_plain_http(&self) -> bool {
        self.0.scheme() == "http"
    }

    /// `host[:port]`, the key of its own settings.
    pub(crate) fn host(&self) -> String {
        host_and_port(&self.0)
    }
}

/// Returns `host[:port]`, the key of the settings for a URL.
pub(crate) fn host_and_port(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

impl ClientConfig {
    /// Makes every path absolute, for a process with another working directory, and reads each file once to find
    /// errors.
    ///
    /// # Errors
    /// For the first file or setting that cannot be used.
    pub fn resolve(mut self, working_dir: &Path) -> Result<Self, HostError> {
        for (name, settings) in &mut self.registries {
            let files = [&mut settings.ca_file, &mut settings.cert_file, &mut settings.key_file];
            files.into_iter().flatten().for_each(|path| *path = working_dir.join(&*path));
            let invalid = |HostError(why)| HostError(format!("registries[{name}]: {why}"));
            settings.ca_certificates().and_then(|_| settings.identity()).map_err(invalid)?;
            for pattern in settings.rewrite.keys() {
                compile_rewrite(pattern).map_err(invalid)?;
            }
            if name == ANY && settings.auth.is_some() {
                let why = "auth: any registry that a pod names would get this login: move it to the entry of its host";
                return Err(invalid(HostError(why.to_owned())));
            }
        }
        Ok(self)
    }

    /// Whether the registry is reached over HTTP without TLS.
    pub(crate) fn uses_plain_http(&self, reference: &Reference) -> bool {
        let settings = self.settings_for(reference.registry());
        let (is_plain, has_certificates) =
            settings.map_or((false, false), |settings| (settings.plain_http, settings.has_certificates()));
        // Under `*`, this setting says nothing about whether a registry on loopback has TLS.
        let is_unverified = self.registries.get(reference.registry()).is_some_and(|own| own.insecure_skip_verify);
        is_plain || (reference.is_loopback() && !has_certificates && !is_unverified)
    }

    /// Finds the settings of a registry. Docker's own registry has two names.
    pub(crate) fn settings_for(&self, registry: &str) -> Option<&HostSettings> {
        let names: &[&str] = match registry {
            "docker.io" | "index.docker.io" => &DOCKER_HUB,
            other => &[other],
        };
        names.iter().chain(&[ANY]).find_map(|name| self.registries.get(*name))
    }

    /// Finds the settings of a mirror, whose key may include the default port.
    pub(crate) fn settings_for_mirror(&self, mirror: &Mirror) -> Option<&HostSettings> {
        let host = mirror.host();
        let with_port = format!("{}:{}", mirror.0.host_str()?, mirror.0.port_or_known_default()?);
        let own = self.registries.get(&host).or_else(|| self.registries.get(&with_port));
        own.or_else(|| self.settings_for(canonical_host(&host)))
    }

    /// Returns the settings of a host to which a registry sends the client. It inherits the registry's CAs unless its
    /// own entry names some, but never the registry's client certificate.
    pub(crate) fn settings_for_target(&self, host: &str, registry: Option<&HostSettings>) -> HostSettings {
        let own = self.settings_for(host);
        let ca_file =
            [self.registries.get(host), registry, own].into_iter().find_map(|settings| settings?.ca_file.clone());
        let insecure_skip_verify = self.registries.get(host).or(registry).is_some_and(|it| it.insecure_skip_verify);
        HostSettings { ca_file, insecure_skip_verify, ..own.cloned().unwrap_or_default() }
    }
}

impl HostSettings {
    /// Whether the settings need an HTTP client of their own, because of certificates.
    pub(crate) fn needs_own_client(&self) -> bool {
        self.has_certificates() || self.insecure_skip_verify
    }

    fn has_certificates(&self) -> bool {
        self.ca_file.is_some() || self.cert_file.is_some()
    }

    /// Returns the name of a repository at the mirrors. Of several expressions that match, the longest applies.
    pub(crate) fn mirrored_name(&self, repository: &str) -> Result<String, HostError> {
        let mut rules: Vec<_> = self.rewrite.iter().collect();
        rules.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.len()));

        for (pattern, replacement) in rules {
            let expression = compile_rewrite(pattern)?;
            if expression.is_match(repository) {
                return Ok(expression.replace_all(repository, replacement.as_str()).into_owned());
            }
        }
        Ok(repository.to_owned())
    }

    /// Reads the certificates of `caFile`.
    pub(crate) fn ca_certificates(&self) -> Result<Vec<CertificateDer<'static>>, HostError> {
        let Some(path) = &self.ca_file else { return Ok(Vec::new()) };
        let pem = if path.is_dir() { read_authorities(path)? } else { read("caFile", path)? };
        parse_certificates("caFile", path, &pem)
    }

    fn identity(&self) -> Result<Option<Identity>, HostError> {
        match (&self.cert_file, &self.key_file) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => {
                let chain = parse_certificates("certFile", certificate, &read("certFile", certificate)?)?;
                let parsed = PrivateKeyDer::from_pem_slice(&read("keyFile", key)?);
                Ok(Some((chain, parsed.map_err(|error| unusable("keyFile", key, &error))?)))
            }
            _ => Err(HostError("certFile and keyFile must be set together".to_owned())),
        }
    }

    fn tls_config(&self) -> Result<rustls::ClientConfig, HostError> {
        let verifier = if self.insecure_skip_verify {
            ServerVerifier::insecure()
        } else {
            ServerVerifier::new(TrustRoots::new(system_certificates().into_iter().chain(self.ca_certificates()?)))
        };

        let identity = self.identity()?;
        let config = verifier.client_config().and_then(|builder| match identity {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key),
            None => Ok(builder.with_no_client_auth()),
        });
        let mut config = config.map_err(|error| HostError(format!("cannot set up TLS: {error}")))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    /// Builds an HTTP client with these settings and the proxies of the environment.
    pub(crate) fn http_client(&self, redirects: fn() -> Policy) -> Result<reqwest::Client, HostError> {
        self.http_client_with(|builder| builder.redirect(redirects()))
    }

    /// Like [`HostSettings::http_client`], with any further settings.
    pub(crate) fn http_client_with(
        &self,
        configure: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Result<reqwest::Client, HostError> {
        let proxies = ProxySettings::from_env();
        let proxy = Proxy::custom(move |url| proxies.proxy_for(&url.as_str().parse().ok()?).map(ToString::to_string));
        let builder = reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE)
            .tls_backend_preconfigured(self.tls_config()?)
            .proxy(proxy);
        configure(builder).build().map_err(|error| HostError(format!("cannot set up TLS: {}", error_chain(&error))))
    }
}

/// Returns the name that image references have for a host.
fn canonical_host(host: &str) -> &str {
    if DOCKER_HUB.contains(&host) { DOCKER_HUB[0] } else { host }
}

fn compile_rewrite(pattern: &str) -> Result<Regex, HostError> {
    Regex::new(pattern).map_err(|error| HostError(format!("rewrite: {pattern:?} is not a regular expression: {error}")))
}

/// Reads a PEM file without its byte order mark.
fn read(setting: &str, path: &Path) -> Result<Vec<u8>, HostError> {
    let bytes = std::fs::read(path)
        .map_err(|error| HostError(format!("{setting}: cannot read {}: {error}", path.display())))?;
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec())
}

/// Reads all files `*.crt` of a directory.
fn read_authorities(dir: &Path) -> Result<Vec<u8>, HostError> {
    let entries = std::fs::read_dir(dir).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| HostError(format!("caFile: cannot read {}: {error}", dir.display())))?;
    let files =
        entries.iter().map(std::fs::DirEntry::path).filter(|path| path.extension().is_some_and(|end| end == "crt"));
    Ok(files.map(|path| read("caFile", &path)).collect::<Result<Vec<_>, _>>()?.join(&b'\n'))
}

fn parse_certificates(setting: &str, path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, HostError> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| unusable(setting, path, &error))?;
    if certificates.is_empty() {
        return Err(HostError(format!("{setting}: {} holds no certificate in PEM", path.display())));
    }
    Ok(certificates)
}

fn unusable(setting: &str, path: &Path, error: &dyn std::error::Error) -> HostError {
    HostError(format!("{setting}: cannot use {}: {}", path.display(), error_chain(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(text: &str) -> Result<(String, String), HostError> {
        Mirror::try_from(text.to_owned()).map(|mirror| (mirror.host(), mirror.base_url(false)))
    }

    #[test]
    fn a_mirror_is_a_url() {
        let plain = ("m.example.com".to_owned(), "https://m.example.com/v2".to_owned());
        assert_eq!(mirror("https://m.example.com"), Ok(plain.clone()));
        assert_eq!(mirror("https://m.example.com/v2/"), Ok(plain));
        let path = ("10.0.0.1:5000".to_owned(), "http://10.0.0.1:5000/cache/v2".to_owned());
        assert_eq!(mirror("http://10.0.0.1:5000/cache"), Ok(path));
        assert_eq!(mirror("https://m/v2/project/").unwrap().1, "https://m/v2/project");
        assert_eq!(mirror("https://m/api/v2/team").unwrap().1, "https://m/api/v2/team/v2");
        for bad in ["m.example.com", "ftp://m.example.com", "https://", "https://m.example.com/?ns=x", "https://u@m"] {
            assert!(mirror(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn settings_are_found_by_host_and_errors_name_the_setting() {
        let text = r#"{"docker.io": {"mirrors": ["https://m.example.com"]}, "*": {"plainHTTP": true}}"#;
        let config: ClientConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.settings_for("index.docker.io").unwrap().mirrors.len(), 1);
        assert!(config.settings_for("other.example.com:5000").unwrap().plain_http);
        let refused = |text: &str| {
            let config: ClientConfig = serde_json::from_str(text).unwrap();
            config.resolve(Path::new("/nowhere")).unwrap_err().to_string()
        };
        let missing = refused(r#"{"r.example.com": {"caFile": "ca.pem"}}"#);
        assert!(missing.starts_with("registries[r.example.com]: caFile: cannot read /nowhere/ca.pem"), "{missing}");
        assert!(refused(r#"{"r.example.com": {"certFile": "c.pem"}}"#).contains("must be set together"));
        assert!(refused(r#"{"r.example.com": {"rewrite": {"(": "a"}}}"#).contains("is not a regular expression"));
        assert!(refused(r#"{"*": {"auth": {"username": "u", "password": "p"}}}"#).contains("would get this login"));
    }

    #[test]
    fn null_is_read_as_absent() {
        let text = r#"{"a": null, "b": {"mirrors": null, "caFile": null, "plainHTTP": null}}"#;
        let config: ClientConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.registries.into_values().collect::<Vec<_>>(), vec![HostSettings::default(); 2]);
    }
}
