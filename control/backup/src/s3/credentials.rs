//! Credentials for S3, from the places in which the AWS tools look for them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use async_trait::async_trait;
use http_util::s3::{self, CredentialProvider, Credentials, RequestError};
use reqwest::{RequestBuilder, Url};
use seam::Seam;
use serde::Deserialize;
use tokio::sync::Mutex;

use super::settings::client_builder;

const DEFAULT_PROFILE: &str = "default";
/// The instance metadata service of EC2, and the credentials service of ECS.
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
const CONTAINER_ENDPOINT: &str = "http://169.254.170.2";
/// Addresses of the agents of ECS and EKS. Besides loopback, only they get a token without TLS.
const CONTAINER_AGENTS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];
/// Timeout of a request to such a service, and maximum size of its response in bytes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_MAX: usize = 64 << 10;
/// Time before their expiry at which credentials are renewed. AWS offers new ones at least that early.
const RENEWAL_MARGIN_SECONDS: i64 = 5 * 60;
/// Minimum time between two attempts to renew credentials that are still valid.
const RENEWAL_INTERVAL_SECONDS: i64 = 30;

/// A function that reads an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads a variable of this process. A blank one counts as unset.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

/// The origin of the credentials.
pub(super) enum CredentialSource {
    Static(Credentials),
    Role(Box<Role>),
}

impl CredentialSource {
    /// Reads the default profile of a credentials file.
    pub(super) fn from_file(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        parse_profile(&text, DEFAULT_PROFILE).map(Self::Static).with_context(|| lacks_profile(path, DEFAULT_PROFILE))
    }

    /// Chooses the first source that is configured, without sending a request.
    pub(super) fn from_environment(variable: Environment<'_>) -> anyhow::Result<Self> {
        match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
            (Some(key), Some(secret)) => {
                return Ok(Self::Static(s3::credentials(key, secret, variable("AWS_SESSION_TOKEN"))));
            }
            (None, None) => {}
            _ => anyhow::bail!("incomplete credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        }
        if let Some(credentials) = read_shared_file(variable)? {
            return Ok(Self::Static(credentials));
        }

        let service = RoleService::from_environment(variable)?.context(
            "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, write ~/.aws/credentials, set \
             credentialsFile in a schedule, or set AWS_EC2_METADATA_DISABLED=false to use the role of an EC2 instance",
        )?;
        let http = client_builder(None)?.no_proxy().timeout(REQUEST_TIMEOUT).build().context("cannot set up TLS")?;
        Ok(Self::Role(Box::new(Role { service, http, cached: Mutex::default() })))
    }
}

#[async_trait]
impl CredentialProvider for CredentialSource {
    async fn current(&self) -> Result<Credentials, RequestError> {
        match self {
            Self::Static(credentials) => Ok(credentials.clone()),
            Self::Role(role) => {
                let credentials = role.credentials_at(Seam::real().now().as_second()).await;
                credentials.map_err(|error| RequestError::Transient(error.into()))
            }
        }
    }
}

fn lacks_profile(path: &Path, profile: &str) -> String {
    format!("{} has no aws_access_key_id and aws_secret_access_key in [{profile}]", path.display())
}

/// Reads `~/.aws/credentials`. A profile that the user has named must exist, so that no other identity takes its place.
fn read_shared_file(variable: Environment<'_>) -> anyhow::Result<Option<Credentials>> {
    let in_home = || Some(Path::new(&variable("HOME")?).join(".aws/credentials"));
    let path = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(in_home);
    let text = match path.as_ref().map(|path| (path, fs::read_to_string(path))) {
        Some((_, Ok(text))) => text,
        Some((path, Err(error))) if error.kind() != io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot read {}", path.display()));
        }
        _ => String::new(),
    };

    let Some(profile) = variable("AWS_PROFILE") else { return Ok(parse_profile(&text, DEFAULT_PROFILE)) };
    let path = path.unwrap_or_else(|| "~/.aws/credentials".into());
    parse_profile(&text, &profile).map(Some).with_context(|| format!("AWS_PROFILE: {}", lacks_profile(&path, &profile)))
}

/// Reads a profile of an AWS credentials file. Lines before the first heading belong to the default profile.
fn parse_profile(text: &str, profile: &str) -> Option<Credentials> {
    let mut values = BTreeMap::new();
    let mut is_selected = profile == DEFAULT_PROFILE;
    for line in text.trim_start_matches('\u{feff}').lines().map(without_comment) {
        if let Some(heading) = line.strip_prefix('[') {
            is_selected = heading.split_once(']').is_some_and(|(name, _)| name.trim() == profile);
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_selected) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim());
        }
    }

    let value = |name: &str| values.get(name).filter(|value| !value.is_empty()).map(|value| (*value).to_owned());
    Some(s3::credentials(value("aws_access_key_id")?, value("aws_secret_access_key")?, value("aws_session_token")))
}

