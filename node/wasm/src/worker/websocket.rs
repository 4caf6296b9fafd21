//! Refuses WebSocket handshakes, because `wasi:http` cannot hand a connection to a guest.

use std::time::{Duration, Instant};

use http::header::{CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, UPGRADE};
use http::{Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use wasm_host::output::Output;

use super::request::{ResponseBody, error_response};

const EXPLANATION: &str = "this server is a wasi:http component, and wasi:http cannot upgrade a connection to a \
    WebSocket: use server-sent events, or serve WebSockets from a wasi:cli program with wasi:sockets";

/// Shortest time between two log lines. Browsers reconnect in a loop.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Responds to the handshakes for one component.
#[derive(Default)]
pub(super) struct WebSocketRefusal {
    last_logged: Mutex<Option<Instant>>,
}

impl WebSocketRefusal {
    /// Returns the response if the request is a handshake.
    pub(super) fn respond<B>(&self, request: &Request<B>, output: &Output) -> Option<Response<ResponseBody>> {
        if !is_handshake(request) {
            return None;
        }
        if self.should_log(Instant::now()) {
            output.write_message(&format!("{} {}: {EXPLANATION}", request.method(), request.uri().path()));
        }
        let mut response = error_response(StatusCode::NOT_IMPLEMENTED, EXPLANATION);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        Some(response)
    }

    fn should_log(&self, now: Instant) -> bool {
        let mut last_logged = self.last_logged.lock();
        last_logged.take_if(|last| now.duration_since(*last) >= LOG_INTERVAL);
        let is_due = last_logged.is_none();
        last_logged.get_or_insert(now);
        is_due
    }
}

/// The `Sec-WebSocket-` headers do not count: a proxy also copies them into its requests to an authentication server.
fn is_handshake<B>(request: &Request<B>) -> bool {
    let lists = |header: HeaderName, name: &str| {
        let values = request.headers().get_all(header).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|entry| entry.trim().eq_ignore_ascii_case(name))
    };
    request.version() == Version::HTTP_11 && lists(UPGRADE, "websocket") && lists(CONNECTION, "upgrade")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_one_line_for_each_interval() {
        let (refusal, start) = (WebSocketRefusal::default(), Instant::now());
        let logged = [0, 1, 59, 60, 119, 500].map(|seconds| refusal.should_log(start + Duration::from_secs(seconds)));
        assert_eq!(logged, [true, false, false, true, false, true]);
    }
}
