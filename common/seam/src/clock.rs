//! Time and tasks. They belong together, because the executor decides when a sleep ends.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::{Either, select};
use tokio::sync::watch;

use crate::sim::Executor;
use crate::task::Task;

/// A moment of wall-clock time, in UTC.
pub type Timestamp = jiff::Timestamp;

/// A moment of monotonic time, as the duration since its world began. Moments of different worlds are not comparable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(Duration);

impl Moment {
    /// The moment at this time since the world began.
    #[must_use]
    pub const fn new(since_start: Duration) -> Self {
        Self(since_start)
    }

    /// Time from `earlier` to this moment; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl std::ops::Add<Duration> for Moment {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

/// A future did not finish within its time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out after {0:?}")]
pub struct Elapsed(pub Duration);

/// Advances the time of a real world, for tests of what happens after a minute over real sockets. See
/// [`crate::Seam::with_adjustable_clock`].
#[derive(Clone, Debug)]
pub struct ClockAdvance(watch::Sender<Duration>);

impl ClockAdvance {
    pub(crate) fn new() -> (Self, watch::Receiver<Duration>) {
        let (sender, offset) = watch::channel(Duration::ZERO);
        (Self(sender), offset)
    }

    /// Advances the time at once; sleeps that end by then wake up.
    pub fn advance(&self, time: Duration) {
        self.0.send_modify(|offset| *offset = offset.saturating_add(time));
    }
}

/// The clock and the executor of tasks.
#[derive(Clone, Debug)]
pub(crate) enum Clock {
    Real {
        began: Instant,
    },
    /// The real clock plus an offset.
    Adjustable {
        began: Instant,
        offset: watch::Receiver<Duration>,
    },
    Simulated(Executor),
}

impl Clock {
    #[allow(clippy::disallowed_methods, reason = "this is the one place where the system is asked for the time")]
    pub(crate) fn real() -> Self {
        Self::Real { began: Instant::now() }
    }

    #[allow(clippy::disallowed_methods, reason = "this is the one place where the system is asked for the time")]
    pub(crate) fn adjustable(offset: watch::Receiver<Duration>) -> Self {
        Self::Adjustable { began: Instant::now(), offset }
    }

    #[allow(clippy::disallowed_methods, reason = "this is the one place where the system is asked for the time")]
    pub(crate) fn now(&self) -> Timestamp {
        match self {
            Self::Real { .. } => Timestamp::now(),
            Self::Adjustable { offset, .. } => {
                Timestamp::now().saturating_add(*offset.borrow()).unwrap_or(Timestamp::MAX)
            }
            Self::Simulated(executor) => executor.now(),
        }
    }

    pub(crate) fn moment(&self) -> Moment {
        match self {
            Self::Real { began } => Moment(began.elapsed()),
            Self::Adjustable { began, offset } => Moment(began.elapsed()) + *offset.borrow(),
            Self::Simulated(executor) => executor.moment(),
        }
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        match self {
            Self::Real { .. } => tokio::time::sleep(time).await,
            // Boxed, so that this case, which only tests need, does not enlarge every future that sleeps.
            Self::Adjustable { offset, .. } => {
                Box::pin(self.sleep_adjustable(self.moment() + time, offset.clone())).await;
            }
            Self::Simulated(executor) => executor.sleep(time).await,
        }
    }

    /// Sleeps until the moment, or until the clock is advanced past it.
    async fn sleep_adjustable(&self, until: Moment, mut offset: watch::Receiver<Duration>) {
        loop {
            offset.mark_unchanged();
            let remaining = until.since(self.moment());
            if remaining.is_zero() {
                return;
            }
            let mut advanced = pin!(offset.changed());
            match select(advanced.as_mut(), pin!(tokio::time::sleep(remaining))).await {
                Either::Left((Ok(()), _)) => {}
                // The clock can't be advanced any more: sleep for the rest.
                Either::Left((Err(_), sleep)) => return sleep.await,
                Either::Right(_) => return,
            }
        }
    }

    pub(crate) async fn timeout<F: Future>(&self, time: Duration, future: F) -> Result<F::Output, Elapsed> {
        match select(pin!(future), pin!(self.sleep(time))).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(((), _)) => Err(Elapsed(time)),
        }
    }

    pub(crate) fn spawn<F>(&self, name: &'static str, future: F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (task, future) = Task::new(name, future);
        match self {
            Self::Real { .. } | Self::Adjustable { .. } => drop(tokio::spawn(future)),
            Self::Simulated(executor) => executor.spawn(future),
        }
        task
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seam;

    /// Longer than any test runs.
    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn advancing_the_clock_wakes_only_sleeps_that_have_ended() {
        let (seam, clock) = Seam::real().with_adjustable_clock();
        let moment = seam.moment();
        let now = seam.now();
        let until = |time| seam.sleep_until(moment + time);
        let first = pin!(until(LONG));
        let second = pin!(until(LONG * 2));
        clock.advance(LONG / 2);
        let Either::Right((_, first)) = select(first, pin!(tokio::task::yield_now())).await else {
            panic!("a sleep ended too early")
        };
        clock.advance(LONG / 2);
        let Either::Left(((), second)) = select(first, second).await else { panic!("the longer sleep ended first") };
        assert!(seam.moment().since(moment) >= LONG && seam.now().duration_since(now).as_secs() >= 3600);
        clock.advance(LONG);
        second.await;
        assert!(seam.timeout(LONG, std::future::ready(())).await.is_ok());
    }
}
