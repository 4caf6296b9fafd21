//! The agent's end of the socket to the zygote.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use parking_lot::Mutex;

use super::{ZygoteError, io_error};
use crate::protocol::{VERSION, ZygoteReply, ZygoteRequest};
use crate::{sys, wire};

/// Maximum size of a reply.
const REPLY_LIMIT: usize = 16 * 1024;

/// A reply, and the descriptor that came with it.
type Reply = (ZygoteReply, Option<OwnedFd>);

/// A connection to a zygote, which answers its requests in order.
#[derive(Debug)]
pub(super) struct Connection {
    socket: UnixDatagram,
    /// Number of requests whose reply has not been received.
    unanswered: Mutex<usize>,
}

impl Connection {
    /// Creates a connection that waits for a reply for at most `timeout`, and the zygote's end of it.
    pub(super) fn pair(timeout: Duration) -> io::Result<(Arc<Self>, OwnedFd)> {
        let (agent_end, zygote_end) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        let socket = UnixDatagram::from(agent_end);
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok((Arc::new(Self { socket, unanswered: Mutex::new(0) }), zygote_end))
    }

    /// Sends a request and waits for its reply, on a thread for blocking work.
    pub(super) async fn exchange(
        self: &Arc<Self>,
        request: ZygoteRequest,
        descriptor: Option<Arc<OwnedFd>>,
    ) -> Result<Reply, ZygoteError> {
        let connection = Arc::clone(self);
        let joined = tokio::task::spawn_blocking(move || connection.exchange_blocking(&request, descriptor.as_deref()));
        joined.await.map_err(|error| io_error("run a blocking task")(io::Error::other(error)))?
    }

    fn exchange_blocking(&self, request: &ZygoteRequest, descriptor: Option<&OwnedFd>) -> Result<Reply, ZygoteError> {
        // The lock is taken on this thread, because it goes on waiting when the caller's future is dropped.
        let mut unanswered = self.unanswered.lock();
        let frame = wire::encode(request, VERSION)?;
        sys::send_with_fds(self.socket.as_fd(), &frame, descriptor.map(AsFd::as_fd).as_slice())
            .map_err(io_error("send a request to the zygote"))?;
        *unanswered += 1;

        let mut buffer = vec![0; REPLY_LIMIT];
        loop {
            let (length, mut descriptors) =
                sys::receive(self.socket.as_fd(), &mut buffer).map_err(io_error("receive the zygote's reply"))?;
            *unanswered -= 1;
            // Earlier replies belong to requests that timed out.
            if *unanswered == 0 {
                let (reply, _) = wire::decode(&buffer[..length], VERSION..=VERSION)?.ok_or(ZygoteError::Ended)?;
                return Ok((reply, descriptors.pop()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use nix::sys::signal::{Signal, kill};
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;

    /// Asks for a shim, and returns its process id.
    fn fork(connection: &Connection) -> Result<u32, ZygoteError> {
        match connection.exchange_blocking(&ZygoteRequest::Fork { pod: "/pod".into() }, None)? {
            (ZygoteReply::Forked { pid }, _) => Ok(pid),
            (other, _) => panic!("{other:?}"),
        }
    }

    fn reply(zygote_end: &OwnedFd, pid: u32) {
        let frame = wire::encode(&ZygoteReply::Forked { pid }, VERSION).unwrap();
        sys::send_with_fds(zygote_end.as_fd(), &frame, &[]).unwrap();
    }

    #[tokio::test]
    async fn a_signal_does_not_end_the_wait_for_a_reply() {
        let _handler = signal(SignalKind::child()).unwrap();
        let (connection, zygote_end) = Connection::pair(Duration::from_mins(1)).unwrap();
        let (sender, receiver) = mpsc::channel();
        let caller = thread::spawn(move || {
            sender.send(nix::unistd::gettid()).unwrap();
            fork(&connection)
        });

        // Linux delivers a signal that is sent to a thread's id to that thread.
        let thread_id = receiver.recv().unwrap();
        for _ in 0..50 {
            kill(thread_id, Signal::SIGCHLD).unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        reply(&zygote_end, 7);
        assert_eq!(caller.join().unwrap().unwrap(), 7);
    }

    #[test]
    fn a_late_reply_is_not_taken_for_that_to_the_next_request() {
        let (connection, zygote_end) = Connection::pair(Duration::from_millis(10)).unwrap();
        assert_eq!(fork(&connection).unwrap_err().to_string(), "receive the zygote's reply");

        reply(&zygote_end, 1);
        reply(&zygote_end, 2);
        assert_eq!(fork(&connection).unwrap(), 2);
    }
}
