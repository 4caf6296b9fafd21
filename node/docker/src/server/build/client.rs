//! The client of a classic build, which sends its context with a request or offers it in a session.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use builder::contract::{Client, Filter, Transfer};
use buildkit::Upload;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use registry_client::docker_config::DockerConfig;
use serde_json::{Value, json};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::model::{self, AuthConfig};
use crate::server::registry::decode_base64;
use crate::server::request::{Request, STALL_TIMEOUT, UnreadBody};

/// Header with the secrets of `bireme build`: Base64 of a JSON object, whose values are Base64 too.
const SECRETS_HEADER: &str = "x-bireme-secrets";

pub(super) struct ClassicClient {
    upload: Mutex<Option<Upload>>,
    logins: DockerConfig,
    secrets: BTreeMap<String, Vec<u8>>,
    /// The BuildKit session through which some clients offer directories, credentials, secrets and SSH agents.
    pub(super) session: Option<Arc<dyn Client>>,
}

impl std::fmt::Debug for ClassicClient {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ClassicClient").finish_non_exhaustive()
    }
}

impl ClassicClient {
    pub(super) fn new(request: &mut Request) -> Result<Self> {
        let header = |name: &str| -> Result<Value> {
            model::parse(&decode_base64(
                request.head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default(),
            )?)
        };
        let logins: BTreeMap<String, AuthConfig> = model::decode(header("x-registry-config")?)?;
        let secrets: BTreeMap<String, String> = model::decode(header(SECRETS_HEADER)?)?;

        Ok(Self {
            logins: DockerConfig::parse_dockercfg(json!(logins).to_string().as_bytes())
                .map_err(Error::system("read the credentials"))?,
            secrets: secrets.into_iter().map(|(id, value)| Ok((id, decode_base64(&value)?))).collect::<Result<_>>()?,
            upload: Mutex::new(Some(read_body(request, CancellationToken::new()))),
            session: None,
        })
    }

    pub(super) fn replace_upload(&mut self, upload: Upload) {
        self.upload = Mutex::new(Some(upload));
    }
}

/// Takes the body of a request. `released` is cancelled when it has been read or dropped.
pub(super) fn read_body(request: &mut Request, released: CancellationToken) -> Upload {
    let state = (UnreadBody(request.body.0.take()), released.drop_guard());
    let chunks = futures::stream::try_unfold(state, |(mut body, guard)| async move {
        let Some(incoming) = &mut body.0 else { return Ok(None) };
        let frame =
            tokio::time::timeout(STALL_TIMEOUT, incoming.frame()).await?.transpose().map_err(io::Error::other)?;
        Ok::<_, io::Error>(frame.map(|frame| (frame.into_data().unwrap_or_default(), (body, guard))))
    });
    Box::new(StreamReader::new(Box::pin(chunks)))
}

#[async_trait]
impl Client for ClassicClient {
    async fn open_directory(&self, name: &str, filter: &Filter) -> io::Result<Box<dyn Transfer>> {
        self.session.as_ref().ok_or(io::ErrorKind::Unsupported)?.open_directory(name, filter).await
    }

    async fn upload(&self, _name: &str) -> io::Result<Upload> {
        Ok(self.upload.lock().take().ok_or(io::ErrorKind::NotFound)?)
    }

    async fn read_blob(&self, _directory: &str, _digest: &str) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn credentials(&self, registry: &str) -> io::Result<Option<(String, String)>> {
        let reference = format!("{registry}/any/image").parse().map_err(io::Error::other)?;
        match (self.logins.credentials(&reference), &self.session) {
            (None, Some(session)) => session.credentials(registry).await,
            (login, _) => Ok(login.map(|login| (login.username, login.password))),
        }
    }

    async fn secret(&self, id: &str) -> io::Result<Option<Vec<u8>>> {
        match (self.secrets.get(id), &self.session) {
            (None, Some(session)) => session.secret(id).await,
            (secret, _) => Ok(secret.cloned()),
        }
    }

    async fn has_ssh_agent(&self, id: &str) -> io::Result<bool> {
        let Some(session) = &self.session else { return Ok(false) };
        session.has_ssh_agent(id).await
    }

    async fn forward_ssh_agent(&self, id: &str, connection: tokio::net::UnixStream) -> io::Result<()> {
        self.session.as_ref().ok_or(io::ErrorKind::Unsupported)?.forward_ssh_agent(id, connection).await
    }
}
