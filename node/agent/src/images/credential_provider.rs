//! Credential provider plugins, as in a kubelet (KEP-2133): a request on standard input, the response on standard
//! output.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use node_client::time::later;
use parking_lot::Mutex;
use runtime_contract::{Credentials, Reference, matches};
use seam::{Seam, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::token_attributes::{PodIdentity, TokenAttributes};

/// API version and kind of the configuration file.
const CONFIG: (&str, &str) = ("kubelet.config.k8s.io/v1", "CredentialProviderConfig");
/// API version of requests and responses.
const API_VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";
/// Timeout of a plugin, as in the kubelet.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Largest response that is read, in bytes; the same for standard error.
const RESPONSE_MAX: u64 = 1 << 20;
/// Most cached responses.
const CACHE_MAX: usize = 1024;

/// The reason why a plugin gave no credentials.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error("cannot run {}: {cause}", program.display())]
    Run {
        program: PathBuf,
        #[source]
        cause: std::io::Error,
    },
    #[error("it did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("{status}: {stderr}")]
    Failed { status: std::process::ExitStatus, stderr: String },
    #[error("its response: {0}")]
    Malformed(#[source] serde_json::Error),
    #[error("it responded with {api_version} {kind}")]
    UnknownKind { api_version: String, kind: String },
    #[error("its cacheDuration {0:?} is not a duration")]
    CacheDuration(String),
}

/// A credential provider plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CredentialProvider {
    program: PathBuf,
    /// Patterns of the images for which it is asked.
    images: Vec<String>,
    /// Cache time of responses that do not set one.
    cached: Duration,
    arguments: Vec<String>,
    environment: Vec<Variable>,
    pub(crate) token_attributes: Option<TokenAttributes>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Variable {
    name: String,
    value: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Config {
    api_version: String,
    kind: String,
    providers: Vec<ProviderEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ProviderEntry {
    name: String,
    api_version: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    token_attributes: Option<TokenAttributes>,
}

/// Parses a `CredentialProviderConfig`; `programs` is the directory of the plugins.
pub(super) fn parse(text: &str, programs: &Path) -> Result<Vec<CredentialProvider>, String> {
    let config: Config = api_wire::yaml::read_config(text.as_bytes()).map_err(|error| error.to_string())?;
    if (config.api_version.as_str(), config.kind.as_str()) != CONFIG {
        return Err(format!("it is {} {}: expected {} {}", config.api_version, config.kind, CONFIG.0, CONFIG.1));
    }
    let providers = config.providers.into_iter().map(|listed| {
        let name = &listed.name;
        let version = &listed.api_version;
        if version != API_VERSION {
            return Err(format!("{name} uses apiVersion {version}: expected {API_VERSION}"));
        }
        if name.is_empty() || name.contains(['/', ' ']) || name == "." || name == ".." {
            return Err(format!("{name:?} is not a valid program name"));
        }
        if listed.match_images.is_empty() {
            return Err(format!("{name} has no matchImages, so it would never be used"));
        }
        let token_attributes = listed.token_attributes;
        if let Some(problem) = token_attributes.as_ref().and_then(TokenAttributes::problem) {
            return Err(format!("{name}: tokenAttributes: {problem}"));
        }
        let program = programs.join(name);
        if !program.is_file() {
            return Err(format!("executable {} not found", program.display()));
        }
        let cache_time = parse_duration(&listed.default_cache_duration).ok_or_else(|| {
            format!("{name}: defaultCacheDuration {:?} is not a duration", listed.default_cache_duration)
        })?;
        let images = listed.match_images;
        let arguments = listed.args.unwrap_or_default();
        let environment = listed.env.unwrap_or_default();
        Ok(CredentialProvider { program, images, cached: cache_time, arguments, environment, token_attributes })
    });
    providers.collect()
}

fn parse_duration(text: &str) -> Option<Duration> {
    api::duration::parse(text).ok().and_then(|span| Duration::try_from(span).ok())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    api_version: &'a str,
    kind: &'a str,
    image: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_token: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_annotations: Option<&'a BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    cache_key_type: CacheKeyType,
    cache_duration: Option<String>,
    #[serde(default)]
    auth: Option<BTreeMap<String, Option<Auth>>>,
}

/// Images for which a response counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum CacheKeyType {
    Image,
    Registry,
    Global,
}

#[derive(Default, Deserialize)]
struct Auth {
    username: Option<String>,
    password: Option<String>,
}

impl From<Auth> for Credentials {
    fn from(auth: Auth) -> Self {
        Self { username: auth.username.unwrap_or_default(), password: auth.password.unwrap_or_default() }
    }
}

/// Credentials with the image patterns that they are for.
pub(crate) type ImageCredentials = Vec<(String, Credentials)>;

/// The plugin, the images and the identity that a response is for.
type CacheKey = (PathBuf, String, Option<String>);

/// Cached responses with their expiry.
#[derive(Default)]
pub(crate) struct ProviderCache(Mutex<BTreeMap<CacheKey, (Timestamp, ImageCredentials)>>);

impl std::fmt::Debug for ProviderCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Answers")
    }
}

