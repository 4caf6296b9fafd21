//! The pause that an overloaded collector asks for: `Retry-After` in HTTP, and `RetryInfo` in gRPC.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderMap;
use http_util::headers::retry_after;
use prost::Message;

/// Maximum pause, so that one wrong response cannot turn tracing off.
const MAX_PAUSE: Duration = Duration::from_mins(5);

/// `google.rpc.Status`.
#[derive(Message)]
struct Status {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Detail>,
}

/// `google.protobuf.Any`.
#[derive(Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.RetryInfo`.
#[derive(Message)]
struct RetryInfo {
    #[prost(message, required, tag = "1")]
    delay: Delay,
}

/// `google.protobuf.Duration`.
#[derive(Message)]
struct Delay {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

/// Returns the pause that the headers or trailers of a response ask for.
pub(super) fn requested_pause(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    retry_after(headers, now).or_else(|| retry_info(headers)).map(|pause| pause.min(MAX_PAUSE))
}

fn retry_info(headers: &HeaderMap) -> Option<Duration> {
    let encoded = headers.get("grpc-status-details-bin")?.to_str().ok()?.trim_end_matches('=');
    let status = Status::decode(STANDARD_NO_PAD.decode(encoded).ok()?.as_slice()).ok()?;

    let detail = status.details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(detail.value.as_slice()).ok()?.delay;
    Some(Duration::new(delay.seconds.try_into().ok()?, delay.nanos.try_into().ok()?))
}

#[test]
fn a_pause_is_read_from_both_protocols_and_limited() {
    let seconds = |name: &str, value: &str| {
        let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        requested_pause(&headers, SystemTime::UNIX_EPOCH).map(|pause| pause.as_secs())
    };

    assert_eq!(seconds("retry-after", "30"), Some(30));
    assert_eq!(seconds("retry-after", "Thu, 01 Jan 1970 00:01:00 GMT"), Some(60));
    assert_eq!(seconds("retry-after", "86400"), Some(300));
    assert_eq!(seconds("retry-after", "soon"), None);

    let status = b"\x08\x08\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x07";
    assert_eq!(seconds("grpc-status-details-bin", &STANDARD_NO_PAD.encode(status)), Some(7));
    assert_eq!(seconds("grpc-status-details-bin", "CAg="), None);
}
