//! The agent's connection to one process of a daemon.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::stat::Mode;
use processes::{OWN_BINARY, Process, boot_id};
use std_ext::error_chain;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::frame::{self, Frame, Kind};
use crate::records::{Record, Records};
use crate::{Configuration, DaemonConfig, DaemonError, DaemonSpec, Launch, ROLE, Reports};

/// Time within which a process must greet the agent. It is short, because the start of the node may wait for it.
const GREETING_TIMEOUT: Duration = Duration::from_secs(15);
/// Time within which a process must answer a request; then it is killed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a process may outlive its drain timeout; then it is killed.
const DRAIN_SLACK: Duration = Duration::from_secs(10);
/// Maximum number of requests that wait for a process.
const QUEUE_MAX: usize = 8;
/// Maximum length of a log line. Longer ones are split.
const LINE_MAX: u64 = 16 << 10;

/// The state that the processes of a daemon share.
#[derive(Debug)]
pub(crate) struct Context {
    pub config: DaemonConfig,
    pub spec: DaemonSpec,
    pub records: Records,
    pub reports: watch::Sender<Reports>,
    /// Notified when a process has exited.
    pub exited: Notify,
}

/// A request to a process.
#[derive(Debug)]
pub(crate) enum Request {
    Configure(Configuration),
    Drain,
    Metrics,
}

type Response = Result<Vec<u8>, DaemonError>;

/// The requests that wait for a process.
struct Requests {
    queue: mpsc::Receiver<(Request, oneshot::Sender<Response>)>,
    drain: Arc<Notify>,
}

impl Requests {
    /// Returns the next request, or `None` if there can be no more. A drain comes first, because the configuration that
    /// follows it has no sockets, and would close the ports of a process that still keeps its connections alive.
    async fn next(&mut self) -> Option<(Request, oneshot::Sender<Response>)> {
        tokio::select! {
            biased;
            () = self.drain.notified() => Some((Request::Drain, oneshot::channel().0)),
            next = self.queue.recv() => next,
        }
    }
}

/// A process. It keeps running when this is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    record: Arc<Record>,
    requests: mpsc::Sender<(Request, oneshot::Sender<Response>)>,
    drain: Arc<Notify>,
}

impl Instance {
    /// Starts a process. It exits by itself if the agent ends before configuring it.
    pub(crate) async fn start(context: &Arc<Context>, number: u64) -> Result<Self, DaemonError> {
        let (record, stream) = spawn(context, number).inspect_err(|_| context.records.remove(number))?;
        Ok(Self::connect(context, number, record, Ok(stream)).await?.0)
    }

    /// Connects to the process of an earlier agent, and returns it with its configuration, unless it is draining.
    pub(crate) async fn adopt(
        context: &Arc<Context>,
        number: u64,
        record: Record,
    ) -> Result<(Self, Option<Configuration>), DaemonError> {
        if let Err(error) = relay_log(context, number) {
            tracing::warn!(daemon = context.spec.name, %error, "cannot read the log of a process");
        }
        let stream = context.records.with_socket(number, |path| UnixStream::connect(path));
        Self::connect(context, number, record, stream).await
    }

    /// Reads the greeting. A process that sends none is killed, because it would keep its ports.
    async fn connect(
        context: &Arc<Context>,
        number: u64,
        record: Record,
        stream: io::Result<UnixStream>,
    ) -> Result<(Self, Option<Configuration>), DaemonError> {
        let record = Arc::new(record);
        let greeted = timeout(GREETING_TIMEOUT, read_greeting(stream)).await;
        let greeted = greeted.map_err(|_| DaemonError::Timeout(GREETING_TIMEOUT));
        let (reader, writer, configuration) = match greeted.and_then(|greeted| greeted.map_err(connection_error)) {
            Ok(greeted) => greeted,
            Err(error) => {
                remove(context, number, record).await;
                return Err(error);
            }
        };
        let ((requests, queue), drain) = (mpsc::channel(QUEUE_MAX), Arc::new(Notify::new()));
        let waiting = Requests { queue, drain: Arc::clone(&drain) };
        tokio::spawn(run(Arc::clone(context), number, Arc::clone(&record), (reader, writer), waiting));
        Ok((Self { record, requests, drain }, configuration))
    }

    /// Sends a request, and waits for the response. A cancelled request may still be carried out.
    pub(crate) async fn request(&self, request: Request) -> Response {
        let (sender, response) = oneshot::channel();
        self.requests.send((request, sender)).await.map_err(|_| DaemonError::Exited)?;
        response.await.unwrap_or(Err(DaemonError::Exited))
    }

    /// Sends a request without waiting for the response. It is lost if the process has too many unanswered ones.
    pub(crate) fn notify(&self, request: Request) {
        drop(self.requests.try_send((request, oneshot::channel().0)));
    }

