//! Retries of the requests to one bucket. The limits are those of restic.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use cli::progress::Progress;
use http::{HeaderMap, StatusCode};
use http_util::headers::retry_after;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The delay before a retry doubles from the first value to the second, which also limits `Retry-After`.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_mins(1);
/// Minimum time between two lines that say why a command waits.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
/// Error codes that ask for a retry, although their status is that of a client's error.
const TRANSIENT_CODES: [&str; 4] = ["RequestTimeout", "IncompleteBody", "OperationAborted", "SlowDown"];

/// The patience with a server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// Time for which a request is retried, from its first failure.
    pub(super) retry: Duration,
    /// Time without progress after which an attempt is given up.
    pub(super) stall: Duration,
}

impl Timeouts {
    /// For a server that has answered before.
    pub(super) const OUTAGE: Self = Self { retry: Duration::from_mins(15), stall: Duration::from_mins(5) };
    /// For one that has not. Its address is probably mistyped.
    const FIRST_CONTACT: Self = Self { retry: Duration::from_secs(2), stall: Duration::from_mins(1) };
}

/// A failed request. No message has the signed URL, which is a credential.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("status {status}{}", details(.code, .message))]
    Status { status: StatusCode, code: String, message: String, retry_after: Option<Duration> },
    #[error(transparent)]
    Connection(reqwest::Error),
    #[error("no data was transferred for {0:?}")]
    Stalled(Duration),
    #[error(transparent)]
    Credentials(anyhow::Error),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("cannot read the file")]
    File(#[source] std::io::Error),
    /// This or another request has used up its retries.
    #[error("the server has been unavailable for too long: {0}")]
    Unavailable(String),
}

fn details(code: &str, message: &str) -> String {
    [code, message].into_iter().filter(|text| !text.is_empty()).flat_map(|text| [": ", text]).collect()
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        Self::Connection(error.without_url())
    }
}

impl RequestError {
    /// Reads the code and message of an error response. Its other elements may repeat the signed request.
    pub(super) fn from_response(status: StatusCode, headers: &HeaderMap, body: &str) -> Self {
        let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.to_owned());
        let [code, message] = ["Code", "Message"].map(|name| element(name).unwrap_or_default());
        Self::Status { status, code, message, retry_after: retry_after(headers, SystemTime::now()) }
    }

    /// Whether the server says that the object does not exist. A bare 404 may come from a gateway that has lost it.
    pub(crate) fn is_missing_object(&self) -> bool {
        matches!(self, Self::Status { code, .. } if code == "NoSuchKey")
    }

    /// Whether the same request can succeed later.
    fn is_transient(&self) -> bool {
        match self {
            Self::Status { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524)
                    || TRANSIENT_CODES.contains(&code.as_str())
            }
            Self::Connection(error) => !error.is_builder() && !is_invalid_certificate(error),
            Self::Stalled(_) | Self::Credentials(_) => true,
            Self::TooLarge(_) | Self::File(_) | Self::Unavailable(_) => false,
        }
    }

    fn delay(&self, backoff: Duration) -> Duration {
        let requested = if let Self::Status { retry_after, .. } = self { *retry_after } else { None };
        requested.unwrap_or_default().max(backoff).min(DELAY_MAX)
    }
}

fn is_invalid_certificate(error: &(dyn Error + 'static)) -> bool {
    // The source of an I/O error is not the error that it wraps, but the source of that one.
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    let cause = wrapped.map(|wrapped| wrapped as &(dyn Error + 'static)).or_else(|| error.source());
    matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
        || cause.is_some_and(is_invalid_certificate)
}

/// The knowledge about a server that all requests to it share.
pub(super) struct Retrier {
    pub(super) timeouts: Timeouts,
    has_answered: AtomicBool,
    /// The last error of the request that has used up its retries. It ends all others.
    outage: watch::Sender<Option<String>>,
    last_notice: Mutex<Option<Instant>>,
}

impl Retrier {
    pub(super) fn new() -> Self {
        Self {
            timeouts: Timeouts::OUTAGE,
            has_answered: AtomicBool::new(false),
            outage: watch::Sender::new(None),
            last_notice: Mutex::default(),
        }
    }

    /// Records that the server has sent a response, whichever status it has.
    pub(super) fn record_response(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }

    fn current_timeouts(&self) -> Timeouts {
        if self.has_answered.load(Ordering::Relaxed) { self.timeouts } else { Timeouts::FIRST_CONTACT }
    }

    /// Repeats an idempotent request until it succeeds or fails for good. An attempt notifies `progress` whenever it has
    /// transferred data. `failure` says what has failed, such as "cannot list …".
    pub(super) async fn run<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        failure: &str,
        progress: &Notify,
        attempt: impl Fn() -> F,
    ) -> Result<T, RequestError> {
        let retries = async {
            let (mut backoff, mut first_failure) = (DELAY_MIN, None);
            loop {
                let error = match unless_stalled(attempt(), progress, self.current_timeouts().stall).await {
                    Err(error) if error.is_transient() => error,
                    result => return result,
                };
                let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
                let left = self.current_timeouts().retry.saturating_sub(waited);
                if left.is_zero() {
                    return Err(self.give_up(error));
                }

                let delay = error.delay(backoff).min(left);
                self.explain_wait(failure, error, left);
                tokio::time::sleep(delay).await;
                backoff = DELAY_MAX.min(backoff * 2);
            }
        };

        let mut outage = self.outage.subscribe();
        let given_up = async { outage.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) };
        tokio::select! {
            biased;
            Some(reason) = given_up => Err(RequestError::Unavailable(reason)),
            result = retries => result,
        }
    }

    fn give_up(&self, error: RequestError) -> RequestError {
        if !self.has_answered.load(Ordering::Relaxed) {
            return error;
        }
        let reason = format!("{:#}", anyhow::Error::new(error));
        self.outage.send_replace(Some(reason.clone()));
        RequestError::Unavailable(reason)
    }

    fn explain_wait(&self, failure: &str, error: RequestError, left: Duration) {
        let mut last = self.last_notice.lock();
        if self.has_answered.load(Ordering::Relaxed) && last.is_none_or(|last| last.elapsed() >= NOTICE_INTERVAL) {
            *last = Some(Instant::now());
            let (error, minutes) = (anyhow::Error::new(error), left.as_secs().div_ceil(60));
            Progress::new().print_line(&format!("{failure}; retrying for up to {minutes} min: {error:#}"));
        }
    }
}

/// Runs an attempt until it has made no progress for the time `limit`.
async fn unless_stalled<T>(
    attempt: impl Future<Output = Result<T, RequestError>>,
    progress: &Notify,
    limit: Duration,
) -> Result<T, RequestError> {
    let stalled = async { while tokio::time::timeout(limit, progress.notified()).await.is_ok() {} };
    tokio::select! {
        biased;
        result = attempt => result,
        () = stalled => Err(RequestError::Stalled(limit)),
    }
}
