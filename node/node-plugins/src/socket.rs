//! gRPC over Unix sockets whose paths may be longer than a socket address.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use futures::StreamExt;
use http::Uri;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Channel;

use crate::authority;

/// Maximum number of connections that a server handles at once.
const CONNECTIONS_MAX: usize = 128;

/// Opens a file as a reference, and returns it with a short path that is valid while it is open.
fn short_path(path: &Path) -> io::Result<(File, PathBuf)> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(path)?;
    let short = format!("/proc/self/fd/{}", file.as_raw_fd());
    Ok((file, short.into()))
}

/// Returns a channel that connects to a socket at its first call.
#[must_use]
pub fn connect(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let opened = short_path(&socket);
        async move {
            let (_file, path) = opened?;
            Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(path).await?))
        }
    });
    Channel::builder(Uri::from_static("http://localhost")).connect_with_connector_lazy(connector)
}

/// Listens on a socket, which replaces any file of that name.
///
/// # Errors
/// If the socket cannot be created.
pub fn bind(socket: &Path) -> io::Result<UnixListener> {
    let (directory, name) = socket.parent().zip(socket.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let (_directory, path) = short_path(directory)?;
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(path.join(name)),
    }
}

/// Serves connections until it is dropped, which also closes them.
pub async fn serve(listener: UnixListener, routes: Routes) {
    let serve_connection = |accepted: io::Result<UnixStream>| {
        let service = TowerToHyperService::new(routes.clone());
        async move {
            let Ok(stream) = accepted else { return tokio::task::yield_now().await };
            let (reader, writer) = stream.into_split();
            let connection = TokioIo::new(tokio::io::join(authority::replace(reader), writer));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            if let Err(error) = server.serve_connection(connection, service).await {
                tracing::debug!(%error, "a plugin's connection has failed");
            }
        }
    };
    UnixListenerStream::new(listener).for_each_concurrent(CONNECTIONS_MAX, serve_connection).await;
}
