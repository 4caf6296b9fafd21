//! The standard streams of containers and execs.

use std::io;
use std::time::Duration;

use runtime::local::PendingSession;
use runtime_contract::logs::Stream;
use runtime_contract::{ContainerId, Session, StreamOptions};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Container, Phase};
use crate::engine::Engine;
use crate::error::{Error, Result};

/// Maximum number of bytes of one read: what a pipe holds.
const CHUNK_SIZE: usize = 1 << 16;
/// Longest wait for output after a process has ended. Its children may keep the pipes open.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);
/// Maximum number of clients that wait for the start of one container.
const WAITING_CLIENTS_MAX: usize = 64;

/// A client that has attached to a container before its start.
#[derive(Debug)]
pub(crate) struct WaitingClient {
    streams: StreamOptions,
    sender: oneshot::Sender<Session>,
}

/// A waiting client that the container's shim knows.
pub(super) struct AnnouncedClient {
    pending: PendingSession,
    sender: oneshot::Sender<Session>,
}

impl AnnouncedClient {
    /// Gives the client its session, after the container was started. Without one, its connection is closed.
    pub(super) async fn join(self) {
        if let Ok(session) = self.pending.join().await {
            drop(self.sender.send(session));
        }
    }
}

impl Engine {
    /// Attaches to a container. The session comes at once if it runs, and otherwise at its next start.
    pub(crate) async fn attach(
        &self,
        container: &Container,
        streams: StreamOptions,
    ) -> Result<oneshot::Receiver<Session>> {
        let _operation = container.lock().await?;
        let (sender, receiver) = oneshot::channel();
        match container.read(|record| record.state.phase) {
            Phase::Paused => {
                return Err(Error::Conflict(format!(
                    "container {} is paused, unpause the container before attach",
                    container.id
                )));
            }
            Phase::Running | Phase::Restarting => {
                let pending = self.runtime.attach_lossless(&container.running()?.container, streams).await;
                AnnouncedClient { pending: pending.map_err(Error::runtime("attach"))?, sender }.join().await;
            }
            Phase::Created | Phase::Exited => {
                let waiting = &mut container.held().waiting;
                waiting.retain(|client| !client.sender.is_closed());
                if waiting.len() >= WAITING_CLIENTS_MAX {
                    return Err(Error::Conflict(format!(
                        "{WAITING_CLIENTS_MAX} clients wait for this container already"
                    )));
                }
                waiting.push(WaitingClient { streams, sender });
            }
        }
        Ok(receiver)
    }

    /// Tells the shim about the waiting clients of a container that is about to start.
    pub(super) async fn announce_waiting_clients(
        &self,
        container: &Container,
        id: &ContainerId,
    ) -> Result<Vec<AnnouncedClient>> {
        let waiting = std::mem::take(&mut container.held().waiting);
        let mut clients = Vec::new();
        for WaitingClient { streams, sender } in waiting {
            if !sender.is_closed() {
                let pending = self.runtime.attach_lossless(id, streams).await.map_err(Error::runtime("attach"))?;
                clients.push(AnnouncedClient { pending, sender });
            }
        }
        Ok(clients)
    }
}

/// A session, whose outputs are read as one sequence of chunks.
#[derive(Debug)]
pub(crate) struct ProcessStreams {
    pub(crate) session: Session,
    /// The result of the process, and the time from which its output is no longer waited for.
    exit: Option<(io::Result<i32>, Instant)>,
    buffers: [Vec<u8>; 2],
}

impl ProcessStreams {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, exit: None, buffers: [(); 2].map(|()| vec![0; CHUNK_SIZE]) }
    }

    /// Returns the next output; `None` once the process has ended and its output is complete. Cancelling loses nothing.
    pub(crate) async fn next_chunk(&mut self) -> Option<(Stream, &[u8])> {
        let Self { session: Session { stdout, stderr, exit_code, .. }, exit, buffers: [out, err] } = self;
        loop {
            let deadline = exit.as_ref().map(|(_, deadline)| *deadline);
            if deadline.is_some() && stdout.is_none() && stderr.is_none() {
                return None;
            }

            let (stream, length) = tokio::select! {
                biased;
                result = &mut *exit_code, if deadline.is_none() => {
                    *exit = Some((result, Instant::now() + OUTPUT_GRACE));
                    continue;
                }
                length = read(stdout, out) => (Stream::Stdout, length),
                length = read(stderr, err) => (Stream::Stderr, length),
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return None,
            };
            if length > 0 {
                return Some((stream, if stream == Stream::Stdout { &out[..length] } else { &err[..length] }));
            }
        }
    }

    /// Discards the rest of the output, and returns the result of the process.
    pub(crate) async fn finish(mut self) -> io::Result<i32> {
        self.session.stdin = None;
        while self.next_chunk().await.is_some() {}
        self.exit.map_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()), |(result, _)| result)
    }
}

/// Reads an output, and closes it at its end. A closed one never returns.
async fn read(output: &mut Option<impl AsyncRead + Unpin>, buffer: &mut [u8]) -> usize {
    let Some(open) = output else { return std::future::pending().await };
    let length = open.read(buffer).await.unwrap_or(0);
    if length == 0 {
        *output = None;
    }
    length
}
