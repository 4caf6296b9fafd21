//! The web page of a cluster: the one that a server has at a port of its own, and the command `dashboard`.
//!
//! Browsers cannot present the credentials of a kubeconfig, so the page calls the API through the process that serves it.

mod page;

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;
use cli::arguments::Dashboard;
use cli::{Client, CommandError};
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

pub(crate) use page::Page;

use super::addresses::LISTEN;
use super::private_files::write_private;

/// Address of the page of a cluster whose API has its usual port.
const USUAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6480);
/// Address of the page of other clusters.
const ANY_PORT: SocketAddr = SocketAddr::new(USUAL.ip(), 0);
/// File in the data directory with the link that signs an administrator in.
const LINK_FILE: &str = "dashboard-link";

/// The page of a server, as the configuration file describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DashboardSettings {
    enabled: bool,
    listen: Option<SocketAddr>,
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
        let listener = TcpListener::bind(address).await;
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

/// Opens the page of the server that wrote the kubeconfig. For other kubeconfigs it serves one until it is interrupted.
pub(crate) async fn run(client: &Client, options: &Dashboard) -> Result<(), CommandError> {
    // A link is valid only while its server runs, and a page without a server is of no use.
    client.json(cli::client::empty_request(Method::GET, "/version", "application/json")?).await?;
    let shown = match server_link(client).filter(|_| options.listen.is_none()) {
        Some(link) => show(&link, options),
        None => serve(client, options).await,
    };
    shown.map_err(|error| CommandError::Usage(format!("{error:#}")))
}

/// The link to the page of a server on this machine, if the client has the kubeconfig in its data directory.
fn server_link(client: &Client) -> Option<String> {
    let kubeconfig = client.kubeconfig().filter(|path| path.ends_with("kubeconfig"))?;
    std::fs::read_to_string(kubeconfig.with_file_name(LINK_FILE)).ok()
}

async fn serve(client: &Client, options: &Dashboard) -> anyhow::Result<()> {
    let address = options.listen.unwrap_or(ANY_PORT);
    anyhow::ensure!(
        address.ip().is_loopback(),
        "--listen {address}: others could read your key; listen on 127.0.0.1, and reach it with `ssh -L`",
    );
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let page = Page::new(client.clone(), listener.local_addr()?)?;
    show(&page.link(), options)?;
    page.serve(listener).await;
    Ok(())
}

/// Prints the link, and opens it in the browser of this desktop, if there is one.
fn show(link: &str, options: &Dashboard) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "{link}").context("cannot print the link")?;
    if !options.no_open && ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some()) {
        // Without a browser, the printed link remains.
        drop(Command::new("xdg-open").arg(link).stdout(Stdio::null()).stderr(Stdio::null()).spawn());
    }
    Ok(())
}
