//! Settings of the built-in registry of a node, which serves images of the node's own store.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use api::quantity::Quantity;
use registry_client::RepositoryStore;
use registry_client::serve::{Access, Registry, RegistryConfig, Rights};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};

use super::identity::NodeCredentials;

/// Default address: the port of other registries, on loopback only.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5000);
/// Time within which an interrupted upload can be continued.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Section `registry` of the configuration file. Without it there is no registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RegistrySettings {
    #[serde(default = "listen")]
    pub(crate) listen: SocketAddr,
    /// Further names (`host[:port]`) under which clients push. Pods whose images have these names run what was pushed.
    #[serde(default)]
    names: Vec<String>,
    /// File of users, in the format of `htpasswd -B`.
    htpasswd: Option<PathBuf>,
    /// Users who may push; all if absent.
    push: Option<Vec<String>>,
    /// Whether images can be pulled without a user.
    #[serde(default)]
    anonymous_pull: bool,
    /// Most bytes that it stores.
    quota: Option<String>,
    /// Certificate for HTTPS. By default it is the node's own, and there is no HTTPS on loopback.
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

fn listen() -> SocketAddr {
    LISTEN
}

impl RegistrySettings {
    /// Validates the settings before anything starts, and makes paths absolute for a process with another working
    /// directory.
    pub(crate) fn resolve(mut self) -> anyhow::Result<Self> {
        for path in [&mut self.htpasswd, &mut self.certificate, &mut self.key].into_iter().flatten() {
            *path = std::path::absolute(&*path)?;
        }
        anyhow::ensure!(
            self.listen.ip().is_loopback() || self.htpasswd.is_some(),
            "listen: {} is reachable from other machines, so anyone could replace images: set htpasswd to require a login, or listen on \
             loopback",
            self.listen,
        );
        anyhow::ensure!(
            self.htpasswd.is_some() || (self.push.is_none() && !self.anonymous_pull),
            "push and anonymousPull require authentication: set htpasswd to the path of an htpasswd file",
        );
        anyhow::ensure!(self.certificate.is_some() == self.key.is_some(), "certificate and key must be set together");
        if let (Some(certificate), Some(key)) = (&self.certificate, &self.key) {
            tls_config(&read(certificate).context("certificate")?, &read(key).context("key")?)?;
        }
        self.access()?;
        self.bytes()?;
        Ok(self)
    }

    /// Returns the name under which programs on this machine can push without a login or a CA, if they can.
    pub(crate) fn open_host(&self) -> Option<String> {
        let port = self.listen.port();
        let host = if self.listen.ip() == LISTEN.ip() { format!("localhost:{port}") } else { self.listen.to_string() };
        (self.htpasswd.is_none() && self.certificate.is_none() && port != 0).then_some(host)
    }

    fn access(&self) -> anyhow::Result<Access> {
        // Everybody who can reach loopback is on this machine. Other registries without users work like this too.
        let Some(path) = &self.htpasswd else { return Ok(Access::everybody(Rights::Push)) };
        let anonymous = if self.anonymous_pull { Rights::Pull } else { Rights::Nothing };
        Access::from_htpasswd(&read(path)?, self.push.as_deref(), anonymous)
            .with_context(|| format!("htpasswd: {}", path.display()))
    }

    fn bytes(&self) -> anyhow::Result<Option<u64>> {
        let Some(text) = &self.quota else { return Ok(None) };
        let quantity: Quantity = text.parse().with_context(|| format!("quota: {text:?} is not a quantity"))?;
        let bytes = u64::try_from(quantity.bytes()).ok().filter(|bytes| *bytes > 0);
        Ok(Some(bytes.context("quota: must be greater than zero")?))
    }

    fn tls(&self, node: &NodeCredentials) -> anyhow::Result<Option<Arc<ServerConfig>>> {
        let (certificate, key) = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => (read(certificate)?, read(key)?),
            _ if self.listen.ip().is_loopback() => return Ok(None),
            _ => (node.serving_certificate.clone(), node.serving_key.clone()),
        };
        tls_config(&certificate, &key).map(Some)
    }

    /// Starts the registry of a node.
    pub(crate) async fn start(&self, node: &NodeCredentials, store: Arc<RepositoryStore>) -> anyhow::Result<Registry> {
        let config = RegistryConfig {
            listen: self.listen,
            access: self.access()?,
            tls: self.tls(node)?,
            quota: self.bytes()?,
            upload_timeout: UPLOAD_TIMEOUT,
            hosts: self.names.clone(),
        };
        // A full disk must not keep the node from starting.
        if let Err(error) = sdk::wit_packages::publish(&store) {
            tracing::warn!(error = format!("{error:#}"), "cannot add the WIT packages to the registry");
        }

        let registry = Registry::start(config, store).await;
        let registry = registry.with_context(|| format!("registry: cannot listen on {}", self.listen))?;
        tracing::info!(address = %registry.address(), "serving the registry");
        Ok(registry)
    }
}

fn tls_config(certificate: &str, key: &str) -> anyhow::Result<Arc<ServerConfig>> {
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<Vec<_>, _>>();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).context("key: no private key in PEM")?;
    let mut tls = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(chain.context("certificate: no certificate in PEM")?, key)
        .context("certificate and key")?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(tls))
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(text: &str) -> Result<RegistrySettings, String> {
        let settings: RegistrySettings = serde_yaml_ng::from_str(text).map_err(|error| error.to_string())?;
        settings.resolve().map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn other_machines_need_a_user_and_password() {
        assert_eq!(settle("{}").unwrap().listen, LISTEN);
        assert!(settle("listen: 0.0.0.0:5000").unwrap_err().contains("set htpasswd"));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "ci:$2y$04$x\n").unwrap();
        let users = format!("htpasswd: {}", file.path().display());
        assert!(settle(&format!("{users}\nlisten: 0.0.0.0:5000")).is_ok());
        assert!(
            settle(&format!("{users}\npush: [cd]")).unwrap_err().contains("\"cd\" may push, but is not in the file")
        );
        for (text, message) in
            [("push: [ci]", "htpasswd"), ("quota: much", "quota"), ("key: /x", "must be set together")]
        {
            assert!(settle(text).unwrap_err().contains(message), "{text}");
        }
    }
}
