//! A proxy, its objects and endpoints.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use ingress::{Activity, ClientLimits, Metrics, Objects, Proxy, routing_tables};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// A running proxy with its upstream.
pub(crate) struct Bench {
    pub proxy: Proxy,
    pub activity: Activity,
    listeners: Vec<ingress::Listener>,
    pub http: SocketAddr,
    pub https: SocketAddr,
    pub metrics: Metrics,
}

impl Bench {
    pub(crate) async fn start() -> Self {
        Self::trusting(&[]).await
    }

    /// Starts a proxy that accepts these certificates of endpoints.
    pub(crate) async fn trusting(certificates: &[&[u8]]) -> Self {
        Self::with_limits(certificates, ClientLimits::default()).await
    }

    pub(crate) async fn with_limits(certificates: &[&[u8]], limits: ClientLimits) -> Self {
        Self::at(bind_ports(), certificates, limits)
    }

    /// Starts a proxy at the sockets for HTTP and HTTPS.
    pub(crate) fn at([http, https]: [std::net::TcpListener; 2], certificates: &[&[u8]], limits: ClientLimits) -> Self {
        let activity = Activity::default();
        let proxy = Proxy::with_limits(2, 443, &client_config(certificates), &activity, limits).unwrap();
        let listeners = vec![proxy.accept(http, 80, false).unwrap(), proxy.accept(https, 443, true).unwrap()];
        let (http, https) = (listeners[0].address, listeners[1].address);
        Self { proxy, activity, listeners, http, https, metrics: Metrics::default() }
    }

    /// Accepts HTTP clients at a further socket.
    pub(crate) fn accept(&mut self, socket: std::net::TcpListener) {
        self.listeners.push(self.proxy.accept(socket, 80, false).unwrap());
    }

    /// Stops accepting, and begins a graceful shutdown.
    pub(crate) fn drain(&mut self) -> BoxFuture<'static, ()> {
        self.listeners.clear();
        self.proxy.drain()
    }

    /// Serves exactly these objects.
    pub(crate) fn serve_objects(&self, objects: &Objects) {
        self.proxy.set_tables(routing_tables(objects, &self.metrics));
    }

    /// Serves everything from these endpoints.
    pub(crate) fn serve(&self, endpoints: &[SocketAddr], change: impl FnOnce(&mut Value, &mut Objects)) {
        let mut objects = Objects::default();
        add_service(&mut objects, "web", endpoints);
        let mut ingress = json!({"metadata": {"name": "i", "namespace": "shop", "annotations": {}},
            "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}});
        change(&mut ingress, &mut objects);
        // As on a node of a cluster without IngressClasses.
        if api::ingress::is_served_class(api::ingress::class(&ingress), |_| None) {
            objects.ingresses.push(Arc::new(ingress));
        }
        self.proxy.set_tables(routing_tables(&objects, &self.metrics));
    }

    /// Serves an HTTPRoute with one rule, at a Gateway with a listener for HTTP and one for HTTPS with the Secret `cert`.
    pub(crate) fn serve_route(&self, rule: &Value, endpoints: &[SocketAddr], change: impl FnOnce(&mut Objects)) {
        let object = |spec: Value| {
            let mut object = json!({"metadata": {"name": "g", "namespace": "shop"}});
            object["spec"] = spec;
            vec![Arc::new(object)]
        };
        let listeners = json!([
            {"name": "http", "port": 80, "protocol": "HTTP"},
            {"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "*.example",
                "tls": {"certificateRefs": [{"name": "cert"}]}},
        ]);
        let mut objects = Objects::default();
        objects.gateways.classes = object(json!({"controllerName": api::gateway::CONTROLLER}));
        objects.gateways.gateways = object(json!({"gatewayClassName": "g", "listeners": listeners}));
        objects.gateways.routes = object(json!({"parentRefs": [{"name": "g"}], "rules": [rule]}));
        add_service(&mut objects, "web", endpoints);
        change(&mut objects);
        self.proxy.set_tables(routing_tables(&objects, &self.metrics));
    }

    /// Sends a request without a body and returns the response. `line` is its method and path.
    pub(crate) async fn request(&self, line: &str, headers: &[&str]) -> String {
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        self.exchange(&format!("{line} HTTP/1.1\r\nhost: h\r\n{headers}connection: close\r\n\r\n")).await
    }

    /// Sends text and returns everything until the connection closes.
    pub(crate) async fn exchange(&self, text: &str) -> String {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        String::from_utf8(response).unwrap()
    }
}

/// Sockets for HTTP and HTTPS.
pub(crate) fn bind_ports() -> [std::net::TcpListener; 2] {
    [(); 2].map(|()| ingress::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap())
}

/// Checks the status of a response, and that it contains some texts.
#[track_caller]
pub(crate) fn assert_response(response: &str, status: u16, texts: &[&str]) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "the status is not {status}: {response}");
    for text in texts {
        assert!(response.contains(text), "{text:?} is not in {response}");
    }
}

/// Reads until what has come ends with a text.
pub(crate) async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        assert!(stream.read_buf(&mut text).await.unwrap() > 0, "{}", String::from_utf8_lossy(&text));
    }
    String::from_utf8(text).unwrap()
}

/// Adds a Service with the port 80.
pub(crate) fn add_service(objects: &mut Objects, name: &str, endpoints: &[SocketAddr]) {
    let slices = endpoints.iter().map(|endpoint| {
        let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": [{"addresses": [endpoint.ip()]}],
            "ports": [{"port": endpoint.port()}]});
        Arc::new(serde_json::from_value(slice).unwrap())
    });
    let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
    let service = (Arc::new(serde_json::from_value(service).unwrap()), slices.collect());
    Arc::make_mut(&mut objects.services).insert(("shop".into(), name.into()), service);
}

/// An address that refuses connections. The socket keeps other tests from getting its port.
pub(crate) fn refusing() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

pub(crate) fn annotate(ingress: &mut Value, name: &str, value: &str) {
    ingress["metadata"]["annotations"][format!("nginx.ingress.kubernetes.io/{name}")] = value.into();
}

/// A server that answers with what it got: version, method, path, headers and body.
pub(crate) async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo_on(stream));
        }
    });
    address
}

/// Serves one connection as [`echo`] does.
pub(crate) async fn echo_on(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
    let service = service_fn(|request| async move { Ok::<_, Infallible>(reply(request).await) });
    drop(auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await);
}

type EchoBody = http_body_util::combinators::BoxBody<Bytes, Infallible>;

async fn reply(request: Request<Incoming>) -> Response<EchoBody> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.unwrap();
    let trailers = body.trailers().cloned();
    let mut text = format!("{:?} {} {}\n", parts.version, parts.method, parts.uri);
    for (name, value) in &parts.headers {
        text += &format!("{name}: {}\n", value.to_str().unwrap());
    }
    text += &format!("\n{}", String::from_utf8_lossy(&body.to_bytes()));
    if trailers.is_some() || parts.headers.contains_key("te") {
        let mut own = HeaderMap::new();
        own.insert("grpc-status", "0".parse().unwrap());
        let frames = [Ok(Frame::data(Bytes::from(text))), Ok(Frame::trailers(own))];
        return Response::new(StreamBody::new(futures::stream::iter(frames)).boxed());
    }
    Response::new(Full::new(Bytes::from(text)).boxed())
}

/// Trusts exactly these certificates.
pub(crate) fn client_config(certificates: &[&[u8]]) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate.to_vec().into()).unwrap();
    }
    let provider = crypto::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    builder.unwrap().with_root_certificates(roots).with_no_client_auth()
}
