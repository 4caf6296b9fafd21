//! The pipe for one output of a container to an attached client.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

/// Longest wait of an interactive container for a client that does not read: a suspended client may continue.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Pipe size in bytes for clients of other containers, which do not wait: the most that a node allows to every user
/// (`pipe-max-size`).
const PIPE_SIZE: i32 = 1 << 20;

/// A pipe to a client. Output that the client does not read in time is skipped, and a notice says so.
#[derive(Debug)]
pub(super) struct AttachedPipe {
    pipe: OwnedFd,
    /// Whether the container waits for the client.
    container_waits: bool,
    /// Longest wait for the client; unlimited if absent.
    timeout: Option<Duration>,
    /// Output that the client has not read yet, and the time of its last read.
    pending: Option<(Vec<u8>, Instant)>,
    /// Skipped bytes since the last notice.
    skipped: usize,
}

impl AttachedPipe {
    pub(super) fn new(pipe: OwnedFd, patient: bool) -> io::Result<Self> {
        let flags = OFlag::from_bits_retain(fcntl(&pipe, FcntlArg::F_GETFL)?);
        fcntl(&pipe, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
        if !patient {
            // With a smaller pipe, more is skipped.
            fcntl(&pipe, FcntlArg::F_SETPIPE_SZ(PIPE_SIZE)).unwrap_or_default();
        }
        Ok(Self { pipe, container_waits: patient, timeout: Some(CLIENT_TIMEOUT), pending: None, skipped: 0 })
    }

    /// Creates a pipe whose client gets all output: the container waits until the client reads or disconnects.
    pub(super) fn lossless(pipe: OwnedFd) -> io::Result<Self> {
        Ok(Self { timeout: None, ..Self::new(pipe, true)? })
    }

    /// Returns the pipe if it is full.
    pub(super) fn blocked_fd(&self) -> Option<BorrowedFd<'_>> {
        self.pending.as_ref().map(|_| self.pipe.as_fd())
    }

    /// Returns the time at which pending output is skipped.
    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(self.pending.as_ref()?.1 + self.timeout?)
    }

    /// Sends output to the client; returns `false` if the client has closed its end.
    pub(super) fn write(&mut self, bytes: &[u8]) -> bool {
        if let Some((pending, _)) = &mut self.pending {
            pending.extend_from_slice(bytes);
            return true;
        }
        if self.skipped > 0 {
            let notice = format!("\r\n[{} bytes were dropped: this client reads too slowly]\r\n", self.skipped);
            match self.send(notice.as_bytes()) {
                Ok(0) => {
                    self.skipped += bytes.len();
                    return true;
                }
                Ok(_) => self.skipped = 0,
                Err(_) => return false,
            }
        }
        let Ok(sent) = self.send(bytes) else { return false };
        let rest = &bytes[sent..];
        if self.container_waits && !rest.is_empty() {
            self.pending = Some((rest.to_vec(), Instant::now()));
        } else {
            self.skipped += rest.len();
        }
        true
    }

    /// Sends pending output; returns `false` if the client has closed its end.
    pub(super) fn flush(&mut self, now: Instant) -> bool {
        let Some((mut pending, since)) = self.pending.take() else { return true };
        match self.send(&pending) {
            Err(_) => return false,
            Ok(0) if self.timeout.is_some_and(|timeout| since + timeout <= now) => self.skipped += pending.len(),
            Ok(0) => self.pending = Some((pending, since)),
            Ok(sent) => {
                drop(pending.drain(..sent));
                self.pending = Some((pending, now)).filter(|(rest, _)| !rest.is_empty());
            }
        }
        true
    }

    /// Enlarges the pipe for the pending output after the container has ended. It is no more than a pipe holds.
    pub(super) fn finish(mut self) -> io::Result<()> {
        let Some((pending, _)) = self.pending.take() else { return Ok(()) };
        // A page may contain a single byte if many small pieces were written.
        let size = fcntl(&self.pipe, FcntlArg::F_GETPIPE_SZ)?
            .saturating_add(i32::try_from(pending.len() * 2).unwrap_or(i32::MAX));
        fcntl(&self.pipe, FcntlArg::F_SETPIPE_SZ(size))?;
        let sent = self.send(&pending)?;
        if sent == pending.len() { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    /// Writes as many bytes as fit in the pipe.
    fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut sent = 0;
        while sent < bytes.len() {
            match nix::unistd::write(&self.pipe, &bytes[sent..]) {
                Ok(length) => sent += length,
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(sent)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read;

    use super::*;

    fn pipe_to_client(container_waits: bool) -> (File, AttachedPipe) {
        let (read, write) = nix::unistd::pipe().unwrap();
        (read.into(), AttachedPipe::new(write, container_waits).unwrap())
    }

    fn take(pipe: &mut File, length: usize) -> Vec<u8> {
        let mut taken = vec![0; length];
        pipe.read_exact(&mut taken).unwrap();
        taken
    }

    #[test]
    fn an_interactive_container_waits_for_a_slow_client() {
        let (mut client, mut pipe) = pipe_to_client(true);
        let text: Vec<u8> = (0..100_000_u32).map(|number| number.to_le_bytes()[0]).collect();
        assert!(pipe.write(&text));
        assert!(pipe.blocked_fd().is_some());
        let mut taken = take(&mut client, 50_000);
        assert!(pipe.flush(Instant::now()));
        assert!(pipe.write(b"last"));
        pipe.finish().unwrap();
        client.read_to_end(&mut taken).unwrap();
        assert_eq!(taken, [&text, b"last".as_slice()].concat());
    }

    #[test]
    fn the_wait_for_a_client_has_a_timeout() {
        let (mut client, mut pipe) = pipe_to_client(true);
        assert!(pipe.write(&vec![b'x'; capacity(&pipe) + 100]));
        let later = pipe.deadline().unwrap();
        assert!(pipe.flush(later));
        assert!(pipe.blocked_fd().is_none(), "the container continues");
        check_notice(&mut client, pipe);
    }

    #[test]
    fn a_server_does_not_wait_for_clients() {
        let (mut client, mut pipe) = pipe_to_client(false);
        assert!(pipe.write(&vec![b'x'; capacity(&pipe) + 100]));
        assert!(pipe.blocked_fd().is_none());
        check_notice(&mut client, pipe);
    }

    fn capacity(pipe: &AttachedPipe) -> usize {
        usize::try_from(fcntl(&pipe.pipe, FcntlArg::F_GETPIPE_SZ).unwrap()).unwrap()
    }

    /// Checks the notice after 100 bytes did not fit.
    fn check_notice(client: &mut File, mut pipe: AttachedPipe) {
        assert!(pipe.write(b"lost"));
        let length = capacity(&pipe);
        assert_eq!(take(client, length), vec![b'x'; length]);
        assert!(pipe.write(b"found"));
        drop(pipe);
        let mut rest = String::new();
        client.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "\r\n[104 bytes were dropped: this client reads too slowly]\r\nfound");
    }

    #[test]
    fn writing_to_a_closed_client_fails() {
        let (client, mut pipe) = pipe_to_client(true);
        drop(client);
        assert!(!pipe.write(b"x"));
    }
}