impl ProviderCache {
    /// A plugin's credentials for an image. A failure is logged and counts as none: other plugins may have some, or the
    /// image is public.
    pub(crate) async fn credentials_for(
        &self,
        seam: &Seam,
        provider: &CredentialProvider,
        image: &Reference,
        identity: Option<&PodIdentity>,
    ) -> ImageCredentials {
        if !provider.is_for(image) {
            return ImageCredentials::new();
        }
        let name = format!("{}/{}", image.registry(), image.repository());
        let owner = identity.map(PodIdentity::cache_key);
        let keys = [name.as_str(), image.registry(), ""]
            .map(|scope| (provider.program.clone(), scope.to_owned(), owner.clone()));
        let now = seam.now();
        {
            let responses = self.0.lock();
            let mut cached_responses =
                keys.iter().filter_map(|key| responses.get(key)).filter(|(until, _)| *until > now);
            if let Some((_, credentials)) = cached_responses.next() {
                return credentials.clone();
            }
        }
        let response_text = seam.timeout(TIMEOUT, run_provider(provider, &name, identity)).await;
        let response_text = response_text.unwrap_or(Err(ProviderError::Timeout));
        let (response, cached) =
            match response_text.and_then(|response_text| parse_response(&response_text, provider.cached)) {
                Ok(response_text) => response_text,
                Err(error) => {
                    tracing::warn!(%error, provider = provider.name(), image = name, "credential provider failed");
                    return ImageCredentials::new();
                }
            };
        let [of_image, of_registry, of_all] = keys;
        let key = match response.cache_key_type {
            CacheKeyType::Image => of_image,
            CacheKeyType::Registry => of_registry,
            CacheKeyType::Global => of_all,
        };
        let auth = response.auth.unwrap_or_default().into_iter();
        let credentials: ImageCredentials =
            auth.map(|(pattern, auth)| (pattern, auth.unwrap_or_default().into())).collect();
        if identity.is_some_and(|identity| credentials.iter().any(|(_, login)| identity.would_leak(&login.password))) {
            let error = "it returned the ServiceAccount token as the password, which requires cacheType: Token";
            tracing::warn!(error, provider = provider.name(), image = name, "credential provider failed");
            return ImageCredentials::new();
        }

        if cached > Duration::ZERO {
            let mut responses = self.0.lock();
            responses.retain(|_, (until, _)| *until > now);
            if responses.len() < CACHE_MAX {
                responses.insert(key, (later(now, cached), credentials.clone()));
            }
        }
        credentials
    }
}

impl CredentialProvider {
    /// Whether the plugin is asked for an image.
    pub(crate) fn is_for(&self, image: &Reference) -> bool {
        self.images.iter().any(|pattern| matches(pattern, image))
    }

    pub(crate) fn name(&self) -> &str {
        self.program.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }
}

/// Parses a response, with its cache time.
fn parse_response(bytes: &[u8], cached: Duration) -> Result<(Response, Duration), ProviderError> {
    let response: Response = serde_json::from_slice(bytes).map_err(ProviderError::Malformed)?;
    if response.api_version != API_VERSION || response.kind != "CredentialProviderResponse" {
        return Err(ProviderError::UnknownKind { api_version: response.api_version, kind: response.kind });
    }
    let cached = match &response.cache_duration {
        None => cached,
        Some(text) => parse_duration(text).ok_or_else(|| ProviderError::CacheDuration(text.clone()))?,
    };
    Ok((response, cached))
}

