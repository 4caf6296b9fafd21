//! Destinations of outgoing requests.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, HOST};
use http::uri::{Authority, Scheme, Uri};
use http::{HeaderValue, Request};
use percent_encoding::percent_decode_str;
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
        let port = port(authority)?.unwrap_or(if tls { 443 } else { 80 });
        Ok(Self { host: authority.host().to_ascii_lowercase(), port, tls })
    }
}

/// Returns the port that a URL names. `Authority` takes an invalid one for none.
pub(crate) fn port(authority: &Authority) -> Result<Option<u16>, Error> {
    match (authority.port_u16(), without_user(authority).strip_prefix(authority.host())) {
        (None, Some("" | ":")) => Ok(None),
        (None, _) => Err(Error::HttpRequestUriInvalid),
        (port, _) => Ok(port),
    }
}

fn without_user(authority: &Authority) -> &str {
    authority.as_str().rsplit_once('@').map_or(authority.as_str(), |(_, rest)| rest)
}

/// Returns the `USER:PASSWORD@` of a URL in the form of basic authentication.
pub(super) fn basic_credentials(url: &Uri) -> Option<HeaderValue> {
    let (user, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let credentials: Vec<u8> = percent_decode_str(&format!("{name}:{password}")).collect();
    let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(credentials))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Refuses an invalid port, and moves the credentials of the URL to `Authorization`, because servers and proxies log the URL
/// and `Host`. A request's own `Authorization` takes precedence.
pub(super) fn normalize<B>(request: &mut Request<B>) -> Result<(), Error> {
    let Some(authority) = request.uri().authority() else { return Ok(()) };
    port(authority)?;
    let Some(credentials) = basic_credentials(request.uri()) else { return Ok(()) };

    let server: Authority = without_user(authority).parse().map_err(|_| Error::HttpRequestUriInvalid)?;
    let host = HeaderValue::from_str(server.as_str()).map_err(|_| Error::HttpRequestUriInvalid)?;
    let mut parts = request.uri().clone().into_parts();
    parts.authority = Some(server);
    *request.uri_mut() = Uri::from_parts(parts).map_err(|_| Error::HttpRequestUriInvalid)?;
    request.headers_mut().insert(HOST, host);
    request.headers_mut().entry(AUTHORIZATION).or_insert(credentials);
    Ok(())
}

/// Returns a host without the brackets around an IPv6 address.
pub(crate) fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(request: http::request::Builder) -> Option<String> {
        let mut request = request.body(()).unwrap();
        normalize(&mut request).ok()?;
        Some(format!(
            "{} {:?}",
            request.uri(),
            [HOST, AUTHORIZATION].map(|name| request.headers().get(name)?.to_str().ok())
        ))
    }

    #[test]
    fn a_password_is_sent_only_as_basic_authentication() {
        let request = || Request::get("http://me:a%40b@a.test:81/x?y").header(HOST, "me:a%40b@a.test:81");
        let expected =
            |credentials| Some(format!(r#"http://a.test:81/x?y [Some("a.test:81"), Some("{credentials}")]"#));
        assert_eq!(normalized(request()), expected("Basic bWU6YUBi"));
        assert_eq!(normalized(request().header(AUTHORIZATION, "Bearer t")), expected("Bearer t"));
    }

    #[test]
    fn an_invalid_port_does_not_become_the_default_one() {
        for (authority, port) in [
            ("a.test:99999", None),
            ("a.test:http", None),
            ("me:1@[::1]:65536", None),
            ("a.test:65535", Some(65535)),
            ("a.test:", Some(80)),
            ("me:1@a.test", Some(80)),
            ("[::1]", Some(80)),
        ] {
            let url = format!("http://{authority}/");
            assert_eq!(Target::of(&url.parse().unwrap()).ok().map(|target| target.port), port, "{url}");
            assert_eq!(normalized(Request::get(&url)).is_some(), port.is_some(), "{url}");
        }
    }
}
