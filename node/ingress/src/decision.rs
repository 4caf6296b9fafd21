//! The decision about a request, from its head and the routing table alone.

use std::sync::Arc;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, CONTENT_LENGTH, LOCATION,
    ORIGIN, VARY, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use api::ingress::annotations::Cors;

use crate::headers::Client;
use crate::listener::NoRoute;
use crate::route::{PathMatch, Route, normal_path};
use crate::rule::{PathChange, Redirection, Rule};
use crate::table::Tables;

/// Paths that are never redirected, so that a certificate can be issued before there is one (RFC 8555).
const ACME: &str = "/.well-known/acme-challenge/";

/// The next step for a request.
#[derive(Debug)]
pub(crate) enum Decision {
    /// The proxy answers it.
    Answer(OwnResponse),
    /// A backend answers it, once the passwords of the rule are checked.
    Forward {
        rule: Arc<Rule>,
        /// Path and query for the backend, if not those of the request.
        path: Option<PathAndQuery>,
    },
}

/// A response of the proxy itself.
#[derive(Debug)]
pub(crate) struct OwnResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub text: String,
    /// The rule that it follows from.
    pub rule: Option<Arc<Rule>>,
}

impl OwnResponse {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, headers: HeaderMap::new(), text: text.into(), rule: None }
    }

    fn redirect(status: StatusCode, location: HeaderValue) -> Self {
        let mut answer = Self::new(status, "");
        answer.headers.insert(LOCATION, location);
        answer
    }

    fn without_route(reason: NoRoute, host: &str) -> Self {
        match reason {
            NoRoute::NotFound => {
                Self::new(StatusCode::NOT_FOUND, format!("no Ingress has a rule for the host {host:?} and this path\n"))
            }
            NoRoute::Misdirected => {
                let text = format!("this connection is not valid for the host {host:?}; open a new one for it\n");
                let mut answer = Self::new(StatusCode::MISDIRECTED_REQUEST, text);
                answer.headers.insert(http::header::CONNECTION, HeaderValue::from_static("close"));
                answer
            }
        }
    }

    /// The answer to a request without valid credentials.
    pub(crate) fn unauthorized(rule: &Arc<Rule>, challenge: &HeaderValue) -> Self {
        let mut answer = Self::new(StatusCode::UNAUTHORIZED, "a user name and password are required\n");
        answer.headers.insert(WWW_AUTHENTICATE, challenge.clone());
        answer.rule = Some(Arc::clone(rule));
        answer
    }
}

/// Decides about a request. `https_port` is where the node accepts TLS.
pub(crate) fn decide(tables: &Tables, request: &Parts, host: &str, client: &Client, https_port: u16) -> Decision {
    let route = match tables.route(client, host, request) {
        Ok(route) => route,
        Err(reason) => return Decision::Answer(OwnResponse::without_route(reason, host)),
    };

    let rule = &route.rule;
    match answer(rule, request, host, client, https_port) {
        Some(answer) => Decision::Answer(OwnResponse { rule: Some(Arc::clone(rule)), ..answer }),
        None => Decision::Forward { rule: Arc::clone(rule), path: new_path(route, request) },
    }
}