    /// Asks the process to finish its connections and exit. It is killed if that takes too long.
    pub(crate) fn drain(&self) {
        self.drain.notify_one();
    }

    pub(crate) fn process_id(&self) -> i32 {
        self.record.process.id()
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.requests.is_closed()
    }

    /// See [`Launch::identity`].
    pub(crate) fn identity(&self) -> &str {
        &self.record.identity
    }
}

/// Executes the binary, and returns the record of the process and a connection to it.
fn spawn(context: &Context, number: u64) -> Result<(Record, UnixStream), DaemonError> {
    let Context { config, spec, records, .. } = context;
    records.prepare(number).map_err(DaemonError::io("create the directory of the process"))?;
    let pair = records.with_socket(number, |path| Ok((UnixListener::bind(path)?, UnixStream::connect(path)?)));
    let (listener, stream) = pair.map_err(DaemonError::io("create the control socket"))?;

    // The process must not hold the agent's own standard error, whose reader waits for its end. Opened for reading too, the
    // FIFO keeps the next lines while the agent is away, and drops further ones instead of blocking.
    let log = records.log(number);
    nix::unistd::mkfifo(&log, Mode::S_IRUSR | Mode::S_IWUSR).map_err(DaemonError::io("create the log's FIFO"))?;
    let log = OpenOptions::new().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(log);
    let log = log.and_then(|log| relay_log(context, number).map(|()| log)).map_err(DaemonError::io("open the log"))?;

    let output =
        spec.has_output.then(|| records.open_output()).transpose().map_err(DaemonError::io("open the output"))?;

    let identity = Launch::identity(config, spec)?;
    let mut command = tokio::process::Command::new(OWN_BINARY);
    command.arg0(format!("bireme-{}", spec.name)).arg(ROLE).arg(Launch::argument(config, spec)?);
    command.env_clear().envs(&config.environment).current_dir("/");
    command.stdin(OwnedFd::from(listener)).stdout(output.map_or_else(Stdio::null, Stdio::from)).stderr(log);
    let mut child = command.spawn().map_err(DaemonError::io("start the process"))?;
    let process = child.id().and_then(|id| Process::of(id.cast_signed()));
    let name = spec.name;
    tokio::spawn(async move {
        if let Some(status) = child.wait().await.ok().filter(|status| !status.success()) {
            tracing::warn!(daemon = name, %status, "a process has failed");
        }
    });

    let record = Record { boot: boot_id(), process: process.ok_or(DaemonError::Exited)?, identity };
    records.write(number, &record)?;
    Ok((record, stream))
}

/// Copies the log of a process to that of the agent, until the process exits.
fn relay_log(context: &Context, number: u64) -> io::Result<()> {
    let mut log = BufReader::new(pipe::OpenOptions::new().open_receiver(context.records.log(number))?);
    tokio::spawn(async move {
        let mut line = Vec::new();
        while (&mut log).take(LINE_MAX).read_until(b'\n', &mut line).await.is_ok_and(|length| length > 0) {
            line.extend((!line.ends_with(b"\n")).then_some(b'\n'));
            io::stderr().write_all(&line).unwrap_or_default();
            line.clear();
        }
    });
    Ok(())
}

async fn read_greeting(
    stream: io::Result<UnixStream>,
) -> io::Result<(OwnedReadHalf, OwnedWriteHalf, Option<Configuration>)> {
    let stream = stream?;
    stream.set_nonblocking(true)?;
    let (mut reader, writer) = tokio::net::UnixStream::from_std(stream)?.into_split();

    let (mut frame, sockets) = frame::read_with_sockets(&mut reader).await?;
    let mut configuration = None;
    if frame.kind == Kind::Configuration {
        configuration = Some(Configuration { data: Arc::new(frame.body), sockets });
        frame = frame::read(&mut reader).await?;
    }
    if frame.kind == Kind::Hello { Ok((reader, writer, configuration)) } else { Err(frame.unexpected()) }
}

fn connection_error(error: io::Error) -> DaemonError {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    match error.kind() {
        BrokenPipe | ConnectionRefused | ConnectionReset | UnexpectedEof => DaemonError::Exited,
        _ => DaemonError::io("talk to the process")(error),
    }
}

/// Serves the connection to a process until it fails, or until the agent needs it no longer.
async fn run(
    context: Arc<Context>,
    number: u64,
    record: Arc<Record>,
    (reader, writer): (OwnedReadHalf, OwnedWriteHalf),
    mut requests: Requests,
) {
    let (sender, responses) = mpsc::channel(1);
    let failure = tokio::select! {
        error = read_frames(&context, number, reader, sender) => connection_error(error),
        result = send_requests(&context, writer, &mut requests, responses) => match result {
            Ok(()) => return,
            Err(error) => error,
        },
    };
    if !matches!(failure, DaemonError::Exited) {
        tracing::warn!(daemon = context.spec.name, error = %error_chain(&failure), "killing a process");
    }
    drop(requests);
    context.reports.send_modify(|reports| drop(reports.remove(&number)));
    context.exited.notify_one();
    remove(&context, number, record).await;
}

