//! Decides which host gets which credentials.
//!
//! A password, a token and a client certificate belong to one origin: a scheme, a host and a port. They go there, and to
//! the token server that this origin names. Any other origin that a response leads to is accessed anonymously, with a
//! token of its own if it asks for one.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use reqwest::{RequestBuilder, Response, Url};

use crate::authenticator::Authenticator;
use crate::client::Client;
use crate::hosts::{HostError, HostSettings, host_and_port};
use crate::redirect;
use crate::request_error::RequestError;

/// Maximum number of other origins whose tokens are kept.
const OTHER_ORIGINS_MAX: usize = 32;

/// The connections and tokens for one repository of a registry or mirror.
#[derive(Debug)]
pub(crate) struct Session {
    client: Client,
    settings: Option<HostSettings>,
    /// An address at the registry. If it is invalid, no origin gets the credentials.
    url: Option<Url>,
    registry: Peer,
    others: Mutex<BTreeMap<String, Arc<Peer>>>,
}

/// One origin, with the credentials for it.
#[derive(Debug)]
struct Peer {
    http: reqwest::Client,
    authenticator: Authenticator,
}

impl Session {
    /// Creates a session in which `settings` and `authenticator` apply to the origin of `url`.
    pub(crate) fn new(
        client: &Client,
        url: &str,
        settings: Option<&HostSettings>,
        authenticator: Authenticator,
    ) -> Result<Self, HostError> {
        Ok(Self {
            client: client.clone(),
            settings: settings.cloned(),
            url: Url::parse(url).ok(),
            registry: Peer { http: client.http(settings)?, authenticator },
            others: Mutex::default(),
        })
    }

    /// Makes a request, following redirects and answering challenges. `send` completes and sends each attempt.
    pub(crate) async fn request<F: Future<Output = Result<Response, RequestError>>>(
        &self,
        method: Method,
        url: Url,
        send: impl Fn(RequestBuilder) -> F,
    ) -> Result<Response, RequestError> {
        let (method, send) = (&method, &send);
        let send_to = move |url: Url| async move {
            if self.url.as_ref().is_some_and(|own| own.origin() == url.origin()) {
                return self.send_authenticated(&self.registry, method, &url, send).await;
            }
            let peer = self.other_peer(&url)?;
            let response = self.send_authenticated(&peer, method, &url, send).await;
            response.map_err(|error| explain_denial(&url, error))
        };
        Box::pin(redirect::follow(method, url, send_to)).await
    }

    /// Sends a request to one origin, and once more if that asks for authentication.
    async fn send_authenticated<F: Future<Output = Result<Response, RequestError>>>(
        &self,
        peer: &Peer,
        method: &Method,
        url: &Url,
        send: &impl Fn(RequestBuilder) -> F,
    ) -> Result<Response, RequestError> {
        let other_client = |url: &Url| self.other_peer(url).map(|other| other.http.clone());
        let mut is_repeated = false;
        loop {
            let authorization = peer.authenticator.authorization_header().await;
            let headers = authorization.iter().map(|value| (AUTHORIZATION, value.clone())).collect();
            let response = send(peer.http.request(method.clone(), url.clone()).headers(headers)).await?;
            if response.status() != StatusCode::UNAUTHORIZED || is_repeated {
                return Ok(response);
            }

            peer.authenticator.authenticate(&peer.http, &other_client, response, authorization.as_ref()).await?;
            is_repeated = true;
        }
    }

    fn other_peer(&self, url: &Url) -> Result<Arc<Peer>, RequestError> {
        let origin = url.origin().ascii_serialization();
        let mut others = self.others.lock();
        if let Some(peer) = others.get(&origin) {
            return Ok(Arc::clone(peer));
        }

        let settings = self.client.config.settings_for_target(&host_and_port(url), self.settings.as_ref());
        let http = self.client.http(Some(&settings)).map_err(|error| RequestError::Permanent(error.to_string()))?;
        let peer = Arc::new(Peer { http, authenticator: self.registry.authenticator.anonymous() });
        if others.len() < OTHER_ORIGINS_MAX {
            others.insert(origin, Arc::clone(&peer));
        }
        Ok(peer)
    }
}

/// Names the other origin in a denial, so that nobody looks for a mistake in the registry's password.
fn explain_denial(url: &Url, error: RequestError) -> RequestError {
    let RequestError::Denied(why) = &error else { return error };
    let origin = url.origin().ascii_serialization();
    RequestError::Denied(format!("it redirects to {origin}, which does not get the registry's credentials: {why}"))
}