/// Runs the plugin.
async fn run_provider(
    provider: &CredentialProvider,
    image: &str,
    identity: Option<&PodIdentity>,
) -> Result<Vec<u8>, ProviderError> {
    let cannot_run = |cause| ProviderError::Run { program: provider.program.clone(), cause };
    let request = Request {
        api_version: API_VERSION,
        kind: "CredentialProviderRequest",
        image,
        service_account_token: identity.map(|identity| identity.token.as_str()),
        service_account_annotations: identity.map(|identity| &identity.annotations),
    };
    let request = serde_json::to_vec(&request).map_err(|error| cannot_run(error.into()))?;
    let mut program = tokio::process::Command::new(&provider.program)
        .args(&provider.arguments)
        .envs(provider.environment.iter().map(|variable| (&variable.name, &variable.value)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot_run)?;
    let input = program.stdin.take();
    let output = program.stdout.take();
    let errors = program.stderr.take();
    let write_request = async {
        if let Some(mut input) = input {
            // A plugin that does not read the request may still answer.
            input.write_all(&request).await.unwrap_or_default();
        }
    };
    let ((), output_text, errors, status) =
        tokio::join!(write_request, read_limited(output), read_limited(errors), program.wait());
    let status = status.map_err(cannot_run)?;
    if status.success() {
        Ok(output_text)
    } else {
        Err(ProviderError::Failed { status, stderr: String::from_utf8_lossy(&errors).trim().to_owned() })
    }
}

/// Reads a plugin's output, up to the limit.
async fn read_limited(pipe: Option<impl tokio::io::AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && let Err(error) = pipe.take(RESPONSE_MAX).read_to_end(&mut bytes).await
    {
        tracing::debug!(%error, "cannot read all output of a credential provider");
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::token_attributes::CacheType;

    fn config(more: &str) -> String {
        format!(
            "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n- name: knows\n  \
             apiVersion: {API_VERSION}\n  matchImages: ['*.example.com']\n  defaultCacheDuration: 10m\n{more}"
        )
    }

    #[test]
    fn an_invalid_configuration_is_refused_with_its_error() {
        let dir = tempfile::tempdir().unwrap();
        let refused = |text: &str| parse(text, dir.path()).unwrap_err();
        assert!(refused(&config("")).contains("executable "));
        assert!(refused(&config("  tokenAttributes: {}\n")).contains("tokenAttributes"));
        assert!(refused(&config("").replace("config.k8s.io/v1\n", "config.k8s.io/v0\n")).contains("expected kubelet"));
    }

    #[tokio::test]
    async fn a_provider_is_asked_once_while_its_response_is_cached() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("knows");
        let log = dir.path().join("log");
        let response = format!(
            r#"{{"apiVersion":"{API_VERSION}","kind":"CredentialProviderResponse","cacheKeyType":"Registry","cacheDuration":"1h","auth":{{"*.example.com":{{"username":"u","password":"p"}}}}}}"#
        );
        let script = format!("#!/bin/sh\ncat >> {}\necho '{response}'\n", log.display());
        // Written by another process: a test that forks meanwhile would hold the file open for writing, and it could
        // not be run.
        let write = ["-c", "printf %s \"$1\" > \"$0\" && chmod 755 \"$0\"", program.to_str().unwrap(), &script];
        assert!(std::process::Command::new("sh").args(write).status().unwrap().success());
        let provider = parse(&config(""), dir.path()).unwrap().remove(0);
        let seam = Seam::real();
        let cache = ProviderCache::default();
        for image in ["a.example.com/x:1", "a.example.com/y", "b.example.com/x", "example.org/x"] {
            let credentials = cache.credentials_for(&seam, &provider, &image.parse().unwrap(), None).await;
            assert_eq!(credentials.len(), usize::from(!image.starts_with("example.org")), "{image}");
        }
        let requests = std::fs::read_to_string(&log).unwrap();
        assert_eq!(requests.matches("CredentialProviderRequest").count(), 2, "{requests}");
        assert!(requests.contains(r#""image":"a.example.com/x""#), "{requests}");

        // The plugin's password is `p`, so the last two requests get their token back.
        let image = "a.example.com/x".parse().unwrap();
        for (uid, token, cache_type, expected) in [
            ("1", "a", CacheType::ServiceAccount, (1, 1)),
            ("1", "b", CacheType::ServiceAccount, (1, 1)),
            ("2", "c", CacheType::ServiceAccount, (2, 1)),
            ("3", "d", CacheType::Token, (3, 1)),
            ("3", "p", CacheType::Token, (4, 1)),
            ("4", "p", CacheType::ServiceAccount, (5, 0)),
        ] {
            let identity =
                PodIdentity { account_uid: uid.into(), token: token.into(), annotations: BTreeMap::new(), cache_type };
            let credentials = cache.credentials_for(&seam, &provider, &image, Some(&identity)).await;
            let calls = std::fs::read_to_string(&log).unwrap().matches("serviceAccountToken").count();
            assert_eq!((calls, credentials.len()), expected, "{uid} {token}");
        }
    }
}