/// Publishes the reports of a process, and passes on its responses.
async fn read_frames(
    context: &Context,
    number: u64,
    mut reader: OwnedReadHalf,
    responses: mpsc::Sender<Frame>,
) -> io::Error {
    loop {
        match frame::read(&mut reader).await {
            Ok(Frame { kind: Kind::Report, body, .. }) => {
                context.reports.send_if_modified(|reports| {
                    reports.insert(number, body.as_slice().into()).is_none_or(|old| *old != *body)
                });
            }
            Ok(frame @ Frame { kind: Kind::Done | Kind::Failed, .. }) => {
                if responses.try_send(frame).is_err() {
                    return io::Error::new(io::ErrorKind::InvalidData, "it sent a response without a request");
                }
            }
            Ok(frame) => return frame.unexpected(),
            Err(error) => return error,
        }
    }
}

/// Sends requests one at a time. Fails if the process hangs, or drains for too long.
async fn send_requests(
    context: &Context,
    mut writer: OwnedWriteHalf,
    requests: &mut Requests,
    mut responses: mpsc::Receiver<Frame>,
) -> Result<(), DaemonError> {
    let limit = context.spec.drain_timeout;
    let mut deadline = None;
    loop {
        let next = match deadline {
            Some(end) => {
                tokio::time::timeout_at(end, requests.next()).await.map_err(|_| DaemonError::Timeout(limit))?
            }
            None => requests.next().await,
        };
        let Some((request, caller)) = next else { return Ok(()) };
        let exchange = async {
            match &request {
                Request::Configure(configuration) => frame::write_configuration(&mut writer, configuration).await?,
                Request::Metrics => frame::write(&mut writer, Kind::Metrics, &[]).await?,
                Request::Drain => {
                    deadline.get_or_insert_with(|| tokio::time::Instant::now() + limit + DRAIN_SLACK);
                    frame::write(&mut writer, Kind::Drain, &limit.as_secs().to_be_bytes()).await?;
                }
            }
            responses.recv().await.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))
        };
        let response = timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| DaemonError::Timeout(RESPONSE_TIMEOUT))?;
        let response = match response.map_err(connection_error)? {
            Frame { kind: Kind::Done, body, .. } => Ok(body),
            Frame { body, .. } => Err(DaemonError::Refused(String::from_utf8_lossy(&body).into_owned())),
        };
        // The caller may have given up.
        drop(caller.send(response));
    }
}

/// Makes sure that a process has exited, and removes its files.
async fn remove(context: &Context, number: u64, record: Arc<Record>) {
    match tokio::task::spawn_blocking(move || Process::kill_all([&record.process])).await {
        Ok(Ok(())) => context.records.remove(number),
        Ok(Err(error)) => tracing::error!(daemon = context.spec.name, "cannot kill a process: {error:#}"),
        // The agent is shutting down, and the next one finds the record.
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use runtime_contract::privileges::Privileges;

    use super::*;

    fn context(run_dir: &std::path::Path) -> Arc<Context> {
        let config = DaemonConfig {
            run_dir: run_dir.to_owned(),
            privileges: Privileges::Root,
            cgroup: String::new(),
            is_ephemeral: false,
            environment: BTreeMap::new(),
        };
        let spec = DaemonSpec {
            name: "ingress",
            settings: serde_json::Value::Null,
            metrics_prefix: "",
            drain_timeout: Duration::from_secs(600),
            has_output: false,
        };
        let records = Records::new(run_dir, spec.name);
        Arc::new(Context { config, spec, records, reports: watch::Sender::default(), exited: Notify::new() })
    }

    #[tokio::test]
    async fn a_replaced_process_drains_before_it_loses_its_sockets() {
        let run_dir = tempfile::tempdir().unwrap();
        let child = tokio::process::Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        let process = Process::of(child.id().unwrap().cast_signed()).unwrap();
        let record = Record { boot: boot_id(), process, identity: String::new() };
        let (agent, daemon) = tokio::net::UnixStream::pair().unwrap();
        let (mut reader, mut writer) = daemon.into_split();
        frame::write(&mut writer, Kind::Hello, &[]).await.unwrap();
        let (instance, _) = Instance::connect(&context(run_dir.path()), 1, record, agent.into_std()).await.unwrap();

        instance.drain();
        instance.notify(Request::Configure(Configuration::default()));

        for expected in [Kind::Drain, Kind::Configuration] {
            assert_eq!(frame::read(&mut reader).await.unwrap().kind, expected);
            frame::write(&mut writer, Kind::Done, &[]).await.unwrap();
        }
    }
}
