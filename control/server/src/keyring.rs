//! The keys of a running server and everything that is derived from them. A rotation replaces all of it at once.

mod access;
mod peers;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};
use seam::Seam;
use seam::connections::Connections;
use tokio::sync::{Mutex, watch};

use crate::config::{self, StartError};
use crate::pki::{CertificateKeyPair, KeySet, Pki, PkiError, Rotation, Stage};
use crate::tls::{self, RenewingCertificate};
use crate::tokens::{TokenAlgorithm, TokenKeys};
pub(crate) use access::is_marked;
pub(crate) use peers::{Peer, PeerStream};

/// The keys of a running server.
#[derive(Debug)]
pub(crate) struct Keyring {
    settings: CertificateSettings,
    active: watch::Sender<Arc<ActiveKeys>>,
    /// Connections of clients, and connections from and to other members.
    connections: Connections<Peer>,
    /// Held while a rotation advances.
    pub(crate) advancing: Mutex<()>,
}

/// Clock, key directory, subject alternative names and algorithms, with which [`ActiveKeys`] issue certificates and tokens.
#[derive(Debug)]
struct CertificateSettings {
    seam: Seam,
    dir: PathBuf,
    /// DNS names and addresses in the serving certificate.
    names: Vec<String>,
    addresses: Vec<IpAddr>,
    token_algorithms: Vec<TokenAlgorithm>,
}

/// TLS settings and token keys in one stage of a rotation. Each has a session cache of its own, so no TLS session is resumed
/// in a later stage.
#[derive(Debug)]
pub(crate) struct ActiveKeys {
    pub(crate) keys: KeySet,
    /// Accepts clients of the API.
    pub(crate) api: Arc<ServerConfig>,
    /// Accepts other members.
    pub(crate) members: Arc<ServerConfig>,
    /// Connects to the stores of other members.
    pub(crate) member_client: Arc<ClientConfig>,
    /// Connects to node endpoints.
    pub(crate) node_client: Arc<ClientConfig>,
    front_proxy: Arc<RenewingCertificate>,
    pub(crate) tokens: TokenKeys,
}

impl Keyring {
    /// Reads the keys, and creates missing ones.
    pub(crate) fn open(config: &config::ServerConfig, seam: &Seam) -> Result<Self, StartError> {
        let settings = CertificateSettings {
            seam: seam.clone(),
            dir: config.pki_dir.clone(),
            names: config::certificate_names(config),
            addresses: config::certificate_addresses(config),
            token_algorithms: config.authentication.service_account_algorithms.clone(),
        };
        let active = watch::Sender::new(settings.derive(KeySet::open(&settings.dir, seam.now())?)?);
        Ok(Self { settings, active, connections: Connections::default(), advancing: Mutex::default() })
    }

    pub(crate) fn active(&self) -> Arc<ActiveKeys> {
        Arc::clone(&self.active.borrow())
    }

    /// Notifies of each stage that this member enters.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<ActiveKeys>> {
        self.active.subscribe()
    }

    pub(crate) fn is_rotating(&self) -> bool {
        self.active.borrow().keys.rotation().is_some()
    }

    /// Enters a stage. It is on disk before it takes effect.
    pub(crate) async fn enter(&self, rotation: Rotation) -> Result<(), StartError> {
        let CertificateSettings { seam, dir, .. } = &self.settings;
        let stage = rotation.stage;
        let active = if stage == Stage::Done {
            rotation.save(dir)?;
            self.settings.derive(KeySet::open(dir, seam.now())?)?
        } else {
            // Keys that cannot be used are not saved.
            let active = self.settings.derive(self.active().keys.with_rotation(rotation.clone(), seam.now())?)?;
            rotation.save(dir)?;
            active
        };
        self.active.send_replace(active);
        tracing::warn!(?stage, "the rotation of the CAs and the ServiceAccount key has entered a new stage");

        if stage == Stage::Retire {
            self.close_old_connections().await;
        }
        Ok(())
    }
}

/// The certificate for aggregated APIs.
impl ResolvesClientCert for Keyring {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.active().front_proxy.resolve(issuers, schemes)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl CertificateSettings {
    fn derive(&self, keys: KeySet) -> Result<Arc<ActiveKeys>, StartError> {
        let Self { seam, dir, .. } = self;
        // Pods, nodes and aggregated APIs are given time to learn the new CAs before they are shown a certificate from them.
        let for_others = keys.new_from(Stage::Retire);
        let certificate = |pki: &Arc<Pki>, issue: fn(&Pki, seam::Timestamp) -> Result<CertificateKeyPair, PkiError>| {
            let pki = Arc::clone(pki);
            RenewingCertificate::new(seam, dir, move |now| issue(&pki, now))
        };

        let member = certificate(keys.new_from(Stage::Issue), Pki::member)?;
        let members = keys.trusted(|pki| &pki.members);
        let mut member_client = tls::client_config(Arc::clone(&member), &members, dir)?;
        member_client.alpn_protocols = vec![crate::member_transport::PROTOCOL.to_vec()];
        let node_caller = certificate(for_others, Pki::node_caller)?;

        Ok(Arc::new(ActiveKeys {
            api: Arc::new(tls::api_config(self.serving(for_others)?, &client_authorities(&keys), dir)?),
            members: Arc::new(tls::member_config(member, &members, dir)?),
            member_client: Arc::new(member_client),
            node_client: Arc::new(tls::client_config(node_caller, &keys.trusted(|pki| &pki.nodes), dir)?),
            front_proxy: certificate(for_others, Pki::front_proxy_client)?,
            tokens: TokenKeys::of(&keys, &self.token_algorithms)?,
            keys,
        }))
    }

    /// The serving certificate. Its chain includes the CA, so that a joining machine can recognize it.
    fn serving(&self, pki: &Arc<Pki>) -> Result<Arc<RenewingCertificate>, PkiError> {
        let (pki, names, addresses) = (Arc::clone(pki), self.names.clone(), self.addresses.clone());
        RenewingCertificate::new(&self.seam, &self.dir, move |now| {
            let CertificateKeyPair { certificate, key } = pki.serving(&names, &addresses, now)?;
            Ok(CertificateKeyPair { certificate: certificate + pki.server.certificate(), key })
        })
    }
}

/// The CAs whose certificates identify clients, or proxies that name their clients.
fn client_authorities(keys: &KeySet) -> String {
    [keys.trusted(|pki| &pki.clients), keys.trusted(|pki| &pki.front_proxy)].concat()
}
