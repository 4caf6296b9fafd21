//! Proxies that the environment names.
//!
//! The rules are those of Go's `httpproxy`, which kubectl, Docker and containerd follow. From curl come `ALL_PROXY`,
//! SOCKS, lists that are separated by spaces, and final dots of names.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;
use url::Url;

/// Proxies by scheme, and the hosts that are reached directly.
#[derive(Clone, Default)]
pub struct ProxySettings {
    http: Option<Uri>,
    https: Option<Uri>,
    exceptions: Vec<Exception>,
}

/// Entry of `NO_PROXY`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Exception {
    All,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// Subdomains of `.name`, and the name itself if it was given without a leading dot.
    Domain {
        suffix: String,
        with_name: bool,
        port: Option<u16>,
    },
}

impl fmt::Debug for ProxySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The address of a proxy may contain a password.
        f.debug_struct("ProxySettings").field("exceptions", &self.exceptions).finish_non_exhaustive()
    }
}

impl ProxySettings {
    /// Reads the settings of this process.
    #[must_use]
    pub fn from_env() -> Self {
        Self::new(|name| std::env::var(name).ok())
    }

    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`. The name in capitals comes first, then the one in
    /// small letters; empty variables count as missing, and invalid ones are ignored.
    #[must_use]
    pub fn new(variable: impl Fn(&str) -> Option<String>) -> Self {
        let either = |name: &str| {
            let names = [name.to_owned(), name.to_ascii_lowercase()];
            names.iter().filter_map(|name| variable(name)).find(|value| !value.is_empty())
        };
        let proxy = |name: &str| either(name).or_else(|| either("ALL_PROXY")).and_then(|value| parse_proxy(&value));
        // A web server passes the header `Proxy` of a request to CGI programs as `HTTP_PROXY`.
        let is_cgi = variable("REQUEST_METHOD").is_some_and(|method| !method.is_empty());
        Self {
            http: proxy("HTTP_PROXY").filter(|_| !is_cgi),
            https: proxy("HTTPS_PROXY"),
            exceptions: either("NO_PROXY").map(|list| parse_exceptions(&list)).unwrap_or_default(),
        }
    }

    /// Returns the proxy for requests to a URL with scheme and host, or `None` if they go there directly. Loopback is
    /// always reached directly.
    #[must_use]
    pub fn proxy_for(&self, target: &Uri) -> Option<&Uri> {
        let (proxy, default_port) = match target.scheme_str() {
            Some("https") => (self.https.as_ref()?, 443),
            Some("http") => (self.http.as_ref()?, 80),
            _ => return None,
        };
        let host = target.host()?.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
        let port = target.port_u16().unwrap_or(default_port);
        let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let is_direct = host == "localhost"
            || address.is_some_and(|address| address.is_loopback())
            || self.exceptions.iter().any(|exception| exception.matches(&host, address, port));
        (!is_direct).then_some(proxy)
    }
}

impl Exception {
    fn matches(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        let is_port = |wanted: &Option<u16>| wanted.is_none_or(|wanted| wanted == port);
        match self {
            Self::All => true,
            Self::Network(network) => address.is_some_and(|address| network.contains(&address)),
            Self::Address(excepted, wanted) => address == Some(*excepted) && is_port(wanted),
            Self::Domain { suffix, with_name, port } => {
                let matches = host.ends_with(suffix) || (*with_name && suffix.strip_prefix('.') == Some(host));
                address.is_none() && matches && is_port(port)
            }
        }
    }
}

/// Parses the address of a proxy: a URL, or `host[:port]` of one that speaks HTTP.
fn parse_proxy(text: &str) -> Option<Uri> {
    let text = text.trim();
    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    // Other schemes would be spoken to in HTTP.
    let is_supported =
        |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https" | "socks4" | "socks4a" | "socks5" | "socks5h"));
    with_scheme.parse().ok().filter(is_supported)
}

fn parse_exceptions(list: &str) -> Vec<Exception> {
    list.split(|character: char| character == ',' || character.is_whitespace()).filter_map(parse_exception).collect()
}

/// Parses an entry: `*`, a network, or an address or a domain with an optional port. Malformed ones are ignored.
fn parse_exception(entry: &str) -> Option<Exception> {
    if entry == "*" {
        return Some(Exception::All);
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return Some(Exception::Network(network));
    }
    let parse_address = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    if let Some(address) =
        parse_address(entry.strip_prefix('[').and_then(|entry| entry.strip_suffix(']')).unwrap_or(entry))
    {
        return Some(Exception::Address(address, None));
    }
    let (host, port) = match entry.rsplit_once(':') {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (entry, None),
    };
    if let Some(address) = parse_address(host.trim_matches(['[', ']'])) {
        return Some(Exception::Address(address, port));
    }
    let host = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(host);
    let name = host.strip_prefix('.').unwrap_or(host);
    let with_name = name == host;
    let name = ascii_name(name.trim_end_matches('.'));
    (!name.is_empty()).then(|| Exception::Domain { suffix: format!(".{name}"), with_name, port })
}

/// Writes a name as requests have it: in small letters, and in ASCII ("punycode") if it has others.
fn ascii_name(name: &str) -> String {
    let encoded = || Some(Url::parse(&format!("http://{name}")).ok()?.host_str()?.to_owned());
    if name.is_ascii() { None } else { encoded() }.unwrap_or_else(|| name.to_lowercase())
}

#[cfg(test)]
mod tests;
