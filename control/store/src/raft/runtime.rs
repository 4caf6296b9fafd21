//! openraft's async runtime: tokio, or the simulated world.
//!
//! openraft calls functions without a receiver for time, tasks and randomness, so this looks up the executor of the
//! calling code.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, Either, FutureExt};
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use seam::sim::Executor;
use seam::{Moment, Random};
use tokio::sync::oneshot;

/// Runs openraft on tokio, or in the simulation that runs the caller.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

/// A task ended without a result.
#[derive(Debug, thiserror::Error)]
#[error("a task of the replicated log ended early: {why}")]
pub(crate) struct TaskError {
    why: String,
    panicked: bool,
}

/// Waits for the result of a task.
#[derive(Debug)]
pub(crate) enum TaskHandle<T> {
    Real(tokio::task::JoinHandle<T>),
    Simulated(oneshot::Receiver<T>),
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Real(task) => Pin::new(task)
                .poll(context)
                .map(|result| result.map_err(|error| TaskError { panicked: error.is_panic(), why: error.to_string() })),
            Self::Simulated(task) => Pin::new(task)
                .poll(context)
                .map(|result| result.map_err(|_| TaskError { panicked: false, why: "its host was killed".to_owned() })),
        }
    }
}

type Sleep = Either<tokio::time::Sleep, BoxFuture<'static, ()>>;

/// A future with a deadline.
pub(crate) struct Timeout<F> {
    future: Pin<Box<F>>,
    deadline: Pin<Box<Sleep>>,
}

/// The deadline passed first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeadlineExceeded;

impl fmt::Display for DeadlineExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not done in time")
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, DeadlineExceeded>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.deadline.as_mut().poll(context).map(|()| Err(DeadlineExceeded)),
        }
    }
}

/// A moment of monotonic time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

/// Offset of the clock, so that openraft can subtract durations right after the start.
const CLOCK_OFFSET: Duration = Duration::from_secs(1 << 32);

static CLOCK_START: LazyLock<TokioInstant> = LazyLock::new(<TokioInstant as openraft::Instant>::now);

impl openraft::Instant for Instant {
    fn now() -> Self {
        let elapsed = match Executor::current() {
            Some(world) => world.moment().since(Moment::default()),
            None => {
                let start = *CLOCK_START;
                <TokioInstant as openraft::Instant>::now() - start
            }
        };
        Self(CLOCK_OFFSET + elapsed)
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        self.0.checked_add(time).map(Self)
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        self.0.checked_sub(time).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(time))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, time: Duration) {
        *self = *self - time;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = TaskHandle<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = DeadlineExceeded;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = Random;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> TaskHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let Some(world) = Executor::current() else { return TaskHandle::Real(TokioRuntime::spawn(future)) };
        let (sender, receiver) = oneshot::channel();
        // Most callers don't wait for the result.
        world.spawn(future.map(|output| drop(sender.send(output))));
        TaskHandle::Simulated(receiver)
    }

    fn sleep(time: Duration) -> Sleep {
        match Executor::current() {
            Some(world) => Either::Right(async move { world.sleep(time).await }.boxed()),
            None => Either::Left(TokioRuntime::sleep(time)),
        }
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Self::sleep(deadline - <Instant as openraft::Instant>::now())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(time: Duration, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), deadline: Box::pin(Self::sleep(time)) }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Instant, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), deadline: Box::pin(Self::sleep_until(deadline)) }
    }

    fn is_panic(error: &TaskError) -> bool {
        error.panicked
    }

    fn thread_rng() -> Random {
        Executor::current().map_or_else(Random::real, |world| world.random().clone())
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
