//! Makes a request look the same to a guest, whatever protocol or proxy it came through.

use http::header::{COOKIE, HeaderMap, HeaderName, HeaderValue};
use http::uri::Scheme;
use http::{Request, Version};

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Joins the `cookie` fields into which an HTTP/2 client may split its cookies (RFC 9113, section 8.2.3).
pub(super) fn join_cookies<B>(request: &mut Request<B>) {
    let fields = request.headers().get_all(COOKIE);
    if request.version() != Version::HTTP_2 || fields.iter().nth(1).is_none() {
        return;
    }
    let joined = fields.iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b"; "[..]);
    // Valid values stay valid when they are joined.
    if let Ok(joined) = HeaderValue::from_bytes(&joined) {
        request.headers_mut().insert(COOKIE, joined);
    }
}

/// Returns the scheme that the client used. A worker has no TLS, so only a proxy in front of it knows. Of a list, the
/// first entry is that of the proxy next to the client.
pub(super) fn client_scheme(headers: &HeaderMap) -> Scheme {
    let first = headers.get(FORWARDED_PROTO).and_then(|value| value.to_str().ok()?.split(',').next());
    if first.is_some_and(|name| name.trim().eq_ignore_ascii_case("https")) { Scheme::HTTPS } else { Scheme::HTTP }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cookies_of_http2_are_joined() {
        for (version, expected) in [(Version::HTTP_2, &["a=1; b=2"][..]), (Version::HTTP_11, &["a=1", "b=2"])] {
            let request = Request::builder().version(version).header(COOKIE, "a=1").header(COOKIE, "b=2");
            let mut request = request.body(()).unwrap();
            join_cookies(&mut request);
            assert_eq!(request.headers().get_all(COOKIE).iter().collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn the_scheme_is_https_only_if_the_first_proxy_says_so() {
        assert_eq!(client_scheme(&HeaderMap::new()), Scheme::HTTP);
        for (value, expected) in
            [("https", "https"), ("HTTPS , http", "https"), ("http, https", "http"), ("ftp", "http")]
        {
            let headers = HeaderMap::from_iter([(FORWARDED_PROTO, HeaderValue::from_static(value))]);
            assert_eq!(client_scheme(&headers).as_str(), expected, "{value}");
        }
    }
}
