//! The services of a client, as the builder uses them.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::task::Poll;

use builder::contract::{Client, Filter, Transfer};
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::io::AsyncRead;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::receive::DirectoryTransfer;
use super::{Session, cache_store, io_error, messages, reader};
use crate::proto::session::{Credentials, Lookup};
use crate::proto::{BytesMessage, Empty};

const UPLOAD: &str = "/moby.upload.v1.Upload/Pull";
const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_AGENT: &str = "/moby.sshforward.v1.SSH/CheckAgent";
const FORWARD_AGENT: &str = "/moby.sshforward.v1.SSH/ForwardAgent";

/// The only name under which clients find their login for Docker Hub.
const DOCKER_HUB: &str = "registry-1.docker.io";

/// The client of one build.
#[derive(Debug)]
pub(crate) struct SessionClient {
    session: Session,
    /// By the name of a directory, the session through which several targets of `buildx bake` share it.
    shared_sessions: BTreeMap<String, Session>,
}

impl SessionClient {
    pub(crate) fn new(session: Session, shared_sessions: BTreeMap<String, Session>) -> Self {
        Self { session, shared_sessions }
    }

    /// Asks for something that the client may not have. A client that has none of its kind lacks the whole service.
    async fn look_up<R: prost::Message + Default + 'static>(
        &self,
        method: &'static str,
        id: &str,
    ) -> io::Result<Option<R>> {
        match self.session.unary(method, Lookup { id: id.to_owned() }).await {
            Ok(response) => Ok(Some(response)),
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Ok(None),
            Err(status) => Err(io_error(status)),
        }
    }
}

#[async_trait::async_trait]
impl Client for SessionClient {
    async fn open_directory(&self, name: &str, filter: &Filter) -> io::Result<Box<dyn Transfer>> {
        let session = self.shared_sessions.get(name).unwrap_or(&self.session);
        Ok(Box::new(DirectoryTransfer::open(session, name, filter).await?))
    }

    async fn upload(&self, name: &str) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
        let headers = header("urlpath", &format!("/{name}"))?;
        let chunks = self.session.streaming(UPLOAD, headers, stream::empty::<Empty>().boxed()).await;
        Ok(Box::new(reader(chunks.map_err(io_error)?)))
    }

    async fn read_blob(&self, directory: &str, digest: &str) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
        Ok(Box::new(self.session.read_blob(&cache_store(directory), digest).await?))
    }

    async fn credentials(&self, registry: &str) -> io::Result<Option<(String, String)>> {
        let host = if matches!(registry, "docker.io" | "index.docker.io") { DOCKER_HUB } else { registry };
        let login = self.look_up::<Credentials>(CREDENTIALS, host).await?;
        Ok(login.filter(|login| !login.secret.is_empty()).map(|login| (login.username, login.secret)))
    }

    async fn secret(&self, id: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.look_up::<BytesMessage>(GET_SECRET, id).await?.map(|secret| secret.data.into()))
    }

    async fn has_ssh_agent(&self, id: &str) -> io::Result<bool> {
        match self.session.unary(CHECK_AGENT, Lookup { id: id.to_owned() }).await {
            Ok(Empty {}) => Ok(true),
            // An unknown id has no status code of its own. Only failures of the connection have a source.
            Err(status) if status.source().is_none() => Ok(false),
            Err(status) => Err(io_error(status)),
        }
    }

    async fn forward_ssh_agent(&self, id: &str, connection: UnixStream) -> io::Result<()> {
        let (from_container, mut to_container) = connection.into_split();
        let headers = header("buildkit.ssh.id", id)?;
        let container_closed = CancellationToken::new();
        let announce_end = container_closed.clone();
        let end = stream::poll_fn(move |_| {
            announce_end.cancel();
            Poll::Ready(None)
        });

        let forward = async {
            let requests = messages(from_container).chain(end).boxed();
            let responses = self.session.streaming(FORWARD_AGENT, headers, requests).await.map_err(io_error)?;
            tokio::io::copy(&mut reader(responses), &mut to_container).await.map(drop)
        };
        // The client reports the regular end of the requests as a closed pipe.
        forward.await.or_else(|error| if container_closed.is_cancelled() { Ok(()) } else { Err(error) })
    }
}

fn header(name: &'static str, value: &str) -> io::Result<HeaderMap> {
    let value = HeaderValue::from_str(value).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    Ok(HeaderMap::from_iter([(HeaderName::from_static(name), value)]))
}
