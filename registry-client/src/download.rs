//! Downloads from URLs that untrusted users name, and that therefore must not reach every address.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::Method;
use http_util::proxy::ProxySettings;
use reqwest::redirect::Policy;
use reqwest::{Response, Url};

use crate::hosts::{HostError, HostSettings};
use crate::redirect::{REDIRECTS_MAX, is_repeated_elsewhere, location};
use crate::{BlobStore, Digest};

/// Decides whether a download may connect to an address.
pub type AddressFilter<'a> = &'a (dyn Fn(IpAddr) -> bool + Sync);

/// Reason why a download failed.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The URL, or the target of a redirect, cannot be requested.
    #[error("the URL or a redirect does not name an HTTP or HTTPS server")]
    Url,
    /// The server's name cannot be resolved.
    #[error("cannot resolve the name of the server")]
    Resolve(#[source] io::Error),
    /// The filter refuses the server's address.
    #[error("the address {0} is not allowed")]
    Address(IpAddr),
    /// The server redirects too often.
    #[error("the server redirects the request more than {REDIRECTS_MAX} times")]
    Redirects,
    /// TLS cannot be set up.
    #[error(transparent)]
    Client(#[from] HostError),
    /// The network or the server failed.
    #[error(transparent)]
    Request(reqwest::Error),
    /// The content is too large.
    #[error("the download has more than {0} bytes")]
    TooLarge(u64),
    /// The content has another digest.
    #[error("the download does not have the digest {0} that the manifest names")]
    Digest(Digest),
    /// The blob cannot be written.
    #[error("cannot store the download")]
    Disk(#[from] io::Error),
}

impl From<reqwest::Error> for DownloadError {
    fn from(error: reqwest::Error) -> Self {
        // A URL can be very long, and the caller knows it.
        Self::Request(error.without_url())
    }
}

/// Downloads a blob of at most `limit` bytes, even if the store has it, and returns its size.
///
/// # Errors
/// [`DownloadError`].
pub async fn download(
    url: &str,
    digest: &Digest,
    limit: u64,
    is_allowed: AddressFilter<'_>,
    blobs: &BlobStore,
) -> Result<u64, DownloadError> {
    let mut response = get(url.parse().map_err(|_| DownloadError::Url)?, is_allowed).await?;
    let mut writer = blobs.writer()?;
    while let Some(chunk) = response.chunk().await? {
        writer.write(&chunk)?;
        if writer.length() > limit {
            return Err(DownloadError::TooLarge(limit));
        }
    }

    let (size, expected) = (writer.length(), digest.clone());
    let actual = tokio::task::spawn_blocking(move || writer.finish(&expected)).await.map_err(io::Error::other)??;
    if actual == *digest { Ok(size) } else { Err(DownloadError::Digest(digest.clone())) }
}

/// Requests a URL, and follows redirects.
async fn get(mut url: Url, is_allowed: AddressFilter<'_>) -> Result<Response, DownloadError> {
    let proxies = ProxySettings::from_env();
    for _ in 0..=REDIRECTS_MAX {
        let host = url.host_str().filter(|_| ["http", "https"].contains(&url.scheme())).ok_or(DownloadError::Url)?;
        let has_proxy = proxies.proxy_for(&url.as_str().parse().map_err(|_| DownloadError::Url)?).is_some();
        let addresses = allowed_addresses(resolve(host).await, has_proxy, is_allowed)?;

        // The client connects to the checked addresses. A second lookup could return others.
        let client = HostSettings::default()
            .http_client_with(|builder| builder.redirect(Policy::none()).resolve_to_addrs(host, &addresses))?;
        let response = client.get(url).send().await?;
        if !is_repeated_elsewhere(&Method::GET, response.status()) {
            return Ok(response.error_for_status()?);
        }
        url = location(&response).map_err(|_| DownloadError::Url)?;
    }
    Err(DownloadError::Redirects)
}

async fn resolve(host: &str) -> io::Result<Vec<SocketAddr>> {
    // The client replaces the port 0 by that of the URL.
    Ok(tokio::net::lookup_host((host.trim_matches(['[', ']']), 0)).await?.collect())
}

fn allowed_addresses(
    resolved: io::Result<Vec<SocketAddr>>,
    has_proxy: bool,
    is_allowed: AddressFilter<'_>,
) -> Result<Vec<SocketAddr>, DownloadError> {
    let resolved = match resolved {
        // In many networks only the proxy can resolve public names.
        Err(_) if has_proxy => Vec::new(),
        resolved => resolved.map_err(DownloadError::Resolve)?,
    };
    let (allowed, refused): (Vec<_>, Vec<_>) = resolved.into_iter().partition(|address| is_allowed(address.ip()));
    match refused.first() {
        // A proxy could choose any of the addresses.
        Some(address) if allowed.is_empty() || has_proxy => Err(DownloadError::Address(address.ip())),
        _ => Ok(allowed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_gets_only_names_without_a_refused_address() {
        let [public, local]: [SocketAddr; 2] = ["192.0.2.1:0", "127.0.0.1:0"].map(|text| text.parse().unwrap());
        let check = |resolved, has_proxy| allowed_addresses(resolved, has_proxy, &|ip| !ip.is_loopback()).ok();
        assert_eq!(check(Ok(vec![local, public]), false), Some(vec![public]));
        assert_eq!(check(Ok(vec![local]), false), None);
        assert_eq!(check(Ok(vec![public, local]), true), None);
        assert_eq!(check(Err(io::Error::other("unknown")), true), Some(Vec::new()));
        assert_eq!(check(Err(io::Error::other("unknown")), false), None);
    }
}
