//! Retries of the requests to one bucket.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use std_ext::error_chain;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::error::RequestError;

/// Minimum time between two lines that say why a command waits.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// The delays and the limit of retries.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The delay begins at `delay_min`, and is multiplied by `growth` after each retry.
    pub(super) delay_min: Duration,
    pub(super) growth: u32,
    /// It also limits `Retry-After`.
    pub(super) delay_max: Duration,
    pub(super) limit: Limit,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    /// A number of retries for each request. The transport limits the time of an attempt.
    Retries(u32),
    /// A time. Once a request has used it up, all requests of the client fail. `notify` gets the reasons for waiting.
    Time { timeouts: Timeouts, notify: fn(&str) },
}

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

impl RetryPolicy {
    /// Two quick retries, for a caller that is waiting. The transport must limit the time of each attempt.
    pub const BRIEF: Self = Self {
        delay_min: Duration::from_millis(100),
        growth: 5,
        delay_max: Duration::from_secs(2),
        limit: Limit::Retries(2),
    };

    /// Waits for a server as long as restic does, and passes `notify` a line that says why. Once a request has used up that
    /// time, all others fail too, so the client should serve only one command.
    #[must_use]
    pub fn patient(notify: fn(&str)) -> Self {
        Self {
            delay_min: Duration::from_millis(250),
            growth: 2,
            delay_max: Duration::from_mins(1),
            limit: Limit::Time { timeouts: Timeouts::OUTAGE, notify },
        }
    }

    /// Returns the delay after an error. `retries` counts those so far.
    pub(super) fn delay(&self, retries: u32, error: &RequestError) -> Duration {
        let backoff = self.delay_min.saturating_mul(self.growth.saturating_pow(retries));
        let requested = if let RequestError::Status { retry_after, .. } = error { *retry_after } else { None };
        requested.unwrap_or_default().max(backoff).min(self.delay_max)
    }
}

/// The knowledge about a server that all requests to it share.
pub(super) struct Retrier {
    policy: RetryPolicy,
    has_answered: AtomicBool,
    /// The last error of the request that has used up its time. It ends all others.
    outage: watch::Sender<Option<String>>,
    last_notice: Mutex<Option<Instant>>,
}

impl Retrier {
    pub(super) fn new(policy: RetryPolicy) -> Self {
        Self {
            policy,
            has_answered: AtomicBool::new(false),
            outage: watch::Sender::new(None),
            last_notice: Mutex::default(),
        }
    }

    /// Records that the server has sent a response, whichever status it has.
    pub(super) fn record_response(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }

    fn current(&self, timeouts: Timeouts) -> Timeouts {
        if self.has_answered.load(Ordering::Relaxed) { timeouts } else { Timeouts::FIRST_CONTACT }
    }

    /// Repeats an idempotent request until it succeeds or fails for good. An attempt notifies `progress` whenever it has
    /// transferred data. `failure` says what has failed, such as "cannot list …".
    pub(super) async fn run<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        failure: &str,
        progress: &Notify,
        attempt: impl Fn() -> F,
    ) -> Result<T, RequestError> {
        let attempts = async {
            let (mut retries, mut first_failure) = (0, None);
            loop {
                let error = match self.unless_stalled(attempt(), progress).await {
                    Err(error) if error.is_transient() => error,
                    result => return result,
                };
                let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
                let delay = self.next_delay(failure, error, retries, waited)?;
                tokio::time::sleep(delay).await;
                retries += 1;
            }
        };

        let mut outage = self.outage.subscribe();
        let given_up = async { outage.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) };
        tokio::select! {
            biased;
            Some(reason) = given_up => Err(RequestError::Unavailable(reason)),
            result = attempts => result,
        }
    }

    /// Returns the delay before the next attempt, or the final error if the limit is reached.
    fn next_delay(
        &self,
        failure: &str,
        error: RequestError,
        retries: u32,
        waited: Duration,
    ) -> Result<Duration, RequestError> {
        let delay = self.policy.delay(retries, &error);
        match self.policy.limit {
            Limit::Retries(max) if retries < max => Ok(delay),
            Limit::Retries(_) => Err(error),
            Limit::Time { timeouts, notify } => {
                let left = self.current(timeouts).retry.saturating_sub(waited);
                if left.is_zero() {
                    return Err(self.give_up(error));
                }
                if self.is_notice_due() {
                    let minutes = left.as_secs().div_ceil(60);
                    notify(&format!("{failure}; retrying for up to {minutes} min: {}", error_chain(&error)));
                }
                Ok(delay.min(left))
            }
        }
    }

    fn give_up(&self, error: RequestError) -> RequestError {
        if !self.has_answered.load(Ordering::Relaxed) {
            return error;
        }
        let reason = error_chain(&error);
        self.outage.send_replace(Some(reason.clone()));
        RequestError::Unavailable(reason)
    }

    /// Whether to say now why a request waits. If so, the next interval begins.
    fn is_notice_due(&self) -> bool {
        let mut last = self.last_notice.lock();
        let is_due =
            self.has_answered.load(Ordering::Relaxed) && last.is_none_or(|last| last.elapsed() >= NOTICE_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Runs an attempt until it has made no progress for too long.
    async fn unless_stalled<T>(
        &self,
        attempt: impl Future<Output = Result<T, RequestError>>,
        progress: &Notify,
    ) -> Result<T, RequestError> {
        let stalled = async {
            let Limit::Time { timeouts, .. } = self.policy.limit else { return std::future::pending().await };
            let limit = self.current(timeouts).stall;
            while tokio::time::timeout(limit, progress.notified()).await.is_ok() {}
            limit
        };
        tokio::select! {
            biased;
            result = attempt => result,
            limit = stalled => Err(RequestError::Stalled(limit)),
        }
    }
}
