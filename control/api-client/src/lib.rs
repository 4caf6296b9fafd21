//! Client of the API for the command line and the Swarm API: kubeconfigs, proxies, retries, uploads and errors.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Request, header};
use http_body_util::BodyExt;
use http_util::proxy::ProxySettings;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use serde_json::Value;
use std_ext::error_chain;

mod connector;
mod exec;
mod kubeconfig;
mod retry;
mod upload;

pub use connector::{ServerStream, connect};
pub use retry::SendOnce;
pub use upload::BodyStream;

/// Name in the certificate of every API server, whatever its address is.
pub const SERVER_NAME: &str = "kubernetes";

/// Failure of a command. The messages are kubectl's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// No kubeconfig was found.
    #[error("no kubeconfig found: start a cluster with `bireme up`, or pass --kubeconfig")]
    NoCluster,
    /// The kubeconfig cannot be used.
    #[error("cannot use the kubeconfig {0}: {1}")]
    Kubeconfig(String, String),
    /// The user may not read the kubeconfig, typically because root's `up` wrote it.
    #[error(
        "cannot read the kubeconfig {0}: permission denied; run this command with sudo, or use a kubeconfig that your user \
         can read (see docs/start/kubectl.md)"
    )]
    KubeconfigDenied(PathBuf),
    /// The server answered with a failure.
    #[error("Error from server ({reason}): {message}")]
    Server {
        /// `reason` of the Status, or the HTTP code.
        reason: String,
        /// Its message.
        message: String,
        /// HTTP code.
        code: u16,
    },
    /// The server cannot be reached.
    #[error("cannot reach the API server: {0}")]
    Unreachable(String),
    /// An argument or file is invalid.
    #[error("{0}")]
    Usage(String),
    /// A file cannot be read.
    #[error("cannot read {0}")]
    File(PathBuf, #[source] std::io::Error),
    /// Results cannot be printed.
    #[error("cannot write the result")]
    Output(#[from] std::io::Error),
    /// Several objects failed; their errors were printed before.
    #[error("{0} of {1} objects failed")]
    PartialFailure(usize, usize),
}

impl CommandError {
    /// Whether the object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Server { code: 404, .. })
    }

    /// Converts a Status. `code` applies if it has none.
    #[must_use]
    pub fn from_status(code: u16, status: &Value) -> Self {
        let code = status["code"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(code);
        let reason = status["reason"].as_str().map_or_else(|| code.to_string(), str::to_owned);
        Self::Server { reason, message: status["message"].as_str().unwrap_or_default().to_owned(), code }
    }
}

impl From<kube::Error> for CommandError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => {
                let reason = if status.reason.is_empty() { status.code.to_string() } else { status.reason.clone() };
                Self::Server { reason, message: status.message.clone(), code: status.code }
            }
            error => Self::Unreachable(error_chain(&error)),
        }
    }
}

/// Result of a command.
pub type Result<T> = std::result::Result<T, CommandError>;

/// A client of one cluster.
#[derive(Clone)]
pub struct Client {
    kube: kube::Client,
    config: kube::Config,
    kubeconfig: Option<PathBuf>,
    /// Namespace from the command line or the kubeconfig.
    pub namespace: String,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

impl Client {
    /// Connects with the kubeconfig at `path`, or else with the first of `KUBECONFIG`, `local` and the user's that exists.
    /// Without a `context`, it uses the current one.
    ///
    /// # Errors
    /// When there is no kubeconfig, it cannot be used, or the context does not exist.
    pub fn from_files<'a>(
        path: Option<&'a Path>,
        context: Option<&'a str>,
        local: Option<&'a Path>,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let kubeconfig::FoundKubeconfig { config: mut kubeconfig, paths, only_path } =
                kubeconfig::find(path, local)?;
            if let Some(name) = context {
                if !kubeconfig.contexts.iter().any(|context| context.name == name) {
                    return Err(CommandError::Kubeconfig(paths, format!("context \"{name}\" does not exist")));
                }
                kubeconfig.current_context = Some(name.to_owned());
            }

