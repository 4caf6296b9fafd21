//! Errors of requests to a registry, and when to retry them.

use std::time::{Duration, SystemTime};

use http::StatusCode;
use http_util::headers::retry_after;
use reqwest::Response;
use std_ext::error_chain;

use crate::request::{Pace, next_chunk};

/// Attempts for each request, and for each blob since its last byte arrived, before a transient error is reported.
pub(crate) const TRIES: u32 = 4;
/// Delay before the second attempt; it doubles with each.
const FIRST_DELAY: Duration = Duration::from_millis(200);
/// Longest `Retry-After` that is honoured. If a registry asks for more, the caller gets the error and applies its own
/// back-off.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Most bytes read of an error's body, and most bytes of its message that are passed on.
const ERROR_BODY_MAX: usize = 16 << 10;
const ERROR_MESSAGE_MAX: usize = 300;

/// Failure of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// The resource does not exist, or is hidden from this user.
    #[error("{0}")]
    NotFound(String),
    /// The credentials are missing or wrong.
    #[error("{0}")]
    Denied(String),
    /// A failure that a retry would not change.
    #[error("{0}")]
    Permanent(String),
    /// The network or the registry fails; `after` is its `Retry-After`.
    #[error("{why}")]
    Transient { why: String, after: Option<Duration> },
}

impl RequestError {
    /// Converts an error of the connection.
    pub(crate) fn from_connection(error: &reqwest::Error) -> Self {
        // The URL is left out, because the caller knows it and it may hold a signature.
        // reqwest appends the URL to its own message, but the caller names the request already.
        let own = error.to_string();
        let without_url = own.split(" for url (").next().unwrap_or_default();
        Self::Transient { why: error_chain(error).replacen(&own, without_url, 1), after: None }
    }

    /// Converts a response that is not a success.
    pub(crate) async fn from_response(response: Response) -> Self {
        let status = response.status();
        let after = retry_after(response.headers(), SystemTime::now());
        let message = error_message(&read_error_body(response).await);
        let why = if message.is_empty() { status.to_string() } else { format!("{status}: {message}") };
        match status {
            StatusCode::NOT_FOUND => Self::NotFound(why),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Denied(why),
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => {
                Self::Transient { why, after }
            }
            status if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED => {
                Self::Transient { why, after }
            }
            _ => Self::Permanent(why),
        }
    }
}

/// Reads the beginning of an error's body. If the connection breaks, the part that arrived is enough.
async fn read_error_body(mut response: Response) -> Vec<u8> {
    let (mut body, mut pace) = (Vec::new(), Pace::start());
    while body.len() < ERROR_BODY_MAX
        && let Ok(Some(chunk)) = next_chunk(&mut response, &mut pace).await
    {
        body.extend_from_slice(&chunk);
    }
    body
}

/// Extracts the message from an error's body, in the specification's format or similar ones. HTML pages have none.
fn error_message(body: &[u8]) -> String {
    let value: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let errors = value["errors"].as_array().into_iter().flatten();
    let messages = errors.map(|error| match (error["code"].as_str(), error["message"].as_str()) {
        (Some(code), Some(message)) if !message.is_empty() => format!("{code}: {message}"),
        (code, message) => code.or(message).unwrap_or_default().to_owned(),
    });
    let mut messages: Vec<String> = messages.collect();
    messages.extend(value["details"].as_str().or_else(|| value["message"].as_str()).map(str::to_owned));
    let line = messages.join("; ").replace(char::is_control, " ");
    let end = line.char_indices().map(|(at, _)| at).find(|&at| at >= ERROR_MESSAGE_MAX).unwrap_or(line.len());
    line.get(..end).unwrap_or_default().to_owned()
}

/// Counts attempts and computes the delay between them.
#[derive(Clone, Debug)]
pub(crate) struct RetryPolicy {
    tries: u32,
    remaining_tries: u32,
    delay: Duration,
}

impl RetryPolicy {
    /// Allows this many attempts.
    pub(crate) fn new(tries: u32) -> Self {
        Self { tries, remaining_tries: tries, delay: FIRST_DELAY }
    }

    /// Starts to count again, because data arrived.
    pub(crate) fn reset(&mut self) {
        *self = Self::new(self.tries);
    }

    /// Returns the delay before the next attempt, or `None` if there is to be none.
    pub(crate) fn next_delay(&mut self, error: &RequestError) -> Option<Duration> {
        let RequestError::Transient { after, .. } = error else { return None };
        let requested = after.unwrap_or_default();
        self.remaining_tries = self.remaining_tries.saturating_sub(1);
        if self.remaining_tries == 0 || requested > RETRY_AFTER_MAX {
            return None;
        }
        let delay = self.delay.max(requested);
        self.delay *= 2;
        Some(delay)
    }
}

/// Sends a request until it succeeds or fails for good, at most `tries` times.
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, RequestError>>>(
    tries: u32,
    mut request: impl FnMut() -> F,
) -> Result<T, RequestError> {
    let mut policy = RetryPolicy::new(tries);
    loop {
        let error = match request().await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        match policy.next_delay(&error) {
            Some(delay) => tokio::time::sleep(delay).await,
            None => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_carries_the_registrys_own_message() {
        let body = br#"{"errors":[{"code":"TOOMANYREQUESTS","message":"slow\ndown"},{"code":"DENIED","message":""}]}"#;
        assert_eq!(error_message(body), "TOOMANYREQUESTS: slow down; DENIED");
        assert_eq!(error_message(br#"{"details":"incorrect username or password"}"#), "incorrect username or password");
        assert_eq!(error_message(b"<html>"), "");
        assert_eq!(
            error_message(format!(r#"{{"message":"{}"}}"#, "\u{e9}".repeat(1000)).as_bytes()).len(),
            ERROR_MESSAGE_MAX
        );
    }

    #[test]
    fn retry_after_is_honoured_up_to_a_limit() {
        let unavailable = |after| RequestError::Transient { why: String::new(), after };
        let seconds = Duration::from_secs;
        let mut policy = RetryPolicy::new(4);
        let delays = [None, Some(seconds(7)), None, None].map(|after| policy.next_delay(&unavailable(after)));
        assert_eq!(delays, [Some(FIRST_DELAY), Some(seconds(7)), Some(FIRST_DELAY * 4), None]);
        policy.reset();
        assert_eq!(policy.next_delay(&unavailable(Some(seconds(3600)))), None);
        policy.reset();
        assert_eq!(policy.next_delay(&RequestError::NotFound(String::new())), None);
    }
}
