//! Sockets that lead to the SSH agents of the client.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::UnixListener;

use crate::build::Build;
use crate::contract::Client;
use crate::error::{Error, Result};

/// Maximum number of connections to one socket. Further ones wait.
const CONNECTIONS_MAX: usize = 64;

/// A listening socket for one agent.
pub(crate) struct AgentSocket {
    id: String,
    path: PathBuf,
    listener: UnixListener,
    client: Arc<dyn Client>,
}

impl AgentSocket {
    /// Listens at a path, if the client has the agent.
    pub(crate) async fn open(build: &Build, id: &str, path: PathBuf) -> Result<Option<Self>> {
        let attempt = format!("forward the SSH agent {id}");
        if !build.client.has_ssh_agent(id).await.map_err(Error::system(&attempt))? {
            return Ok(None);
        }
        let listener = UnixListener::bind(&path).map_err(Error::system(attempt))?;
        Ok(Some(Self { id: id.to_owned(), path, listener, client: Arc::clone(&build.client) }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Forwards the connections of sockets until the future is dropped.
    pub(crate) async fn serve_all(sockets: &[Self]) -> Infallible {
        futures::future::join_all(sockets.iter().map(Self::serve)).await;
        std::future::pending().await
    }

    async fn serve(&self) {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((connection, _)) => connections.push(self.client.forward_ssh_agent(&self.id, connection)),
                    Err(error) => return tracing::warn!(%error, "cannot accept a connection to an SSH agent"),
                },
                Some(result) = connections.next() => if let Err(error) = result {
                    tracing::debug!(%error, "a connection to an SSH agent has failed");
                },
            }
        }
    }
}
