//! The end of a session whose client disconnects before the process has ended.
//!
//! Some clients send their input and disconnect without waiting. Before `v5.channel.k8s.io`, that is even the only way to
//! end the input. The process then gets all that was sent, and a limited time to finish.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::exit_status::SessionKind;
use crate::session::{Duplex, StreamOptions};
use crate::stream::Io;

/// Longest wait for the client to disconnect after the end. Closing at once would lose data in flight.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for which a session continues without its client.
const UNATTENDED_MAX: Duration = Duration::from_mins(5);
/// Time for a command to read the rest of its terminal's input. Interactive programs do not end by themselves.
const TERMINAL_GRACE: Duration = Duration::from_secs(10);
/// Time for the rest of an attached client's input to reach a container of another runtime.
const ATTACH_GRACE: Duration = Duration::from_secs(1);

/// The way in which a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disconnect {
    /// The client vanished without having sent any data.
    Vanished,
    /// The client sent data, or announced the end, so it may expect its input to be processed.
    AfterInput,
}

/// Limits of a session that has lost its client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DrainLimits {
    /// Time from the loss of the client.
    pub(crate) total: Duration,
    /// Time from the delivery of the last input.
    pub(crate) after_input: Duration,
}

impl DrainLimits {
    /// Returns the limits for a session. One without standard input has nothing to deliver, and ends at once.
    pub(crate) fn of(kind: SessionKind, options: StreamOptions) -> Self {
        let after_input = match kind {
            SessionKind::Attach => ATTACH_GRACE,
            SessionKind::Exec if options.tty => TERMINAL_GRACE,
            SessionKind::Exec => UNATTENDED_MAX,
        };
        Self { total: if options.stdin { UNATTENDED_MAX } else { Duration::ZERO }, after_input }
    }
}

/// Watches the connection of a session, and decides when the session ends.
#[derive(Debug)]
pub(crate) struct SessionWatch {
    limits: DrainLimits,
    write_failed: Arc<Notify>,
    input_delivered: Notify,
}

impl SessionWatch {
    /// Returns the watch, and the connection to use instead of `io`.
    pub(crate) fn new(io: impl Duplex + 'static, limits: DrainLimits) -> (Self, impl Duplex + 'static) {
        let write_failed = Arc::new(Notify::new());
        let io = DrainingIo { io: Box::new(io), is_broken: false, write_failed: Arc::clone(&write_failed) };
        (Self { limits, write_failed, input_delivered: Notify::new() }, io)
    }

    /// Records that the process has been given all of its input.
    pub(crate) fn input_delivered(&self) {
        self.input_delivered.notify_one();
    }

    /// Drives the connection and the session until both have ended, or a limit is reached.
    pub(crate) async fn run(
        &self,
        connection: impl Future<Output = io::Result<Disconnect>>,
        session: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        // In a box, so that the connection can be closed before the session ends.
        let mut connection = Box::pin(connection);
        let mut session = pin!(session);
        // A process that does not read hides the end of the connection behind unread input. Only a write reveals it.
        let abandoned = async {
            self.write_failed.notified().await;
            sleep(self.limits.total).await;
        };
        let disconnect = tokio::select! {
            disconnect = &mut connection => disconnect?,
            () = abandoned => return Err(io::ErrorKind::BrokenPipe.into()),
            result = &mut session => {
                result?;
                return timeout(CLOSE_TIMEOUT, connection).await.map_or(Ok(()), |closed| closed.map(drop));
            }
        };
        drop(connection);
        if disconnect == Disconnect::Vanished || self.limits.total.is_zero() {
            return Ok(());
        }

        let grace = async {
            self.input_delivered.notified().await;
            sleep(self.limits.after_input).await;
        };
        // The session's result is an error, because nobody receives its exit code.
        let finished = async {
            tokio::select! {
                _ = session => {}
                () = grace => {}
            }
        };
        Ok(timeout(self.limits.total, finished).await?)
    }
}

/// A connection that stays readable after the client has disconnected: what it sent may still be on its way. Writes are
/// then discarded, and a reset counts as the end of the data.
struct DrainingIo {
    io: Io,
    is_broken: bool,
    write_failed: Arc<Notify>,
}

impl DrainingIo {
    /// Runs a write operation, or returns `discarded` if the connection cannot be written any more.
    fn write_or<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(Pin<&mut Io>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if !self.is_broken {
            if let Ok(written) = ready!(write(Pin::new(&mut self.io))) {
                return Poll::Ready(Ok(written));
            }
            self.is_broken = true;
            self.write_failed.notify_one();
        }
        Poll::Ready(Ok(discarded))
    }
}

impl AsyncRead for DrainingIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer).map(|read| read.or(Ok(())))
    }
}

impl AsyncWrite for DrainingIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write_or(bytes.len(), |io| io.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_or((), |io| io.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_or((), |io| io.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    const SHORT: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_process_that_never_ends_is_given_up() {
        let watch = |total, after_input| SessionWatch::new(duplex(1).0, DrainLimits { total, after_input });
        let closed = || ready(Ok(Disconnect::AfterInput));

        let (unread, _) = watch(SHORT, Duration::MAX);
        assert_eq!(unread.run(closed(), pending()).await.unwrap_err().kind(), io::ErrorKind::TimedOut);

        let (interactive, _) = watch(Duration::MAX, SHORT);
        interactive.input_delivered();
        interactive.run(closed(), pending()).await.unwrap();

        let (blocked, mut io) = watch(SHORT, Duration::MAX);
        io.write_all(b"ping").await.unwrap();
        assert_eq!(blocked.run(pending(), pending()).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
