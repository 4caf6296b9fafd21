//! Keys of an outside issuer, fetched over HTTPS and kept.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::header::{ACCEPT, HOST};
use http::{Request, StatusCode, Uri};
use parking_lot::{Mutex, MutexGuard};
use seam::{Elapsed, Moment, Seam};
use serde_json::Value;

use super::error::OidcError;
use super::issuers::IssuerConfig;
use super::jwt::{PublicKey, Token};
use crate::http_client::{self, HttpError};
use crate::remote_tls::{self, TlsConfigError, Trust};

/// Longest wait for a document.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest time between two fetches, so that tokens with invented keys do not reach the issuer.
const FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// Age at which keys are fetched again.
const KEYS_AGE_MAX: Duration = Duration::from_secs(3600);
/// Longest document, in bytes.
const DOCUMENT_MAX: usize = 1 << 20;
/// Maximum number of keys of one issuer.
const KEYS_MAX: usize = 64;

/// A failure to fetch the keys of an issuer. Each message includes its causes.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("cannot get {url}: {source}")]
    Document { url: String, source: DocumentError },
    #[error("the discovery document at {url} is for a different issuer: {issuer}")]
    WrongIssuer { url: String, issuer: String },
    #[error("the discovery document has no jwks_uri")]
    NoKeysUrl,
    #[error("{url} has no keys")]
    NoKeys { url: String },
}

/// A failure to get the discovery document or the key set.
#[derive(Debug, thiserror::Error)]
enum DocumentError {
    #[error("invalid URL: {0}")]
    InvalidUrl(#[from] http::uri::InvalidUri),
    #[error("the URL must begin with https://")]
    NotHttps,
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Timeout(#[from] Elapsed),
    #[error("the server responded with {0}")]
    Status(StatusCode),
    #[error("the response is not valid JSON: {0}")]
    InvalidJson(#[from] serde_json::Error),
}

/// The keys of an issuer.
pub(super) struct IssuerKeys {
    url: String,
    discovery_url: String,
    tls: Arc<rustls::ClientConfig>,
    cache: Mutex<Cache>,
    /// Held by the one request that asks the issuer for an unknown key. Requests with valid tokens do not wait for it.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Cache {
    keys: Vec<PublicKey>,
    /// Time of the last successful fetch.
    fetched_at: Option<Moment>,
    /// Time of the last attempt.
    tried_at: Option<Moment>,
    /// Whether the last attempt has failed.
    failed: bool,
}

impl Cache {
    /// The keys with this id; all keys if the id is empty.
    fn find(&self, id: &str) -> Vec<PublicKey> {
        self.keys.iter().filter(|key| id.is_empty() || key.id == id).cloned().collect()
    }

    /// Whether the issuer may be asked again. If so, the attempt counts from now.
    fn start_attempt(&mut self, now: Moment) -> bool {
        let is_due = self.tried_at.is_none_or(|tried| now.since(tried) >= FETCH_INTERVAL);
        if is_due {
            self.tried_at = Some(now);
        }
        is_due
    }

    fn is_stale(&self, now: Moment) -> bool {
        self.fetched_at.is_none_or(|fetched| now.since(fetched) >= KEYS_AGE_MAX)
    }
}

impl std::fmt::Debug for IssuerKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuerKeys").field("url", &self.url).finish_non_exhaustive()
    }
}

impl IssuerKeys {
    /// Keys that are not fetched yet.
    pub(super) fn of(config: &IssuerConfig) -> Result<Self, TlsConfigError> {
        let default_url = || format!("{}/.well-known/openid-configuration", config.url.trim_end_matches('/'));
        let authority = config.certificate_authority.as_deref().filter(|pem| !pem.is_empty());
        let trust = authority.map_or(Trust::System, |pem| Trust::Authorities(pem.as_bytes()));
        let tls = remote_tls::client_config(trust, None)?;
        Ok(Self {
            url: config.url.clone(),
            discovery_url: config.discovery_url.clone().unwrap_or_else(default_url),
            tls: Arc::new(tls),
            cache: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    /// The claims of a token. If no known key has signed it, the keys are fetched again: an issuer may replace a key and keep
    /// its id, or use no ids.
    ///
    /// # Errors
    /// If no key of the issuer has signed it, or the issuer cannot be reached.
    pub(super) async fn verify<'a>(
        self: &Arc<Self>,
        token: &'a Token<'_>,
        seam: &Seam,
    ) -> Result<&'a Value, OidcError> {
        let id = token.key_id();
        // Each key is tried once.
        let mut tried = Vec::new();
        let mut verify = || {
            let found = self.cache().find(id);
            let claims = found.iter().filter(|key| !tried.contains(*key)).find_map(|key| token.verified_claims(key));
            tried = found;
            claims
        };
        if let Some(claims) = verify() {
            self.refresh_if_stale(seam);
            return Ok(claims);
        }

        let _turn = self.turn.lock().await;
        // The request before may have fetched the key.
        if let Some(claims) = verify() {
            return Ok(claims);
        }
        let is_due = self.cache().start_attempt(seam.moment());
        if is_due {
            self.refresh(seam).await;
        }

        match verify() {
            Some(claims) => Ok(claims),
            None if !tried.is_empty() => Err(OidcError::Signature),
            None if self.cache().failed => Err(OidcError::KeysUnavailable { issuer: self.url.clone() }),
            None => Err(OidcError::UnknownKey { id: id.to_owned() }),
        }
    }

    /// Refreshes old keys in the background, because the issuer may be away for a while.
    fn refresh_if_stale(self: &Arc<Self>, seam: &Seam) {
        let mut cache = self.cache();
        let now = seam.moment();
        if cache.is_stale(now) && cache.start_attempt(now) {
            let (keys, background) = (Arc::clone(self), seam.clone());
            seam.spawn("keys of a token issuer", async move { keys.refresh(&background).await });
        }
    }

    /// Replaces the keys by those that the issuer has now. If that fails, the old ones stay.
    async fn refresh(&self, seam: &Seam) {
        let fetched = self.fetch(seam).await;
        let mut cache = self.cache();
        cache.failed = fetched.is_err();
        match fetched {
            Ok(keys) => (cache.keys, cache.fetched_at) = (keys, Some(seam.moment())),
            Err(error) => tracing::warn!(issuer = self.url, %error, "cannot fetch the keys of a token issuer"),
        }
    }

    async fn fetch(&self, seam: &Seam) -> Result<Vec<PublicKey>, FetchError> {
        let document = self.document(&self.discovery_url, seam).await?;
        let keys_url = self.keys_url(&document)?;

        let set = self.document(keys_url, seam).await?;
        let keys = set["keys"].as_array().ok_or_else(|| FetchError::NoKeys { url: keys_url.to_owned() })?;
        Ok(keys.iter().take(KEYS_MAX).filter_map(PublicKey::from_jwk).collect())
    }

    /// The URL of the key set, if the discovery document describes this issuer.
    fn keys_url<'a>(&self, document: &'a Value) -> Result<&'a str, FetchError> {
        let issuer = &document["issuer"];
        if issuer != self.url.as_str() {
            return Err(FetchError::WrongIssuer { url: self.discovery_url.clone(), issuer: issuer.to_string() });
        }
        document["jwks_uri"].as_str().ok_or(FetchError::NoKeysUrl)
    }

