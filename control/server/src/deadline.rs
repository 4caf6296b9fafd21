//! The `timeout` parameter of requests.

use std::time::Duration;

use api::duration;
use api::status::Status;

use crate::query::Query;

/// The timeout that a request sets, at most `max`, which is also the default.
///
/// # Errors
/// 400 if the parameter is no duration.
pub(crate) fn request_timeout(query: &Query, max: Duration) -> Result<Duration, Status> {
    let Some(text) = query.get("timeout") else { return Ok(max) };
    let timeout = duration::parse(text)
        .map_err(|error| Status::bad_request(format!("invalid timeout specified in the request URL - {error}")))?;
    Ok(if timeout.is_positive() { timeout.unsigned_abs().min(max) } else { max })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(timeout: &str, expected_millis: Result<u64, &str>) {
        let query = Query::of(&format!("http://x/?timeout={timeout}").parse().unwrap()).unwrap();
        let actual = request_timeout(&query, Duration::from_secs(60))
            .map(|timeout| u64::try_from(timeout.as_millis()).unwrap())
            .map_err(|status| status.message);
        assert_eq!(actual, expected_millis.map_err(str::to_owned), "{timeout}");
    }

    #[test]
    fn a_request_can_only_shorten_its_timeout() {
        check("1m30s", Ok(60_000));
        check("1.5s", Ok(1_500));
        check("250ms", Ok(250));
        check("0", Ok(60_000));
        check("0s", Ok(60_000));
        check("-1s", Ok(60_000));
        check("1h", Ok(60_000));
        check("", Ok(60_000));
        let start = "invalid timeout specified in the request URL - time:";
        check("x", Err(&format!("{start} invalid duration \"x\"")));
        check("5", Err(&format!("{start} missing unit in duration \"5\"")));
        check("5d", Err(&format!("{start} unknown unit \"d\" in duration \"5d\"")));
    }
}
