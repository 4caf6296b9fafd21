//! Handlers that connect clients to processes: attach and exec.

use std::io;
use std::sync::Arc;

use http::StatusCode;
use runtime_contract::logs::Stream;
use runtime_contract::{StreamOptions, TerminalSize};
use serde_json::json;
use std_ext::error_chain;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::hijack::{Connection, Framing, hijack};
use super::logs::{LogCursor, LogQuery};
use super::request::Request;
use super::response::{self, CHUNK_SIZE, Response};
use crate::containers::{Container, Exec, ProcessStreams};
use crate::detach_keys::DetachKeys;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::model::ExecConfig;

/// The way in which a client is connected to a process.
#[derive(Debug)]
struct Relay {
    framing: Framing,
    /// Present with a terminal.
    detach_keys: Option<DetachKeys>,
    /// Whether the end of the client's input is that of the process's. Otherwise it ends the connection.
    forwards_eof: bool,
}

/// The reason why a relay has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Exited,
    Disconnected,
    Detached,
}

impl Relay {
    async fn run(self, process: &mut ProcessStreams, connection: &mut Connection) -> Ending {
        let (framing, stdin) = (self.framing, process.session.stdin.take());
        let output = async {
            let mut frame = Vec::new();
            while let Some((stream, chunk)) = process.next_chunk().await {
                frame.clear();
                framing.append(&mut frame, stream, chunk);
                connection.output.write_all(&frame).await?;
                connection.output.flush().await?;
            }
            io::Result::Ok(())
        };

        // Input that a client sent before it closed the connection still belongs to the process.
        let input = async {
            if let Some(stdin) = stdin
                && let Some(ending) = self.forward_input(&mut connection.input, stdin).await
            {
                return ending;
            }
            (&mut connection.closed).await;
            Ending::Disconnected
        };
        tokio::select! {
            result = output => result.map_or(Ending::Disconnected, |()| Ending::Exited),
            ending = input => ending,
        }
    }

    /// Returns `None` if the output goes on.
    async fn forward_input(
        mut self,
        mut input: impl AsyncRead + Unpin,
        mut stdin: impl AsyncWrite + Unpin,
    ) -> Option<Ending> {
        let mut buffer = vec![0; CHUNK_SIZE];
        while let Ok(length @ 1..) = input.read(&mut buffer).await {
            let filtered = self.detach_keys.as_mut().map(|keys| keys.filter(&buffer[..length]));
            // The input of a process that has closed it is discarded, so that the client never blocks.
            stdin.write_all(filtered.as_ref().map_or(&buffer[..length], |(bytes, _)| bytes)).await.unwrap_or_default();
            if filtered.is_some_and(|(_, detaches)| detaches) {
                return Some(Ending::Detached);
            }
        }
        if !self.forwards_eof {
            return Some(Ending::Disconnected);
        }
        stdin.shutdown().await.unwrap_or_default();
        None
    }
}

pub(super) async fn attach(engine: &Arc<Engine>, container: Arc<Container>, request: Request) -> Result<Response> {
    let (tty, has_stdin, stdin_once) =
        container.read(|record| (record.config.tty, record.config.open_stdin, record.config.stdin_once));
    let streams = StreamOptions {
        stdin: request.flag("stdin") && has_stdin,
        stdout: request.flag("stdout"),
        stderr: request.flag("stderr"),
        tty,
    };
    let detach_keys = tty.then_some(DetachKeys::parse(request.text("detachKeys"))?);
    let relay = Relay { framing: Framing::of(tty), detach_keys, forwards_eof: stdin_once && !tty };

    let query = LogQuery::all(streams.stdout, streams.stderr, relay.framing);
    let log_path = container.read(|record| engine.log_path(record));
    let earlier = request.flag("logs").then(|| LogCursor::open(&log_path, query)).transpose()?;
    let session = if request.flag("stream") { Some(engine.attach(&container, streams).await?) } else { None };
    engine.publish(&container, "attach", &[]);

    let (response, connection) = hijack(request, relay.framing);
    let shared = Arc::clone(engine);
    engine.spawn(async move {
        let Ok(mut connection) = connection.await else { return };
        let attached = async {
            if let Some(mut log) = earlier {
                while let Some(chunk) = log.next_chunk(true).await.ok()? {
                    connection.output.write_all(&chunk).await.ok()?;
                }
            }
            let session = tokio::select! {
                biased;
                session = session? => session.ok()?,
                () = &mut connection.closed => return None,
            };
            Some(relay.run(&mut ProcessStreams::new(session), &mut connection).await)
        };
        if attached.await == Some(Ending::Detached) {
            shared.publish(&container, "detach", &[]);
        }
        connection.output.shutdown().await.unwrap_or_default();
    });
    Ok(response)
}