/// The answer to requests that need no backend, in the order in which ingress-nginx decides.
fn answer(rule: &Rule, request: &Parts, host: &str, client: &Client, https_port: u16) -> Option<OwnResponse> {
    if rule.access.is_refused {
        let text = "the Ingress asks for a restriction that is not supported; its events say which\n";
        return Some(OwnResponse::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }

    let location = |redirection: &Redirection| {
        HeaderValue::try_from(redirection.location(client.is_https, host, client.port, &request.uri)).ok()
    };
    if rule.needs_https && !client.is_https && !request.uri.path().starts_with(ACME) {
        let https = Redirection { scheme: Some("https".to_owned()), port: Some(https_port), ..Redirection::default() };
        return Some(OwnResponse::redirect(StatusCode::PERMANENT_REDIRECT, location(&https)?));
    }
    if let Some(redirection) = &rule.redirect {
        return Some(OwnResponse::redirect(redirection.status, location(redirection)?));
    }
    if let Some(root) = rule.app_root.as_ref().filter(|_| request.uri.path() == "/") {
        return Some(OwnResponse::redirect(StatusCode::FOUND, root.clone()));
    }

    // Browsers send preflight requests without credentials, so they are answered before any access check.
    if let Some(cors) = rule.cors.as_ref().filter(|_| request.method == Method::OPTIONS)
        && let Some(headers) = cors_headers(cors, &request.headers)
    {
        return Some(OwnResponse { headers, ..OwnResponse::new(StatusCode::NO_CONTENT, "") });
    }

    if !rule.access.allows(client.address.ip()) {
        return Some(OwnResponse::new(StatusCode::FORBIDDEN, "access from this IP address is forbidden\n"));
    }

    let length = request.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if rule.body_max.zip(length).is_some_and(|(max, length)| length > max) {
        return Some(OwnResponse::new(StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than the Ingress allows\n"));
    }
    None
}

/// Path and query for the backend, if the rule changes them.
fn new_path(route: &Route, request: &Parts) -> Option<PathAndQuery> {
    let change = route.rule.path.as_ref()?;
    let path = normal_path(request.uri.path());
    let new = match (&route.path, change) {
        (PathMatch::Regex(regex), PathChange::Full(_)) => {
            let groups = regex.captures(&path);
            // A group that took no part is empty.
            let group = |nth| groups.as_ref().and_then(|groups| groups.get(nth)).map_or("", |group| group.as_str());
            change.apply(&path, |nth| Some(group(nth).to_owned()))
        }
        // The prefix is that of the path as it was sent.
        _ => change.apply(request.uri.path(), |_| None),
    };

    let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    PathAndQuery::try_from(encode(&new) + &query).ok()
}

/// Encodes what may not be in a path, because the groups of an expression come from a decoded one.
fn encode(path: &str) -> String {
    const SET: &percent_encoding::AsciiSet =
        &percent_encoding::CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`');
    percent_encoding::utf8_percent_encode(path, SET).to_string()
}

/// Headers that allow a script of another site to read the response; `None` if its site has no permission.
pub(crate) fn cors_headers(cors: &Cors, request: &HeaderMap) -> Option<HeaderMap> {
    let origin = request.get(ORIGIN);
    let is_open = cors.origins.iter().any(|origin| origin == "*");
    let allowed = if is_open {
        HeaderValue::from_static("*")
    } else {
        let text = origin?.to_str().ok()?;
        origin.filter(|_| cors.origins.iter().any(|pattern| matches_origin(pattern, text)))?.clone()
    };

    let mut headers = HeaderMap::new();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    if !is_open {
        headers.insert(VARY, HeaderValue::from_static("Origin"));
    }
    if cors.credentials {
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, cors.max_age.into());

    for (name, value) in [
        (ACCESS_CONTROL_ALLOW_METHODS, &cors.methods),
        (ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers),
        (ACCESS_CONTROL_EXPOSE_HEADERS, &cors.exposed_headers),
    ] {
        if let Some(value) = HeaderValue::from_str(value).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
    Some(headers)
}

/// Whether an origin is that of a pattern, in which `*.` stands for one label.
fn matches_origin(pattern: &str, origin: &str) -> bool {
    match pattern.split_once("*.") {
        Some((scheme, domain)) => origin.strip_prefix(scheme).is_some_and(|host| {
            host.split_once('.').is_some_and(|(label, rest)| !label.is_empty() && rest.eq_ignore_ascii_case(domain))
        }),
        None => pattern.eq_ignore_ascii_case(origin),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_match_with_one_label_for_the_asterisk() {
        assert!(matches_origin("https://*.shop.example:4443", "https://a.shop.example:4443"));
        assert!(!matches_origin("https://*.shop.example", "https://a.b.shop.example"));
        assert!(!matches_origin("https://*.shop.example", "http://a.shop.example"));
        assert!(matches_origin("https://shop.example", "https://shop.example"));
    }
}