/// Removes a comment, which begins a line or follows white space. A secret may begin with or contain the same characters.
fn without_comment(line: &str) -> &str {
    let is_comment = |start: &usize| {
        let before = &line[..*start];
        before.is_empty() || (before.ends_with(char::is_whitespace) && !before.trim_end().ends_with('='))
    };
    let end = line.match_indices(['#', ';']).map(|(start, _)| start).find(is_comment);
    line[..end.unwrap_or(line.len())].trim()
}

/// A service that issues the temporary credentials of an IAM role.
enum RoleService {
    Container { url: Url, token: Option<String>, token_file: Option<PathBuf> },
    Instance { endpoint: String },
}

impl RoleService {
    fn from_environment(variable: Environment<'_>) -> anyhow::Result<Option<Self>> {
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let url = relative.map(|path| format!("{CONTAINER_ENDPOINT}{path}"));
        if let Some(url) = url.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
            let url = Url::parse(&url).ok().filter(is_confidential).context(
                "the URI of the container's credentials must use HTTPS, a loopback address, or the agent of ECS or EKS",
            )?;
            let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from);
            return Ok(Some(Self::Container { url, token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"), token_file }));
        }

        // Outside of EC2, anybody on the link can answer at the service's address, so it is used only on request.
        let endpoint = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        let endpoint = match variable("AWS_EC2_METADATA_DISABLED").map(|value| value.to_lowercase()).as_deref() {
            Some("false") => endpoint.or_else(|| Some(INSTANCE_ENDPOINT.to_owned())),
            Some(_) => None,
            None => endpoint,
        };
        Ok(endpoint.map(|endpoint| Self::Instance { endpoint: endpoint.trim_end_matches('/').to_owned() }))
    }

    async fn request(&self, http: &reqwest::Client) -> anyhow::Result<RoleResponse> {
        let text = match self {
            Self::Container { url, token, token_file } => {
                // The file is read each time, because its token is rotated.
                let read = |path| fs::read_to_string(path).context("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
                let token = token_file.as_ref().map(read).transpose()?.or_else(|| token.clone());
                let authorize = |request: RequestBuilder, token: &String| request.header("authorization", token.trim());
                fetch(token.iter().fold(http.get(url.clone()), authorize)).await?
            }
            Self::Instance { endpoint } => {
                let session = http.put(format!("{endpoint}/latest/api/token")).header("content-length", "0");
                let token = fetch(session.header("x-aws-ec2-metadata-token-ttl-seconds", "60")).await?;
                let get = |role: &str| {
                    let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/{role}");
                    fetch(http.get(url).header("x-aws-ec2-metadata-token", token.trim()))
                };
                let roles = get("").await?;
                get(roles.lines().next().context("the instance has no role")?).await?
            }
        };
        // The parser's message could quote a secret.
        serde_json::from_str(&text).ok().context("the response has no credentials")
    }
}

/// Whether a request to the URL is encrypted, or stays on this machine.
fn is_confidential(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let is_local = |address: IpAddr| address.is_loopback() || CONTAINER_AGENTS.contains(&address);
    url.scheme() == "https" || host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(is_local)
}

async fn fetch(request: RequestBuilder) -> anyhow::Result<String> {
    let mut response = request.send().await?.error_for_status()?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        anyhow::ensure!(body.len() <= RESPONSE_MAX, "the response is larger than {RESPONSE_MAX} bytes");
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// The document that both services return.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleResponse {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

/// An IAM role, with its latest credentials.
pub(super) struct Role {
    service: RoleService,
    http: reqwest::Client,
    cached: Mutex<Option<TemporaryCredentials>>,
}

/// Credentials, with times in seconds since 1970.
struct TemporaryCredentials {
    credentials: Credentials,
    renew_at: i64,
    expires_at: i64,
}

impl Role {
    /// Returns the cached credentials, or renews them. If that fails, the old ones are used until they expire.
    pub(super) async fn credentials_at(&self, now: i64) -> anyhow::Result<Credentials> {
        let mut cached = self.cached.lock().await;
        let mut valid = cached.take().filter(|cached| now < cached.expires_at);
        if let Some(valid) = valid.take_if(|valid| now < valid.renew_at) {
            return Ok(cached.insert(valid).credentials.clone());
        }

        let (credentials, expires_at) = match (self.service.request(&self.http).await, valid) {
            (Ok(new), _) => {
                let expiry = new.expiration.as_deref().and_then(api::time::parse);
                let credentials = s3::credentials(new.access_key_id, new.secret_access_key, new.token);
                (credentials, expiry.map_or(i64::MAX, api::meta::Timestamp::as_second))
            }
            (Err(_), Some(old)) => (old.credentials, old.expires_at),
            (Err(error), None) => return Err(error.context("cannot get the credentials of the IAM role")),
        };
        let renew_at = (expires_at - RENEWAL_MARGIN_SECONDS).max(now + RENEWAL_INTERVAL_SECONDS);
        Ok(cached.insert(TemporaryCredentials { credentials, renew_at, expires_at }).credentials.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Router;
    use axum::routing::{get, put};
    use http::{HeaderMap, StatusCode};

    use super::super::tests::serve;
    use super::*;

    fn choose(variables: &[(&str, &str)]) -> anyhow::Result<CredentialSource> {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        CredentialSource::from_environment(&variable)
    }

    /// Returns the chosen access key, or the error. It sends no request.
    fn describe(variables: &[(&str, &str)]) -> String {
        match choose(variables) {
            Ok(CredentialSource::Static(credentials)) => credentials.key().to_owned(),
            Ok(CredentialSource::Role(_)) => "role".to_owned(),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn a_profile_may_have_crlf_and_comments() {
        let text = "\u{feff}[ other ] ; old\r\naws_access_key_id = a # first\r\naws_secret_access_key = #b;c\r\n\
                    aws_session_token = t\r\n[default]\r\n  # aws_access_key_id = b\r\naws_access_key_id = c\r\n\
                    AWS_SECRET_ACCESS_KEY=d=\r\n;aws_session_token = u\r\n";
        assert_eq!(parse_profile(text, "default"), Some(Credentials::new("c", "d=")));
        assert_eq!(parse_profile(text, "other"), Some(Credentials::new_with_token("a", "#b;c", "t")));
        assert_eq!(parse_profile(text, "third"), None);
    }

    #[test]
    fn variables_come_before_the_shared_file_and_an_instance_role_is_opt_in() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(".aws/credentials");
        let profile = |name: &str| format!("[{name}]\naws_access_key_id = {name}\naws_secret_access_key = s\n");
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(&file, profile("default") + &profile("prod")).unwrap();
        let (home, key) = (("HOME", directory.path().to_str().unwrap()), ("AWS_ACCESS_KEY_ID", "variable"));
        let instance = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1");

        let cases: [(&[(&str, &str)], &str); 10] = [
            (&[home, key, ("AWS_SECRET_ACCESS_KEY", "s")], "variable"),
            (&[home, key], "incomplete credentials"),
            (&[home, instance], "default"),
            (&[("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()), ("AWS_PROFILE", "prod")], "prod"),
            (&[home, instance, ("AWS_PROFILE", "typo")], "AWS_PROFILE: "),
            (&[], "no credentials"),
            (&[instance], "role"),
            (&[instance, ("AWS_EC2_METADATA_DISABLED", "false")], "role"),
            (&[instance, ("AWS_EC2_METADATA_DISABLED", "TRUE")], "no credentials"),
            (&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "not a URI")], "the URI of the container's credentials"),
        ];
        for (variables, expected) in cases {
            assert!(describe(variables).starts_with(expected), "{variables:?}: {}", describe(variables));
        }
    }

    #[tokio::test]
    async fn the_credentials_of_a_role_are_renewed_before_they_expire() {
        // The nth credentials expire n hours after 1970 began. The service fails after the second ones.
        let issue = |header: &'static str| {
            let count = Arc::new(AtomicUsize::new(1));
            get(move |headers: HeaderMap| async move {
                let nth = count.fetch_add(1, Ordering::Relaxed);
                let expiry = format!("1970-01-01T0{nth}:00:00Z");
                let body = serde_json::json!({
                    "AccessKeyId": nth.to_string(), "SecretAccessKey": "s", "Token": "t", "Expiration": expiry,
                });
                let is_granted = nth <= 2 && headers.get(header).is_some_and(|token| token == "token");
                if is_granted { Ok(body.to_string()) } else { Err(StatusCode::FORBIDDEN) }
            })
        };
        let service = Router::new()
            .route("/container", issue("authorization"))
            .route("/latest/api/token", put(async || "token"))
            .route("/latest/meta-data/iam/security-credentials/", get(async || "backups\n"))
            .route("/latest/meta-data/iam/security-credentials/backups", issue("x-aws-ec2-metadata-token"));
        let endpoint = serve(service).await;
        let token = tempfile::NamedTempFile::new().unwrap();
        fs::write(&token, "token\n").unwrap();

        let container = choose(&[
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{endpoint}/container")),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
        ]);
        for source in [container, choose(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)])] {
            let Ok(CredentialSource::Role(role)) = source else { panic!("no role was chosen") };
            for (minute, key) in [(0, "1"), (54, "1"), (56, "2"), (118, "2")] {
                assert_eq!(role.credentials_at(minute * 60).await.unwrap(), Credentials::new_with_token(key, "s", "t"));
            }
            assert!(format!("{:#}", role.credentials_at(121 * 60).await.unwrap_err()).contains("403"));
        }
    }
}
