//! Static pods from a URL.

use std::time::Duration;

use bytes::Bytes;
use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::core::v1::Pod;
use seam::Seam;
use std_ext::error_chain;

use super::manifest::{self, ManifestSource};

/// Largest response that is read, in bytes.
const RESPONSE_MAX: usize = 10 << 20;
/// Timeout of a request, as in the kubelet.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The URL and its last response.
pub(super) struct ManifestUrl {
    address: String,
    node: String,
    /// The last response and its pods: equal responses are parsed once.
    last: Option<(Bytes, Vec<Pod>)>,
    /// The last error.
    last_error: Option<String>,
    /// Messages about errors since [`ManifestUrl::take_refusals`].
    refusals: Vec<String>,
}

impl ManifestUrl {
    pub(super) fn new(address: String, node: &str) -> Self {
        Self { address, node: node.to_owned(), last: None, last_error: None, refusals: Vec::new() }
    }

    /// Messages about errors, each once until another one follows.
    pub(super) fn take_refusals(&mut self) -> Vec<String> {
        std::mem::take(&mut self.refusals)
    }

    /// The pods that the URL names now; `None` if it returns no valid manifest. The earlier pods then stay.
    pub(super) async fn fetch_pods(&mut self, seam: &Seam) -> Option<Vec<Pod>> {
        match self.try_fetch_pods(seam).await {
            Ok(pods) => {
                self.last_error = None;
                Some(pods)
            }
            Err(error) => {
                tracing::warn!(address = self.address, error, "cannot read static pods from the URL");
                if self.last_error.as_ref() != Some(&error) {
                    self.refusals.push(format!("{}: {error}", self.address));
                    self.last_error = Some(error);
                }
                None
            }
        }
    }

    async fn try_fetch_pods(&mut self, seam: &Seam) -> Result<Vec<Pod>, String> {
        let response = seam.timeout(REQUEST_TIMEOUT, fetch(&self.address)).await;
        let response = response.map_err(|elapsed| elapsed.to_string())??;
        if let Some((last, pods)) = &self.last
            && *last == response
        {
            return Ok(pods.clone());
        }
        let location = format!("url:{}", self.address);
        let pods = manifest::parse_pods(&response, ManifestSource::Http, &location, &self.node, seam.now());
        let pods = pods.map_err(|error| error.to_string())?;
        self.last = Some((response, pods.clone()));
        Ok(pods)
    }
}

async fn fetch(address: &str) -> Result<Bytes, String> {
    let uri: http::Uri = address.parse().map_err(|error| format!("invalid URL: {error}"))?;
    let tls = ServerVerifier::new(TrustRoots::new(system_certificates())).client_config();
    let tls = tls.map_err(|error| format!("cannot set up TLS: {error}"))?;
    let connector: HttpsConnector<HttpConnector> =
        HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth()).https_or_http().enable_http1().build();
    let client: Client<_, Empty<Bytes>> = Client::builder(TokioExecutor::new()).build(connector);
    let response = client.get(uri).await.map_err(|error| error_chain(&error))?;
    if !response.status().is_success() {
        return Err(format!("it answers {}", response.status()));
    }
    let body =
        Limited::new(response.into_body(), RESPONSE_MAX).collect().await.map_err(|error| error_chain(&*error))?;
    Ok(body.to_bytes())
}
