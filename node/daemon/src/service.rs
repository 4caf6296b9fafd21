//! The side of a daemon's process: it obeys the agent that is connected, and keeps serving while there is none.

use std::future::pending;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use nix::sys::socket::{SockaddrStorage, getsockname};
use std_ext::error_chain;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, watch};

use crate::frame::{self, Frame, Kind};
use crate::{Configuration, DaemonError, Sockets};

/// Wait after a failure to accept the agent, such as too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The reason why a [`Service`] refuses a configuration.
pub type ServiceError = Box<dyn std::error::Error + Send + Sync>;

/// The server in a daemon's process.
pub trait Service {
    /// Serves this configuration, and exactly these sockets, from now on. A socket that stays is the same [`Arc`] as
    /// before. Other processes may share the sockets, so they must be closed but never shut down.
    ///
    /// # Errors
    /// If the configuration cannot be used. The previous one must then stay in effect.
    fn configure(&mut self, data: &[u8], sockets: &Sockets) -> Result<(), ServiceError>;

    /// Closes the sockets. The future completes when everything that was accepted is finished. Later configurations have no
    /// sockets.
    fn drain(&mut self) -> BoxFuture<'static, ()>;

    /// Watches the state that the agent should know.
    fn reports(&self) -> watch::Receiver<Vec<u8>>;

    /// Returns the metrics in Prometheus' text format.
    fn metrics(&self) -> String;
}

/// Runs a service until it is drained. The control socket is standard input. If `is_ephemeral`, it ends with the agent.
///
/// # Errors
/// If standard input is not a listening socket.
pub fn serve(service: &mut dyn Service, is_ephemeral: bool) -> LocalBoxFuture<'_, Result<(), DaemonError>> {
    Box::pin(async move {
        let listener = control_socket().map_err(DaemonError::io("open the control socket"))?;
        let drained = Arc::new(Notify::new());
        let mut state = State { service, configuration: None, is_draining: false, drained: Arc::clone(&drained) };
        tokio::select! {
            () = drained.notified() => {}
            () = state.follow_agents(&listener, is_ephemeral) => {}
        }
        Ok(())
    })
}

fn control_socket() -> io::Result<UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => tracing::warn!(%error, "cannot accept the agent's connection; retrying"),
        }
        tokio::time::sleep(ACCEPT_RETRY).await;
    }
}

struct State<'a> {
    service: &'a mut dyn Service,
    /// The configuration in effect, for the next agent. A draining process has none.
    configuration: Option<Configuration>,
    is_draining: bool,
    drained: Arc<Notify>,
}

impl State<'_> {
    /// Serves one agent after the other. Returns if the process has nothing to serve without an agent.
    async fn follow_agents(&mut self, listener: &UnixListener, is_ephemeral: bool) {
        let mut stream = accept(listener).await;
        loop {
            stream = tokio::select! {
                Err(error) = self.follow(stream) => {
                    if is_ephemeral || (self.configuration.is_none() && !self.is_draining) {
                        return;
                    }
                    tracing::debug!(%error, "the agent has disconnected; serving the last configuration");
                    accept(listener).await
                }
                newer = accept(listener) => newer,
            };
        }
    }

    /// Serves an agent until the connection fails.
    async fn follow(&mut self, stream: UnixStream) -> io::Result<()> {
        let (reader, mut writer) = stream.into_split();
        if let Some(configuration) = &self.configuration {
            frame::write_configuration(&mut writer, configuration).await?;
        }
        frame::write(&mut writer, Kind::Hello, &[]).await?;

        let (writer, mut reports) = (Mutex::new(writer), self.service.reports());
        let send_reports = async {
            loop {
                send_report(&mut *writer.lock().await, &mut reports).await?;
                if reports.changed().await.is_err() {
                    return pending().await;
                }
            }
        };
        tokio::select! {
            failed = send_reports => failed,
            failed = self.answer_requests(reader, &writer) => failed,
        }
    }

    async fn answer_requests(&mut self, mut reader: OwnedReadHalf, writer: &Mutex<OwnedWriteHalf>) -> io::Result<()> {
        let mut reports = self.service.reports();
        loop {
            let (request, sockets) = frame::read_with_sockets(&mut reader).await?;
            let (kind, mut body) = match self.answer(request, sockets) {
                Ok(body) => (Kind::Done, body),
                Err(error) => (Kind::Failed, error_chain(&*error).into_bytes()),
            };
            body.truncate(kind.length_max());

            let mut writer = writer.lock().await;
            send_report(&mut writer, &mut reports).await?;
            frame::write(&mut writer, kind, &body).await?;
        }
    }

    fn answer(&mut self, request: Frame, sockets: Sockets) -> Result<Vec<u8>, ServiceError> {
        match request.kind {
            Kind::Configuration if self.is_draining => self.service.configure(&request.body, &Sockets::new())?,
            Kind::Configuration => {
                let sockets = self.reuse_sockets(sockets);
                self.service.configure(&request.body, &sockets)?;
                self.configuration = Some(Configuration { data: Arc::new(request.body), sockets });
            }
            Kind::Drain => self.drain(Duration::from_secs(u64::from_be_bytes(request.body.as_slice().try_into()?))),
            Kind::Metrics => return Ok(self.service.metrics().into_bytes()),
            Kind::Socket | Kind::Hello | Kind::Done | Kind::Failed | Kind::Report => {
                return Err(request.unexpected().into());
            }
        }
        Ok(Vec::new())
    }

    /// Keeps the descriptors that the service has already. A socket is the same if its name and its address are.
    fn reuse_sockets(&self, mut sockets: Sockets) -> Sockets {
        let address = |socket: &OwnedFd| getsockname::<SockaddrStorage>(socket.as_raw_fd()).ok();
        for (name, known) in self.configuration.iter().flat_map(|configuration| &configuration.sockets) {
            if let Some(socket) = sockets.get_mut(name).filter(|socket| address(socket) == address(known)) {
                *socket = Arc::clone(known);
            }
        }
        sockets
    }

    fn drain(&mut self, limit: Duration) {
        if std::mem::replace(&mut self.is_draining, true) {
            return;
        }
        self.configuration = None;
        let (finished, drained) = (self.service.drain(), Arc::clone(&self.drained));
        tokio::spawn(async move {
            if tokio::time::timeout(limit, finished).await.is_err() {
                tracing::warn!("closing the connections that are still open {limit:?} after this process was replaced");
            }
            drained.notify_one();
        });
    }
}

async fn send_report(writer: &mut OwnedWriteHalf, reports: &mut watch::Receiver<Vec<u8>>) -> io::Result<()> {
    let report = reports.borrow_and_update().clone();
    if let Err(error) = Kind::Report.check_length(report.len()) {
        tracing::warn!(%error, "cannot send a report to the agent");
        return Ok(());
    }
    frame::write(writer, Kind::Report, &report).await
}
