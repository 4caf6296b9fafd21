//! A fake endpoint of a node.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use seam::Seam;
use seam::socket::Stream;
use serde_json::{Value, json};
use server::NodeBundle;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// Accepts TLS connections of the API server, and passes each to `serve`. Returns the port.
pub async fn listen<F>(bundle: &NodeBundle, serve: impl Fn(TlsStream<TcpStream>) -> F + Send + 'static) -> u16
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(bundle.client_ca.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(crypto::provider());
    let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let certificate = CertificateDer::from_pem_slice(bundle.serving.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(bundle.serving.key.as_bytes()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate], key)
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    Seam::real().spawn("node", async move {
        loop {
            let (stream, _) = socket.accept().await.unwrap();
            // A client that trusts another authority breaks off.
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            Seam::real().spawn("node connection", serve(stream));
        }
    });
    port
}

/// Responds to each request with a text derived from its first line.
pub async fn endpoint(bundle: &NodeBundle, respond: impl Fn(&str) -> String + Send + Sync + 'static) -> u16 {
    let respond = Arc::new(respond);
    let serve = move |mut stream: TlsStream<TcpStream>| {
        let respond = Arc::clone(&respond);
        async move {
            let mut head = vec![0; 4096];
            let length = stream.read(&mut head).await.unwrap();
            let text = respond(String::from_utf8_lossy(&head[..length]).lines().next().unwrap());
            let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", text.len());
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(text.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        }
    };
    listen(bundle, serve).await
}

/// Connects every dialled port to this one on loopback.
pub async fn relay(bundle: &NodeBundle, port: u16) -> u16 {
    let connect = move |mut request: Request<Incoming>| async move {
        let upgraded = hyper::upgrade::on(&mut request);
        Seam::real().spawn("relay", async move {
            let target = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            drop(seam::relay::copy_bidirectional(TokioIo::new(upgraded.await.unwrap()), target).await);
        });
        let response = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "tcp");
        Ok::<_, Infallible>(response.body(Body::empty()).unwrap())
    };
    let serve = move |stream| async move {
        drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(connect)).with_upgrades().await);
    };
    listen(bundle, serve).await
}

/// Echoes request bodies and, after an upgrade, all bytes. The header `received` of a response contains the request. A
/// dialled port does the same, and its header starts with the path of the dial request.
pub async fn echo(bundle: &NodeBundle) -> u16 {
    listen(bundle, |stream| serve(Box::new(stream), String::new())).await
}

fn serve(io: Stream, dialled: String) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        let service = service_fn(move |request| echo_request(request, dialled.clone()));
        http1::Builder::new().serve_connection(TokioIo::new(io), service).with_upgrades().await.unwrap();
    })
}

/// Responds to a request of an echoing endpoint.
async fn echo_request(mut request: Request<Incoming>, dialled: String) -> Result<Response<Body>, Infallible> {
    let request_text =
        format!("{dialled}{} {} {:?}", request.method(), request.uri(), request.headers().get("authorization"));
    let response = Response::builder().header("received", request_text);
    let path = request.uri().path().to_owned();
    if let Some(protocol) = request.headers().get("upgrade").cloned() {
        let upgraded = hyper::upgrade::on(&mut request);
        let dialled = path.starts_with("/dial/").then(|| format!("{} ", request.uri()));
        Seam::real().spawn("upgraded", async move {
            let io = TokioIo::new(upgraded.await.unwrap());
            match dialled {
                Some(dialled) => serve(Box::new(io), dialled).await,
                None => {
                    let (mut from, mut to) = tokio::io::split(io);
                    tokio::io::copy(&mut from, &mut to).await.unwrap();
                    to.write_all(b", end of input").await.unwrap();
                    to.shutdown().await.unwrap();
                }
            }
        });
        let response = response.status(101).header("connection", "upgrade").header("upgrade", protocol);
        return Ok(response.body(Body::empty()).unwrap());
    }
    Ok(match path.as_str() {
        "/away" => response.status(302).header("location", "/there").body(Body::empty()),
        "/page" => {
            response.header("content-type", "text/html; charset=utf-8").body(Body::from("<a href='/there'>x</a>"))
        }
        _ => response.body(Body::new(request.into_body())),
    }
    .unwrap())
}

/// Connects each dialled port to this address.
pub async fn dial(bundle: &NodeBundle, address: SocketAddr) -> u16 {
    let service = move |mut request: Request<Incoming>| async move {
        let upgraded = hyper::upgrade::on(&mut request);
        Seam::real().spawn("dialled port", async move {
            let target = TcpStream::connect(address).await.unwrap();
            drop(seam::relay::copy_bidirectional(TokioIo::new(upgraded.await.unwrap()), target).await);
        });
        let response = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "tcp");
        Ok::<_, Infallible>(response.body(Body::empty()).unwrap())
    };
    listen(bundle, move |stream| async move {
        drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(service)).with_upgrades().await);
    })
    .await
}

/// A patch of a Node's status with the port of its endpoint.
pub fn status(port: u16) -> Value {
    json!({"status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }})
}
