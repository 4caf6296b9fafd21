//! The client of a classic build, which has sent everything with its request.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};

use async_trait::async_trait;
use builder::contract::{Client, Filter, Transfer};
use http_body_util::BodyExt;
use registry_client::docker_config::DockerConfig;
use serde_json::{Value, json};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use crate::error::{Error, Result};
use crate::model::{self, AuthConfig};
use crate::server::registry::decode_base64;
use crate::server::request::{Request, STALL_TIMEOUT, UnreadBody};

/// Header with the secrets of `bireme build`: Base64 of a JSON object, whose values are Base64 too.
const SECRETS_HEADER: &str = "x-bireme-secrets";

pub(super) struct ClassicClient {
    body: Mutex<UnreadBody>,
    logins: DockerConfig,
    secrets: BTreeMap<String, Vec<u8>>,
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
            body: Mutex::new(UnreadBody(request.body.0.take())),
        })
    }
}

#[async_trait]
impl Client for ClassicClient {
    async fn open_directory(&self, _name: &str, _filter: &Filter) -> io::Result<Box<dyn Transfer>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn upload(&self, _name: &str) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
        let body = UnreadBody(self.body.lock().unwrap_or_else(PoisonError::into_inner).0.take());
        let chunks = futures::stream::try_unfold(body, |mut body| async move {
            let Some(incoming) = &mut body.0 else { return Ok(None) };
            let frame =
                tokio::time::timeout(STALL_TIMEOUT, incoming.frame()).await?.transpose().map_err(io::Error::other)?;
            Ok::<_, io::Error>(frame.map(|frame| (frame.into_data().unwrap_or_default(), body)))
        });
        Ok(Box::new(StreamReader::new(Box::pin(chunks))))
    }

    async fn credentials(&self, registry: &str) -> io::Result<Option<(String, String)>> {
        let reference = format!("{registry}/any/image").parse().map_err(io::Error::other)?;
        Ok(self.logins.credentials(&reference).map(|login| (login.username, login.password)))
    }

    async fn secret(&self, id: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.secrets.get(id).cloned())
    }

    async fn has_ssh_agent(&self, _id: &str) -> io::Result<bool> {
        Ok(false)
    }

    async fn forward_ssh_agent(&self, _id: &str, _connection: tokio::net::UnixStream) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
