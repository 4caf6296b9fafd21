//! Checksums, XML namespaces and retries of S3 requests, for the blob store and for backups of the cluster.

use std::borrow::Cow;
use std::io;
use std::time::{Duration, SystemTime};

use base64::Engine;
use http::{HeaderMap, StatusCode};
use md5::{Digest, Md5};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

use crate::headers::retry_after;

/// Header with the checksum of an upload. Buckets with Object Lock require a checksum, and all services know this one.
pub const CONTENT_MD5: &str = "content-md5";

/// Number of bytes that are hashed before other tasks get their turn.
pub const HASH_CHUNK_SIZE: usize = 256 << 10;

/// The only XML namespace that the parser of responses accepts.
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Returns the value of [`CONTENT_MD5`].
///
/// # Errors
/// If the content cannot be read.
pub async fn content_md5(mut content: impl AsyncBufRead + Unpin) -> io::Result<String> {
    let mut hasher = Md5::new();
    loop {
        let available = content.fill_buf().await?;
        let count = available.len().min(HASH_CHUNK_SIZE);
        hasher.update(&available[..count]);
        content.consume(count);

        match count {
            0 => return Ok(base64::engine::general_purpose::STANDARD.encode(hasher.finalize())),
            HASH_CHUNK_SIZE => tokio::task::yield_now().await,
            _ => {}
        }
    }
}

/// Moves a response with the element `root` into Amazon's XML namespace. Google Cloud Storage uses another one.
#[must_use]
pub fn in_amazon_namespace<'a>(root: &str, xml: &'a str) -> Cow<'a, str> {
    let Some((prolog, rest)) = xml.split_once(&format!("<{root}")) else { return xml.into() };
    match rest.split_once('>') {
        Some((attributes, content)) if !attributes.contains(AMAZON_NAMESPACE) => {
            format!("{prolog}<{root} xmlns=\"{AMAZON_NAMESPACE}\">{content}").into()
        }
        _ => xml.into(),
    }
}

/// Number and delays of the retries of a request whose server or gateway is overloaded.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The minimum delay before each retry.
    pub delays: &'static [Duration],
    /// The limit of the delay that a server can ask for.
    pub max_retry_after: Duration,
}

impl RetryPolicy {
    /// Returns the delay before the next attempt, or `None` if the response is final. `retries` counts those so far.
    #[must_use]
    pub fn delay(&self, retries: usize, status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
        let minimum = self.delays.get(retries).filter(|_| matches!(status.as_u16(), 429 | 500 | 502..=504))?;
        Some(retry_after(headers, now).unwrap_or_default().min(self.max_retry_after).max(*minimum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_checksum_covers_all_chunks() {
        assert_eq!(content_md5(&b""[..]).await.unwrap(), "1B2M2Y8AsgTpgAmY7PhCfg==");
        assert_eq!(content_md5("a".repeat(1_000_000).as_bytes()).await.unwrap(), "dwfWrk4CfHDuoqk1wilvIQ==");
    }

    #[test]
    fn retries_are_limited_in_number_and_delay() {
        const POLICY: RetryPolicy =
            RetryPolicy { delays: &[Duration::from_secs(1)], max_retry_after: Duration::from_secs(9) };
        let delay = |retries, status, retry_after: &str| {
            let headers = HeaderMap::from_iter([(http::header::RETRY_AFTER, retry_after.parse().unwrap())]);
            let status = StatusCode::from_u16(status).unwrap();
            POLICY.delay(retries, status, &headers, SystemTime::UNIX_EPOCH).map(|delay| delay.as_secs())
        };

        assert_eq!([429, 500, 502, 503, 504].map(|status| delay(0, status, "soon")), [Some(1); 5]);
        assert_eq!([200, 403, 404, 501].map(|status| delay(0, status, "1")), [None; 4]);
        assert_eq!(delay(1, 429, "1"), None);
        let requested = ["0", "5", "86400", "Thu, 01 Jan 1970 00:00:07 GMT"];
        assert_eq!(requested.map(|value| delay(0, 429, value)), [1, 5, 9, 7].map(Some));
    }
}