pub(super) async fn resize(engine: &Engine, container: &Container, request: &Request) -> Result<Response> {
    let (size, run) = (terminal_size(request)?, container.running()?);
    engine.runtime.resize_terminal(&run.container, size).await.map_err(Error::runtime("resize the terminal"))?;
    engine.publish(container, "resize", &[("height", &size.rows.to_string()), ("width", &size.columns.to_string())]);
    Ok(response::empty(StatusCode::OK))
}

fn terminal_size(request: &Request) -> Result<TerminalSize> {
    let size = request.number("w")?.zip(request.number("h")?).map(|(columns, rows)| TerminalSize { columns, rows });
    size.ok_or_else(|| Error::Invalid("the parameters w and h are required".to_owned()))
}

pub(super) async fn create_exec(engine: &Engine, container: Arc<Container>, mut request: Request) -> Result<Response> {
    Ok(response::created(&json!({"Id": engine.create_exec(container, request.decode().await?)?})))
}

pub(super) async fn start_exec(engine: &Arc<Engine>, exec: Arc<Exec>, mut request: Request) -> Result<Response> {
    let start: ExecConfig = request.decode().await?;
    let detach_keys = exec.config.tty.then_some(DetachKeys::parse(&exec.config.detach_keys)?);
    let relay = Relay { framing: Framing::of(start.tty), detach_keys, forwards_eof: true };
    let (api_minor, shared) = (request.api_minor, Arc::clone(engine));

    let run = exec.claim()?;
    let started = engine.start_exec(&exec, &run, &start).await.map(ProcessStreams::new);
    let finish = async move |started: std::result::Result<ProcessStreams, String>| {
        let result = match started {
            Ok(process) => process.finish().await.map_err(|error| error.to_string()),
            Err(message) => Err(message),
        };
        shared.finish_exec(&exec, result.as_ref().copied().map_err(String::as_str), api_minor);
        result
    };

    if start.detach {
        let process = match started {
            Ok(process) => process,
            Err(error) => {
                return finish(Err(error_chain(&error))).await.map_or(Err(error), |_| Ok(response::no_content()));
            }
        };
        engine.spawn(async move { drop(finish(Ok(process)).await) });
        return Ok(response::empty(StatusCode::OK));
    }

    let (response, connection) = hijack(request, relay.framing);
    engine.spawn(async move {
        let (framing, mut started) = (relay.framing, started.map_err(|error| error_chain(&error)));
        let mut connection = connection.await.ok();
        if let (Ok(process), Some(open)) = (&mut started, &mut connection)
            && relay.run(process, open).await != Ending::Exited
        {
            connection = None;
        }

        // Clients ask for the exit code as soon as the connection ends.
        let result = finish(started).await;
        let Some(mut connection) = connection else { return };
        if let Err(message) = result {
            let mut frame = Vec::new();
            framing.append(&mut frame, Stream::Stdout, format!("{message}\r\n").as_bytes());
            connection.output.write_all(&frame).await.unwrap_or_default();
        }
        connection.output.shutdown().await.unwrap_or_default();
    });
    Ok(response)
}

pub(super) fn resize_exec(exec: &Exec, request: &Request) -> Result<Response> {
    exec.resize(terminal_size(request)?);
    Ok(response::empty(StatusCode::OK))
}

pub(super) fn inspect_exec(exec: &Exec) -> Response {
    let (config, state) = (&exec.config, exec.state());
    response::ok(&json!({
        "ID": exec.id,
        "ContainerID": exec.container.id,
        "Running": state.is_running,
        "ExitCode": state.exit_code,
        "OpenStdin": config.attach_stdin,
        "OpenStdout": config.attach_stdout,
        "OpenStderr": config.attach_stderr,
        "DetachKeys": config.detach_keys,
        "CanRemove": false,
        "ProcessConfig": {
            "entrypoint": config.cmd.first(),
            "arguments": config.cmd.get(1..),
            "tty": config.tty,
            "privileged": config.privileged,
            "user": config.user,
        },
    }))
}
