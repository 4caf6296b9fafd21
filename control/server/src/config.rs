//! The configuration of a server, and the errors of its start.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use api::ip_range::IpRange;
use api::plugins::AdmissionPlugins;
use api::status::Status;
use api::wasm_imports::ImportInspector;
use serde_json::Value;

use crate::audit::AuditConfig;
use crate::bootstrap;
use crate::components::Component;
use crate::limits::Limits;
use crate::node_port_range::NodePortRange;
use crate::pki::PkiError;
use crate::tokens::{AuthenticationConfig, KeyError};

/// Configuration of a server.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Addresses to listen on; port 0 takes a free one.
    pub listen: Vec<SocketAddr>,
    /// Directory of keys and certificates; created if missing.
    pub pki_dir: PathBuf,
    /// Addresses at which others reach the server; if empty, those it listens on.
    pub advertise: Vec<IpAddr>,
    /// Additional DNS names and IP addresses in the server's certificate.
    pub tls_sans: Vec<String>,
    /// Ranges of Service addresses as network and prefix length, the primary family first.
    pub service_cidrs: Vec<(IpAddr, u8)>,
    /// Ranges of pod addresses of a new cluster, of which each node gets a part; empty if pods use the addresses of
    /// their nodes.
    pub pod_cidrs: Vec<(IpAddr, u8)>,
    /// The address of a node whose endpoint is forwarded to this machine's loopback interface, as that of a rootless one is.
    pub forwarded_node: Option<IpAddr>,
    /// Whether new addresses in `spec.externalIPs` of Services are refused.
    pub deny_service_external_ips: bool,
    /// The range of new node ports.
    pub node_port_range: NodePortRange,
    /// Network settings for new members; the server passes them on unread.
    pub network: Value,
    /// Further settings for full backups; the server passes them on unread.
    pub backup_settings: Value,
    /// Name of the cluster in kubeconfigs.
    pub cluster_name: String,
    /// Version of Bireme, such as `0.1.0`.
    pub version: String,
    /// Outside issuers of tokens, and requests without credentials.
    pub authentication: AuthenticationConfig,
    /// Runs the plugins that review writes. If absent, none is asked.
    pub plugins: Option<Arc<dyn AdmissionPlugins>>,
    /// Looks up the imports of Wasm images, so that pods that no node can run are refused. If absent, nodes refuse
    /// them.
    pub imports: Option<Arc<dyn ImportInspector>>,
    /// Other components of the control plane.
    pub components: Vec<Component>,
    /// Limits of the load.
    pub limits: Limits,
    /// Recording of requests, if there is a policy.
    pub audit: Option<AuditConfig>,
}

/// Errors at the start of a server.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Keys or certificates cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The key of service accounts cannot be used.
    #[error(transparent)]
    Tokens(#[from] KeyError),
    /// The configuration of authentication is not valid.
    #[error("authentication: {0}")]
    Authentication(crate::AuthenticationConfigError),
    /// The audit log or webhook cannot be used.
    #[error("{0}")]
    Audit(std::io::Error),
    /// Another process uses the port.
    #[error(
        "cannot listen on {address}: port {port} is in use; stop the process that has it \
         (`ss -ltnp 'sport = :{port}'` names it) or choose another port",
        port = address.port()
    )]
    PortInUse {
        /// The address.
        address: SocketAddr,
    },
    /// The system refuses to bind the address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The bootstrap objects cannot be created.
    #[error("cannot create the bootstrap objects")]
    Bootstrap(#[source] Status),
}

/// Addresses in the server's certificate, besides loopback.
pub(crate) fn certificate_addresses(config: &ServerConfig) -> Vec<IpAddr> {
    let listening = config.listen.iter().map(SocketAddr::ip).filter(|address| !address.is_unspecified());
    let service = bootstrap::service_address(&ranges(&config.service_cidrs));
    let additional = config.tls_sans.iter().filter_map(|name| name.parse::<IpAddr>().ok());
    listening.chain(service).chain(config.advertise.iter().copied()).chain(additional).collect()
}

/// DNS names in the server's certificate, besides those that every cluster has.
pub(crate) fn certificate_names(config: &ServerConfig) -> Vec<String> {
    config.tls_sans.iter().filter(|name| name.parse::<IpAddr>().is_err()).cloned().collect()
}

/// Addresses at which others reach the server: the advertised ones, or else those it listens on.
pub(crate) fn reachable_addresses(advertise: &[IpAddr], listening: &[SocketAddr]) -> Vec<SocketAddr> {
    if advertise.is_empty() {
        return listening.iter().copied().filter(|address| !address.ip().is_unspecified()).collect();
    }
    let port = listening.first().map_or(443, SocketAddr::port);
    advertise.iter().map(|address| SocketAddr::new(*address, port)).collect()
}

/// Converts configured ranges.
pub(crate) fn ranges(configured: &[(IpAddr, u8)]) -> Vec<IpRange> {
    configured.iter().map(|(address, length)| IpRange { address: *address, prefix_length: *length }).collect()
}
