//! The dashboard of a cluster, which a server serves on a separate port.
//!
//! Browsers cannot present the credentials of a kubeconfig, so the page calls the API through the process that serves it.

mod assets;
mod diagnostics;
mod endpoints;
mod page;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

pub(crate) use page::Page;

use super::addresses::LISTEN;
use super::private_files::write_private;

/// Address of the page of a cluster whose API has its usual port.
const USUAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6480);
/// Address of the page of other clusters.
pub(crate) const ANY_PORT: SocketAddr = SocketAddr::new(USUAL.ip(), 0);
/// File in the data directory with the link that signs an administrator in.
pub(crate) const LINK_FILE: &str = "dashboard-link";

/// The page of a server, as the configuration file describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DashboardSettings {
    enabled: bool,
    pub(crate) listen: Option<SocketAddr>,
}

impl Default for DashboardSettings {
    fn default() -> Self {
        Self { enabled: true, listen: None }
    }
}

impl DashboardSettings {
    /// Listens for the browsers of a cluster whose API is at `api`; `None` if the page is turned off.
    pub(crate) async fn listen(&self, api: SocketAddr) -> anyhow::Result<Option<TcpListener>> {
        if !self.enabled {
            return Ok(None);
        }
        // Nobody has asked for the usual port, so another program that has it must not keep the cluster from starting.
        if self.listen.is_none()
            && api.port() == LISTEN.port()
            && let Ok(listener) = TcpListener::bind(USUAL).await
        {
            return Ok(Some(listener));
        }
        let address = self.listen.unwrap_or(ANY_PORT);
        let listener = seam::socket::listen_tcp(address);
        listener.map(Some).with_context(|| format!("cannot listen on {address}: change dashboard.listen"))
    }
}

/// Keeps the link to the page of a server for `bireme dashboard`, or removes that of an earlier run.
pub(crate) fn save_link(data: &Path, link: Option<&str>) -> anyhow::Result<()> {
    let path = data.join(LINK_FILE);
    match link {
        Some(link) => write_private(&path, link),
        None if path.exists() => {
            std::fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
        }
        None => Ok(()),
    }
}
