//! `dashboard`: opens the dashboard of the local server, or serves one for any other cluster.

use std::process::{Command, Stdio};

use anyhow::Context;
use cli::arguments::Dashboard;
use cli::{Client, CommandError};
use dashboard::{ANY_PORT, LINK_FILE, Page};
use http::Method;
use tokio::net::TcpListener;

/// Opens the page of the server that wrote the kubeconfig. For other kubeconfigs it serves one until it is interrupted.
pub(crate) async fn run(client: &Client, options: &Dashboard) -> Result<(), CommandError> {
    // A link is valid only while its server runs, and a page without a server is of no use.
    client.json(api_client::empty_request(Method::GET, "/version", "application/json")?).await?;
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
        "--listen {address}: the dashboard uses plain HTTP, which would expose your token; listen on 127.0.0.1 and forward the port with `ssh -L`",
    );
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let page = Page::new(client.clone(), listener.local_addr()?, std::env::temp_dir())?;
    show(&page.link(), options)?;
    page.serve(listener).await;
    Ok(())
}

/// Prints the link, and opens it in the browser of this desktop, if there is one.
fn show(link: &str, options: &Dashboard) -> anyhow::Result<()> {
    cli::output::line(link).context("cannot print the link")?;
    if !options.no_open && ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some()) {
        // Without a browser, the printed link remains.
        drop(Command::new("xdg-open").arg(link).stdout(Stdio::null()).stderr(Stdio::null()).spawn());
    }
    Ok(())
}
