//! Parsers of HTTP headers.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};

/// Reads `Retry-After`, which is a number of seconds or a date (RFC 9110, section 10.2.3). A past date means no delay.
#[must_use]
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let date = || httpdate::parse_http_date(text).ok().map(|date| date.duration_since(now).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_duration_or_a_date() {
        let now = httpdate::parse_http_date("Fri, 18 Dec 2026 10:00:00 GMT").unwrap();
        let read = |text: &str| {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, text.parse().unwrap())]);
            retry_after(&headers, now).map(|delay| delay.as_secs())
        };
        assert_eq!(read("5"), Some(5));
        assert_eq!(read("Fri, 18 Dec 2026 10:00:09 GMT"), Some(9));
        assert_eq!(read("Fri, 18 Dec 2026 09:00:00 GMT"), Some(0));
        assert_eq!(read("soon"), None);
    }
}
