//! Connections to an API server, directly or through a proxy, as the clients of Kubernetes make them.

use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use http::Uri;
use http_util::proxy::ProxySettings;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::Config;
use kube::client::{Body, ClientBuilder, ConfigExt, RustlsTlsError};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tower::retry::RetryLayer;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt};

use super::retry::Retries;

/// A connection to an API server before any TLS with it. The connection to its proxy may use TLS.
pub type ServerStream = TokioIo<MaybeHttpsStream<TokioIo<TcpStream>>>;

type Connector = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// A proxy that gives no connection to the server.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect through the proxy {proxy}; add the server to NO_PROXY to connect directly")]
struct ProxyError {
    /// Address without user and password.
    proxy: Uri,
    #[source]
    source: BoxError,
}

/// Chooses the proxy of a client: the one that its kubeconfig names, whatever the server is, or else that of the
/// environment.
pub(super) fn choose_proxy(config: &mut Config, named: bool, environment: &ProxySettings) {
    if !named {
        config.proxy_url = environment.proxy_for(&config.cluster_url).cloned();
    }
}

/// Creates a client of the API.
pub(super) fn api_client(config: &Config) -> Result<kube::Client, kube::Error> {
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.default_retry.then(|| RetryLayer::new(Retries::new())))
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http_client::<Body>(config)?);
    Ok(ClientBuilder::new(service, config.default_namespace.clone()).build())
}

/// Creates a client that sends requests as they are.
pub(super) fn http_client<B>(config: &Config) -> Result<legacy::Client<HttpsConnector<Connector>, B>, kube::Error>
where
    B: http_body::Body + Send,
    B::Data: Send,
{
    let connector = with_tls(config, connector(config)?)?;
    Ok(legacy::Client::builder(TokioExecutor::new()).build(connector))
}

/// Connects to the server at `HOST:PORT` as a client of it would, and sends nothing.
///
/// # Errors
/// When the server or its proxy cannot be reached.
pub async fn connect(address: &str) -> Result<ServerStream, BoxError> {
    let server: Uri = format!("https://{address}").parse()?;
    let mut config = Config::new(server.clone());
    choose_proxy(&mut config, false, &ProxySettings::from_env());
    Ok(TokioIo::new(connector(&config)?.oneshot(server).await?))
}

/// Adds the TLS settings of a kubeconfig to a connector.
fn with_tls<C>(config: &Config, connector: C) -> Result<HttpsConnector<C>, kube::Error> {
    let verifier = match &config.root_cert {
        _ if config.accept_invalid_certs => ServerVerifier::insecure(),
        Some(roots) => ServerVerifier::new(TrustRoots::new(roots.iter().map(|der| CertificateDer::from_slice(der)))),
        None => ServerVerifier::new(TrustRoots::new(system_certificates())),
    };
    let mut tls = config.rustls_client_config()?;
    verifier.install(&mut tls);

    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let name = ServerName::try_from(name.clone()).map_err(RustlsTlsError::InvalidServerName);
        builder =
            builder.with_server_name_resolver(FixedServerNameResolver::new(name.map_err(kube::Error::RustlsTls)?));
    }
    Ok(builder.enable_http1().wrap_connector(connector))
}

fn connector(config: &Config) -> Result<Connector, kube::Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    let Some(url) = &config.proxy_url else {
        return Ok(BoxCloneSyncService::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    };
    let unsupported = || kube::Error::ProxyProtocolUnsupported { proxy_url: Box::new(url.clone()) };
    // Splits the address of the proxy from its user and password.
    let proxy = Matcher::builder().all(url.to_string()).build_strict().ok();
    let proxy = proxy.and_then(|proxy| proxy.intercept(&config.cluster_url)).ok_or_else(unsupported)?;
    let address = proxy.uri().clone();
    let proxy_address = address.clone();
    let failed = move |source| BoxError::from(ProxyError { proxy: proxy_address.clone(), source });
    match address.scheme_str() {
        Some("http" | "https") => {
            let tunnel = Tunnel::new(address.clone(), with_tls(config, tcp)?);
            let tunnel = match proxy.basic_auth() {
                Some(header) => tunnel.with_auth(header.clone()),
                None => tunnel,
            };
            Ok(BoxCloneSyncService::new(tunnel.map_err(move |error| failed(error.into()))))
        }
        Some("socks5" | "socks5h") => {
            let socks = SocksV5::new(address.clone(), tcp);
            let socks = match proxy.raw_auth() {
                Some((user, password)) => socks.with_auth(user.to_owned(), password.to_owned()),
                None => socks,
            };
            let socks = socks.map_err(move |error| failed(error.into()));
            Ok(BoxCloneSyncService::new(socks.map_response(MaybeHttpsStream::Http)))
        }
        _ => Err(unsupported()),
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::Value;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Reads the head of a request.
    async fn read_head(stream: &mut TcpStream) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        String::from_utf8(head).unwrap().to_lowercase()
    }

    #[tokio::test]
    async fn requests_reach_the_server_through_a_tunnel_of_the_proxy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = format!("http://me:p%40ss@{}", listener.local_addr().unwrap());
        let proxy_task = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let tunnel = read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let request = read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":1}").await.unwrap();
            (tunnel, request)
        });
        let mut config = Config::new("http://api.example:8080".parse().unwrap());
        config.proxy_url = Some(proxy.parse().unwrap());
        let request = Request::get("/version").body(Vec::new()).unwrap();
        let response: Value = api_client(&config).unwrap().request(request).await.unwrap();
        assert_eq!(response["a"], 1);
        let (tunnel, request) = proxy_task.await.unwrap();
        assert!(tunnel.starts_with("connect api.example:8080 http/1.1"), "{tunnel}");
        assert!(tunnel.contains("proxy-authorization: basic bwu6cebzcw=="), "{tunnel}");
        assert!(request.starts_with("get /version http/1.1"), "{request}");
    }

    #[test]
    fn the_proxy_of_the_kubeconfig_wins_over_the_environment() {
        let environment = ProxySettings::new(|name| match name {
            "HTTPS_PROXY" => Some("proxy.example:3128".to_owned()),
            "NO_PROXY" => Some("10.0.0.0/8,".to_owned()),
            _ => None,
        });
        let chosen = |server: &str, named: Option<&str>| {
            let mut config = Config::new(server.parse().unwrap());
            config.proxy_url = named.map(|url| url.parse().unwrap());
            choose_proxy(&mut config, named.is_some(), &environment);
            config.proxy_url.map(|url| url.to_string()).unwrap_or_default()
        };
        assert_eq!(chosen("https://api.example:6443", None), "http://proxy.example:3128/");
        assert_eq!(chosen("https://127.0.0.1:6443", None), "");
        assert_eq!(chosen("https://10.1.2.3:6443", None), "");
        assert_eq!(
            chosen("https://10.1.2.3:6443", Some("socks5://other.example:1080")),
            "socks5://other.example:1080/"
        );
    }
}