            let unusable = |cause: &dyn std::error::Error| CommandError::Kubeconfig(paths.clone(), error_chain(cause));
            let config = configure(kubeconfig).await.map_err(|error| unusable(&error))?;
            let namespace = config.default_namespace.clone();
            let kube = connector::api_client(&config).map_err(|error| unusable(&error))?;
            Ok(Self { kube, config, kubeconfig: only_path, namespace })
        })
    }

    /// Connects with the text of a kubeconfig. The server may have any address, since the certificate authority
    /// certifies only API servers.
    ///
    /// # Errors
    /// When it cannot be used.
    pub fn from_kubeconfig(kubeconfig: &str) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let unusable =
                |cause: &dyn std::fmt::Display| CommandError::Kubeconfig("of this machine".into(), cause.to_string());
            let kubeconfig = Kubeconfig::from_yaml(kubeconfig).map_err(|error| unusable(&error))?;
            let config = configure(kubeconfig).await.map_err(|error| unusable(&error))?;
            Self::with_any_address(config).map_err(|error| unusable(&error))
        })
    }

    fn with_any_address(mut config: kube::Config) -> std::result::Result<Self, kube::Error> {
        config.tls_server_name = Some(SERVER_NAME.to_owned());
        let kube = connector::api_client(&config)?;
        Ok(Self { kube, namespace: config.default_namespace.clone(), config, kubeconfig: None })
    }

    /// Connects to `HOST:PORT` with a token. The server must have a certificate of the given authority (DER).
    ///
    /// # Errors
    /// When the address or the certificate is invalid.
    pub fn with_token(address: &str, authority: Vec<u8>, token: &str) -> Result<Self> {
        let unusable = |cause: &dyn std::fmt::Display| CommandError::Unreachable(format!("{address}: {cause}"));
        let mut config = kube::Config::new(format!("https://{address}").parse().map_err(|error| unusable(&error))?);
        config.root_cert = Some(vec![authority]);
        config.auth_info.token = Some(token.to_owned().into());
        connector::choose_proxy(&mut config, false, &ProxySettings::from_env());
        Self::with_any_address(config).map_err(|error| unusable(&error))
    }

    /// Returns a client of the same server that adds no credentials to its requests.
    ///
    /// # Errors
    /// When the settings of the connection cannot be used.
    pub fn without_credentials(&self) -> Result<Self> {
        let mut config = self.config.clone();
        config.auth_info = kube::config::AuthInfo::default();
        Ok(Self { kube: connector::api_client(&config)?, config, kubeconfig: None, namespace: self.namespace.clone() })
    }

    /// Returns a client of the same server that connects directly, whatever the environment says.
    ///
    /// # Errors
    /// When the settings of the connection cannot be used.
    pub fn without_proxy(mut self) -> Result<Self> {
        if self.config.proxy_url.take().is_some() {
            self.kube = connector::api_client(&self.config)?;
        }
        Ok(self)
    }

    /// Returns the path of its kubeconfig, if that is a single file.
    #[must_use]
    pub fn kubeconfig(&self) -> Option<&Path> {
        self.kubeconfig.as_deref()
    }

    /// Returns the certificates of the CAs that may certify the server (DER). There are two during a rotation.
    #[must_use]
    pub fn authorities(&self) -> &[Vec<u8>] {
        self.config.root_cert.as_deref().unwrap_or_default()
    }

    /// Returns the URL of the server.
    #[must_use]
    pub fn server(&self) -> String {
        self.config.cluster_url.to_string()
    }

    /// Sends a request and parses the response as JSON.
    ///
    /// # Errors
    /// When the server cannot be reached or returns an error.
    pub fn json(&self, request: Request<Vec<u8>>) -> BoxFuture<'_, Result<Value>> {
        Box::pin(async move { Ok(self.kube.request(request).await?) })
    }

    /// Reads an object or a list.
    ///
    /// # Errors
    /// Same as [`Client::json`].
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.json(empty_request(Method::GET, path, "application/json")?).await
    }

    /// Sends a request like [`Client::json`], and passes each of the server's warnings to `warn`.
    ///
    /// # Errors
    /// Same as [`Client::json`].
    pub async fn json_with_warnings(&self, request: Request<Vec<u8>>, warn: fn(&str)) -> Result<Value> {
        let (head, body) = self.kube.send(request.map(ResponseBody::from)).await?.into_parts();
        for warning in head.headers.get_all(header::WARNING) {
            // The form is `299 - "TEXT"` (RFC 7234).
            let warning = String::from_utf8_lossy(warning.as_bytes());
            let quoted = warning.splitn(3, ' ').last().unwrap_or_default();
            let text: String = serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned());
            warn(&text);
        }

        let body = body.collect().await?.to_bytes();
        match serde_json::from_slice::<Value>(&body) {
            Ok(value) if head.status.is_success() => Ok(value),
            parsed => {
                let status = parsed.unwrap_or_else(|_| serde_json::json!({"message": String::from_utf8_lossy(&body)}));
                Err(CommandError::from_status(head.status.as_u16(), &status))
            }
        }
    }

    /// Sends a request as it is, with the credentials of the kubeconfig, and returns the response whatever its status is.
    ///
    /// # Errors
    /// When the server cannot be reached.
    pub async fn forward(&self, mut request: Request<Bytes>) -> Result<http::Response<ResponseBody>> {
        // The sender must see statuses such as the 429 of a refused eviction, which this client would retry for minutes.
        request.extensions_mut().insert(retry::Forwarded);
        Ok(self.kube.send(request.map(ResponseBody::from)).await?)
    }

    /// Sends a request and returns the body as a stream.
    ///
    /// # Errors
    /// Same as [`Client::json`].
    pub async fn stream(&self, request: Request<Vec<u8>>) -> Result<impl futures::AsyncBufRead + use<>> {
        Ok(self.kube.request_stream(request).await?)
    }
}

/// Body of a response that is passed on as it comes.
pub type ResponseBody = kube::client::Body;

/// Creates a request without a body.
///
/// # Errors
/// When the path is invalid, for example because of special characters in a name.
pub fn empty_request(method: Method, path: &str, accept: &str) -> Result<Request<Vec<u8>>> {
    build(Request::builder().method(method).uri(path).header(header::ACCEPT, accept), Vec::new())
}

/// Creates a request with a JSON body.
///
/// # Errors
/// Same as [`empty_request`].
pub fn json_request(method: Method, path: &str, content_type: &str, body: &Value) -> Result<Request<Vec<u8>>> {
    let builder = Request::builder().method(method).uri(path).header(header::ACCEPT, "application/json");
    build(builder.header(header::CONTENT_TYPE, content_type), body.to_string().into_bytes())
}

fn build(builder: http::request::Builder, body: Vec<u8>) -> Result<Request<Vec<u8>>> {
    builder.body(body).map_err(|error| CommandError::Usage(format!("cannot build the request: {error}")))
}

/// Resolves the current context, and the proxy for its server.
async fn configure(kubeconfig: Kubeconfig) -> std::result::Result<kube::Config, KubeconfigError> {
    let names_proxy = kubeconfig::names_proxy(&kubeconfig);
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    connector::choose_proxy(&mut config, names_proxy, &ProxySettings::from_env());
    Ok(config)
}
