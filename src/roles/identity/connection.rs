//! Checks that a joined node reaches an API server that it trusts, and explains why if it does not.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use api_client::empty_request;
use cli::progress::Progress;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;

use super::{FILE, Identity, agent_dir};
use crate::roles::join::{fetch_certificates, fingerprint, fingerprints};

/// Timeout of one request to one server.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between two rounds of checks. It doubles from the first value to the second.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// The reason why a node cannot use a server.
#[derive(Debug)]
pub(super) enum ConnectionError {
    /// The server's certificate is from another CA, which waiting does not fix.
    Untrusted(anyhow::Error),
    /// The server is unreachable, refuses the request, or does not have the Node yet.
    Unavailable(anyhow::Error),
}

impl Identity {
    /// Waits until an API server knows this node, and prints the reason whenever it changes. Fails if all servers belong
    /// to another cluster.
    pub(crate) async fn wait_until_connected(&self, data: &Path, progress: &Progress) -> anyhow::Result<()> {
        let (mut delay, delay_max) = RETRY_DELAYS;
        let mut printed = String::new();
        loop {
            let Err(errors) = self.check_servers(data).await else { return Ok(()) };
            let is_final = errors.iter().all(|error| matches!(error, ConnectionError::Untrusted(_)));
            let describe = |error: &ConnectionError| match error {
                ConnectionError::Untrusted(error) | ConnectionError::Unavailable(error) => format!("{error:#}"),
            };
            let mut reasons: Vec<String> = errors.iter().map(describe).collect();
            reasons.sort();
            let reasons = reasons.join("; ");

            anyhow::ensure!(
                !is_final,
                "this node does not trust its API server: {reasons}. If the cluster was restored without its keys, or \
                 replaced, create a token with `bireme token` and start the node with --join and --token",
            );
            if reasons != printed {
                progress.print_line(&format!(
                    "not ready: {reasons}; retrying. If the API server has a new address, pass it with --join"
                ));
                printed = reasons;
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(delay_max);
        }
    }

    /// Succeeds as soon as one known server does; otherwise returns the errors of all.
    pub(super) async fn check_servers(&self, data: &Path) -> Result<(), Vec<ConnectionError>> {
        let mut servers = agent::known_members(&agent_dir(data));
        servers.retain(|member| *member != self.server);
        servers.push(self.server.clone());

        let mut checks: FuturesUnordered<_> = servers.iter().map(|server| self.check_server(server, data)).collect();
        let mut errors = Vec::new();
        while let Some(result) = checks.next().await {
            let Err(error) = result else { return Ok(()) };
            errors.push(error);
        }
        Err(errors)
    }

    async fn check_server(&self, server: &str, data: &Path) -> Result<(), ConnectionError> {
        let Err(error) = self.get(server, &format!("/api/v1/nodes/{}", self.node)).await else { return Ok(()) };
        let error = error.context(format!("cannot read node {} from {server}", self.node));

        let trusted = fingerprints(&self.about.servers);
        let is_trusted = |certificate: &[u8]| trusted.contains(&fingerprint(certificate));
        match fetch_certificates(server).await {
            Ok(chain) if !chain.iter().any(|certificate| is_trusted(certificate)) => {
                let file = data.join(FILE);
                let cause = format!("the certificate of {server} is not signed by the CA in {}", file.display());
                Err(ConnectionError::Untrusted(anyhow!("{cause} ({error:#})")))
            }
            _ => Err(ConnectionError::Unavailable(error)),
        }
    }

    /// Returns the first of these addresses at which a server accepts this node.
    pub(super) async fn find_server<'a>(&self, addresses: &'a [String]) -> Option<&'a String> {
        let check = async |address: &'a String| self.get(address, server::cluster_info::PATH).await.map(|()| address);
        let mut checks: FuturesUnordered<_> = addresses.iter().map(check).collect();
        while let Some(result) = checks.next().await {
            if let Ok(address) = result {
                return Some(address);
            }
        }
        None
    }

    /// Sends a request as the agent would: with the node's certificate, and without a proxy.
    async fn get(&self, server: &str, path: &str) -> anyhow::Result<()> {
        let client = self.connect(server).await?.without_proxy()?;
        let response = client.json(empty_request(Method::GET, path, "application/json")?);
        let response = tokio::time::timeout(CHECK_TIMEOUT, response).await;
        response.ok().with_context(|| format!("no response within {CHECK_TIMEOUT:?}"))??;
        Ok(())
    }
}
