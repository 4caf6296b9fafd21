//! Follows redirects. The HTTP client must not, because it would take client certificates and bodies to any host.

use http::header::LOCATION;
use http::{Method, StatusCode};
use reqwest::{Response, Url};

use crate::request_error::RequestError;

/// Maximum number of redirects of one request.
pub(crate) const REDIRECTS_MAX: usize = 10;

/// Calls `send` with a URL, and then with the target of each redirect. Returns the last response.
pub(crate) async fn follow<F: Future<Output = Result<Response, RequestError>>>(
    method: &Method,
    mut url: Url,
    send: impl Fn(Url) -> F,
) -> Result<Response, RequestError> {
    for _ in 0..=REDIRECTS_MAX {
        let response = send(url).await?;
        if !is_repeated_elsewhere(method, response.status()) {
            return Ok(response);
        }
        url = location(&response)?;
    }
    Err(RequestError::Permanent(format!("it redirects the request more than {REDIRECTS_MAX} times")))
}

pub(crate) fn is_repeated_elsewhere(method: &Method, status: StatusCode) -> bool {
    match status {
        StatusCode::MOVED_PERMANENTLY
        | StatusCode::FOUND
        | StatusCode::TEMPORARY_REDIRECT
        | StatusCode::PERMANENT_REDIRECT => true,
        StatusCode::SEE_OTHER => method.is_safe(),
        _ => false,
    }
}

/// Returns the address in a response's `Location` header.
pub(crate) fn location(response: &Response) -> Result<Url, RequestError> {
    let text = response.headers().get(LOCATION).and_then(|value| str::from_utf8(value.as_bytes()).ok());
    let text = text.ok_or_else(|| RequestError::Permanent("its response has no Location header".to_owned()))?;
    resolve(response.url(), "Location", text)
}

/// Resolves the address in a header. A registry behind a proxy that ends TLS may call itself `http`.
pub(crate) fn resolve(base: &Url, header: &str, text: &str) -> Result<Url, RequestError> {
    let mut url = base
        .join(text)
        .map_err(|error| RequestError::Permanent(format!("its response has an invalid {header} header: {error}")))?;

    if base.scheme() == "https" && url.scheme() == "http" && (url.host(), url.port()) == (base.host(), base.port()) {
        // This fails only for schemes of another kind.
        url.set_scheme("https").unwrap_or_default();
    }
    Ok(url)
}
