//! Destinations of outgoing requests.

use std::fmt;

use http::uri::{Scheme, Uri};
use wasmtime_wasi_http::Error;

/// Destination of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// Hostname in lowercase, or an address; IPv6 addresses in brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl Target {
    pub(crate) fn of(uri: &Uri) -> Result<Self, Error> {
        let authority =
            uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(Error::HttpRequestUriInvalid)?;
        let tls = uri.scheme() == Some(&Scheme::HTTPS);
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Ok(Self { host: authority.host().to_ascii_lowercase(), port, tls })
    }
}

/// Returns a host without the brackets around an IPv6 address.
pub(crate) fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
