//! Copies a container's output to its log and to the attached clients.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Instant;

use jiff::Timestamp;
use runtime_contract::ContainerId;
use runtime_contract::logs::{Log, Stream};

use super::attached_pipe::AttachedPipe;
use super::stderr_log::log_message;

/// Most bytes of unseen output that the next client of an interactive container gets: a screen full of wide lines.
const UNSEEN_LIMIT: usize = 16 * 1024;

/// Copies a container's output to its log and to the attached clients.
#[derive(Debug)]
pub(super) struct OutputFanout {
    container: ContainerId,
    log: Log,
    /// Set while log entries cannot be written.
    log_loss: Option<LogLoss>,
    clients: Vec<AttachedClient>,
    /// For each stream of an interactive container: output while no client was attached, and the current line, so that
    /// a new client sees the prompt.
    unseen: Option<[Vec<u8>; 2]>,
}

/// A failure of the log that loses output.
#[derive(Debug)]
struct LogLoss {
    reason: String,
    reported: bool,
}

/// An attached client, identified by its connection.
#[derive(Debug)]
struct AttachedClient {
    connection: u64,
    pipes: [Option<AttachedPipe>; 2],
}

impl OutputFanout {
    /// `interactive` is true for containers whose standard input is kept open: their output waits for clients.
    pub(super) fn new(container: ContainerId, log: Log, interactive: bool) -> Self {
        Self { container, log, log_loss: None, clients: Vec::new(), unseen: interactive.then(Default::default) }
    }

    /// Writes output of a stream to the log and to clients.
    pub(super) fn write(&mut self, stream: Stream, bytes: &[u8]) {
        match (self.log.write(stream, bytes, Timestamp::now()), self.log_loss.is_some()) {
            // Logged once, so that a container that writes a lot on a full disk does not fill the node's own log as
            // well.
            (Err(error), false) => {
                self.log_error("cannot write its log; output is lost", &error);
                self.log_loss = Some(LogLoss { reason: error.to_string(), reported: false });
            }
            (Ok(()), true) => {
                self.log_loss = None;
                log_message(&format!("container {}: its log can be written again", self.container.0));
            }
            (Ok(()), false) | (Err(_), true) => {}
        }
        if let Some(unseen) = &mut self.unseen {
            buffer_unseen(&mut unseen[stream.index()], bytes, !self.clients.is_empty());
        }
        for client in &mut self.clients {
            client.pipes[stream.index()].take_if(|pipe| !pipe.write(bytes));
        }
    }

    /// Returns the reason while the log cannot be written.
    pub(super) fn loss_reason(&self) -> Option<String> {
        self.log_loss.as_ref().map(|loss| loss.reason.clone())
    }

    /// Whether the log has failed since the last call.
    pub(super) fn take_new_loss(&mut self) -> bool {
        self.log_loss.as_mut().is_some_and(|loss| !std::mem::replace(&mut loss.reported, true))
    }

    /// Reopens the log file.
    pub(super) fn reopen_log(&mut self) -> io::Result<()> {
        self.log.reopen()
    }

    /// Attaches a client to the output from now on.
    pub(super) fn attach(&mut self, connection: u64, pipes: [Option<OwnedFd>; 2]) -> io::Result<()> {
        let waits_for_clients = self.unseen.is_some();
        let [stdout, stderr] =
            pipes.map(|pipe| pipe.map(|pipe| AttachedPipe::new(pipe, waits_for_clients)).transpose());
        let mut pipes = [stdout?, stderr?];
        for (pipe, unseen) in pipes.iter_mut().zip(self.unseen.iter_mut().flatten()) {
            if let Some(pipe) = pipe {
                pipe.write(unseen);
                buffer_unseen(unseen, &[], true);
            }
        }
        self.clients.push(AttachedClient { connection, pipes });
        Ok(())
    }

    /// Attaches a client that gets exactly the output from now on, however slowly it reads.
    pub(super) fn attach_lossless(&mut self, connection: u64, pipes: [Option<OwnedFd>; 2]) -> io::Result<()> {
        let [stdout, stderr] = pipes.map(|pipe| pipe.map(AttachedPipe::lossless).transpose());
        self.clients.push(AttachedClient { connection, pipes: [stdout?, stderr?] });
        Ok(())
    }

    /// Removes a client.
    pub(super) fn detach(&mut self, connection: u64) {
        self.clients.retain(|client| client.connection != connection);
    }

    fn pipes(&self) -> impl Iterator<Item = &AttachedPipe> {
        self.clients.iter().flat_map(|client| client.pipes.iter().flatten())
    }

    /// Whether a client must read its pending output before more of the stream is read.
    pub(super) fn is_blocked(&self, stream: Stream) -> bool {
        self.clients
            .iter()
            .any(|client| client.pipes[stream.index()].as_ref().is_some_and(|pipe| pipe.blocked_fd().is_some()))
    }

    /// Returns the pipes that are full.
    pub(super) fn blocked(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.pipes().filter_map(AttachedPipe::blocked_fd)
    }

    /// Returns the time at which a slow client has to be skipped.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.pipes().filter_map(AttachedPipe::deadline).min()
    }

    /// Sends pending output to slow clients.
    pub(super) fn flush(&mut self, now: Instant) {
        for pipe in self.clients.iter_mut().flat_map(|client| &mut client.pipes) {
            pipe.take_if(|pipe| !pipe.flush(now));
        }
    }

    /// Writes the end of the log and of the clients' output, after the container has ended.
    pub(super) fn finish(mut self) {
        if let Err(error) = self.log.finish(Timestamp::now()) {
            self.log_error("cannot write the end of its log", &error);
        }
        for pipe in std::mem::take(&mut self.clients).into_iter().flat_map(|client| client.pipes).flatten() {
            if let Err(error) = pipe.finish() {
                self.log_error("cannot send the end of the output to a client", &error);
            }
        }
    }

    fn log_error(&self, what: &str, error: &io::Error) {
        log_message(&format!("container {}: {what}: {error}", self.container.0));
    }
}

/// Adds output to the buffer. Of output that clients have `seen`, only the unfinished line is kept.
fn buffer_unseen(unseen: &mut Vec<u8>, bytes: &[u8], seen: bool) {
    let last_newline = if seen { bytes.iter().rposition(|byte| *byte == b'\n') } else { None };
    if last_newline.is_some() {
        unseen.clear();
    }
    unseen.extend_from_slice(&bytes[last_newline.map_or(0, |end| end + 1)..]);
    if seen && let Some(end) = unseen.iter().rposition(|byte| *byte == b'\n') {
        drop(unseen.drain(..=end));
    }
    if unseen.len() > UNSEEN_LIMIT {
        drop(unseen.drain(..unseen.len() - UNSEEN_LIMIT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unseen_output_and_the_current_line_are_kept() {
        let mut unseen = Vec::new();
        let mut check = |bytes: &str, seen: bool, expected: &str| {
            buffer_unseen(&mut unseen, bytes.as_bytes(), seen);
            assert_eq!(std::str::from_utf8(&unseen).unwrap(), expected, "after {bytes:?}");
        };
        check("hello\n/ # ", false, "hello\n/ # ");
        check("", true, "/ # ");
        check("ls", true, "/ # ls");
        check("\nbin\n/ # ", true, "/ # ");
        check("late\n", false, "/ # late\n");
        check(&"x".repeat(UNSEEN_LIMIT), false, &"x".repeat(UNSEEN_LIMIT));
    }
}