    /// Fetches a JSON document. Redirects are not followed.
    async fn document(&self, url: &str, seam: &Seam) -> Result<Value, FetchError> {
        let fetched = seam.timeout(FETCH_TIMEOUT, self.get(url, seam)).await;
        let fetched = fetched.unwrap_or_else(|elapsed| Err(elapsed.into()));
        fetched.map_err(|source| FetchError::Document { url: url.to_owned(), source })
    }

    async fn get(&self, url: &str, seam: &Seam) -> Result<Value, DocumentError> {
        let uri: Uri = url.parse()?;
        let authority = uri.authority().filter(|_| uri.scheme_str() == Some("https")).ok_or(DocumentError::NotHttps)?;
        let path = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
        let request = Request::get(path).header(HOST, authority.as_str()).header(ACCEPT, "application/json");
        let request = request.body(Body::empty()).map_err(HttpError::from)?;

        let stream = http_client::connect(&uri, Some(&self.tls)).await?;
        let response = http_client::send(seam, "token issuer", stream, request).await?;
        if response.status() != StatusCode::OK {
            return Err(DocumentError::Status(response.status()));
        }

        let body = http_client::read_body(response.into_body(), DOCUMENT_MAX).await?;
        Ok(serde_json::from_slice(&body)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http_client::tests::refusing_address;

    fn issuer(url: &str) -> IssuerKeys {
        IssuerKeys {
            url: url.to_owned(),
            discovery_url: format!("{url}/discovery"),
            tls: Arc::new(remote_tls::client_config(Trust::Anyone, None).unwrap()),
            cache: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    #[tokio::test]
    async fn a_bad_url_is_told_from_an_unreachable_issuer() {
        let (_socket, address) = refusing_address();
        let fetch = async |url: String| issuer(&url).fetch(&Seam::real()).await.unwrap_err();

        let invalid = fetch(format!("https://{address}/a b")).await;
        assert!(matches!(invalid, FetchError::Document { source: DocumentError::InvalidUrl(_), .. }), "{invalid}");
        let plain = fetch(format!("http://{address}")).await;
        assert!(matches!(plain, FetchError::Document { source: DocumentError::NotHttps, .. }), "{plain}");

        let refused = fetch(format!("https://{address}")).await;
        assert!(matches!(refused, FetchError::Document { source: DocumentError::Http(HttpError::Dial { .. }), .. }));
        let message =
            format!("cannot get https://{address}/discovery: dial tcp {address}: connect: connection refused");
        assert_eq!(refused.to_string(), message);
    }

    #[test]
    fn a_discovery_document_must_name_the_issuer_and_its_keys() {
        let keys = issuer("https://a.example");
        let keys_url = |document: Value| keys.keys_url(&document).map(str::to_owned);
        assert_eq!(keys_url(json!({"issuer": "https://a.example", "jwks_uri": "keys"})).unwrap(), "keys");
        assert!(matches!(keys_url(json!({"issuer": "https://a.example"})), Err(FetchError::NoKeysUrl)));
        assert!(matches!(keys_url(json!({"issuer": "https://b.example"})), Err(FetchError::WrongIssuer { .. })));
    }
}
