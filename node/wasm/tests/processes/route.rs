//! A route with or without filters: the real proxy and real workers, in front of a backend for tests.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, Request, Response, StatusCode, Version};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use http_channel::handshake;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use ingress::{Activity, Listener, Metrics, Objects, Proxy};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use wasm::{Link, WasmMetrics, WorkerSpec};

use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

const GUEST: &str = "filter-cases.wasm";
const ANY_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);
/// Longest time for one test.
const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) type TestBody = BoxBody<Bytes, Infallible>;

pub(crate) fn run(test: impl Future<Output = ()>) {
    // The clients, the proxy and the backend all have their sockets in this process.
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).unwrap();

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, Box::pin(test)).await.unwrap() });
}

pub(crate) async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A body whose length is declared.
pub(crate) fn sized(data: impl Into<Bytes>) -> TestBody {
    Full::new(data.into()).boxed()
}

/// A body whose length is not declared.
pub(crate) fn chunked(data: impl Into<Bytes>, trailers: Option<HeaderMap>) -> TestBody {
    let frames = [Frame::data(data.into())].into_iter().chain(trailers.map(Frame::trailers));
    BodyExt::boxed(StreamBody::new(futures::stream::iter(frames.map(Ok))))
}

/// Returns a request that selects a case of the guest. `line` has its method and path.
pub(crate) fn request(line: &str, case: &str, body: TestBody) -> Request<TestBody> {
    let (method, path) = line.split_once(' ').unwrap();
    Request::builder()
        .method(method)
        .uri(path)
        .header("host", "shop.example")
        .header("x-case", case)
        .body(body)
        .unwrap()
}

/// The worker of a filter.
pub(crate) struct Filter {
    pub(crate) worker: Worker,
    pub(crate) address: SocketAddr,
    link: Link,
    _env: TestEnv,
}

impl Filter {
    pub(crate) fn start(adjust: impl FnOnce(&mut WorkerSpec)) -> Self {
        let (env, port) = (TestEnv::new(), reserve_port());
        let mut spec = WorkerSpec { port: Some(port), addresses: vec![Ipv4Addr::LOCALHOST.into()], ..spec(GUEST) };
        adjust(&mut spec);
        let (worker, link) = Worker::start_with_link(&spec, &env.compiled(GUEST));
        Self { worker, address: (Ipv4Addr::LOCALHOST, port).into(), link, _env: env }
    }

    pub(crate) fn metrics(&self) -> Box<WasmMetrics> {
        crate::http::metrics(&self.link)
    }
}

/// Passes connections on to a worker, and counts their bytes.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    pub(crate) bytes: Arc<AtomicUsize>,
    pub(crate) handshakes: Arc<AtomicUsize>,
}

impl Relay {
    pub(crate) async fn start(worker: SocketAddr) -> Self {
        let listener = TcpListener::bind(ANY_PORT).await.unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), bytes: Arc::default(), handshakes: Arc::default() };
        let (bytes, handshakes) = (Arc::clone(&relay.bytes), Arc::clone(&relay.handshakes));
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let mut first = [0; handshake::REQUEST.len()];
                near.peek(&mut first).await.unwrap();
                if first == handshake::REQUEST {
                    handshakes.fetch_add(1, Ordering::Relaxed);
                }
                let far = TcpStream::connect(worker).await.unwrap();
                [&near, &far].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
                let (near, far) = (near.into_split(), far.into_split());
                tokio::spawn(copy(near.0, far.1, Arc::clone(&bytes)));
                tokio::spawn(copy(far.0, near.1, Arc::clone(&bytes)));
            }
        });
        relay
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: Arc<AtomicUsize>) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        bytes.fetch_add(length, Ordering::Relaxed);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

/// The state of the backend. It echoes requests, except at the paths `/events`, `/held` and `/upgrade`.
pub(crate) struct Backend {
    requests: AtomicUsize,
    /// Each permit lets one request for `/held` go on.
    pub(crate) releases: Semaphore,
}

impl Backend {
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    async fn respond(self: Arc<Self>, mut request: Request<Incoming>) -> hyper::Result<Response<TestBody>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        match request.uri().path() {
            "/events" => {
                let events = futures::stream::iter([Ok(Frame::data("event".into()))]).chain(futures::stream::pending());
                return Ok(Response::new(BodyExt::boxed(StreamBody::new(events))));
            }
            "/held" => self.releases.acquire().await.unwrap().forget(),
            "/upgrade" => {
                let upgrade = hyper::upgrade::on(&mut request);
                tokio::spawn(async move {
                    let (from, to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
                    copy(from, to, Arc::default()).await;
                });
                let response =
                    Response::builder().status(101).header("connection", "upgrade").header("upgrade", "echo");
                return Ok(response.body(sized("")).unwrap());
            }
            _ => {}
        }

        let (head, body) = request.into_parts();
        let body = body.collect().await?;
        let (trailers, data) = (body.trailers().cloned(), body.to_bytes());
        let mut response = Response::builder();
        for (name, value) in &head.headers {
            response = response.header(format!("got-{name}"), value);
        }
        let body = match trailers {
            _ if data.is_empty() => sized("hello"),
            None if head.headers.contains_key("content-length") => sized(data),
            trailers => chunked(data, trailers),
        };
        Ok(response.body(body).unwrap())
    }
}

/// The settings of a route.
#[derive(Clone, Copy)]
pub(crate) struct Settings<'a> {
    pub(crate) namespace: &'a str,
    /// The annotation with the filters, which all have the Service `filter`.
    pub(crate) filters: &'a str,
    /// The annotation with those that see only requests.
    pub(crate) request_only: Option<&'a str>,
    /// An annotation of ingress-nginx.
    pub(crate) option: Option<(&'a str, &'a str)>,
    pub(crate) backend_protocol: &'a str,
    /// The address of another backend than that for tests.
    pub(crate) backend: Option<SocketAddr>,
}

pub(crate) const USUAL: Settings<'_> = Settings {
    namespace: "shop",
    filters: "filter",
    request_only: None,
    option: None,
    backend_protocol: "http",
    backend: None,
};

/// A proxy with one route.
pub(crate) struct Route {
    pub(crate) proxy: Proxy,
    pub(crate) backend: Arc<Backend>,
    pub(crate) backend_address: SocketAddr,
    listener: Listener,
}

impl Route {
    pub(crate) async fn start(endpoints: &[SocketAddr], settings: Settings<'_>) -> Self {
        let backend = Arc::new(Backend { requests: AtomicUsize::new(0), releases: Semaphore::new(0) });
        let socket = TcpListener::bind(ANY_PORT).await.unwrap();
        let (backend_address, state) = (socket.local_addr().unwrap(), Arc::clone(&backend));
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                let state = Arc::clone(&state);
                let service = service_fn(move |request| Arc::clone(&state).respond(request));
                let http = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(
                    async move { drop(http.serve_connection_with_upgrades(TokioIo::new(stream), service).await) },
                );
            }
        });

        let tls = rustls::ClientConfig::builder_with_provider(crypto::provider().into());
        let tls =
            tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(rustls::RootCertStore::empty());
        let proxy = Proxy::start(1, 443, &tls.with_no_client_auth(), &Activity::default()).unwrap();
        let listener = proxy.accept(ingress::bind(ANY_PORT.into()).unwrap(), 80, false).unwrap();
        let route = Self { proxy, backend, backend_address, listener };
        route.change(endpoints, settings);
        route
    }

    /// Replaces the route, whose filter gets these endpoints.
    pub(crate) fn change(&self, endpoints: &[SocketAddr], settings: Settings<'_>) {
        let mut objects = Objects::default();
        let backend = [settings.backend.unwrap_or(self.backend_address)];
        for (name, endpoints) in [("filter", endpoints), ("web", &backend)] {
            let slices = endpoints.iter().map(|endpoint| {
                let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": [{"addresses": [endpoint.ip()]}],
                    "ports": [{"port": endpoint.port()}]});
                Arc::new(serde_json::from_value(slice).unwrap())
            });
            let service =
                json!({"metadata": {}, "spec": {"ports": [{"port": 80, "appProtocol": settings.backend_protocol}]}});
            let service = (Arc::new(serde_json::from_value(service).unwrap()), slices.collect());
            Arc::make_mut(&mut objects.services).insert((settings.namespace.into(), name.into()), service);
        }

        let filters =
            (!settings.filters.is_empty()).then(|| ("ingress.bireme.dev/filters".to_owned(), settings.filters));
        let option = settings.option.map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), value));
        let request_only =
            settings.request_only.map(|list| ("ingress.bireme.dev/request-only-filters".to_owned(), list));
        let annotations: Value = filters.into_iter().chain(option).chain(request_only).collect();
        objects.ingresses.push(Arc::new(json!({
            "metadata": {"name": "web", "namespace": settings.namespace, "annotations": annotations},
            "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}},
        })));
        self.proxy.set_tables(ingress::routing_tables(&objects, &Metrics::default()));
    }

    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.listener.address).await.unwrap()
    }

    /// Sends a request over a new connection.
    pub(crate) async fn send(&self, request: Request<TestBody>) -> Response<Incoming> {
        let stream = TokioIo::new(self.connect().await);
        if request.version() == Version::HTTP_2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            return sender.send_request(request).await.unwrap();
        }
        let (mut sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        sender.send_request(request).await.unwrap()
    }

    /// Returns the whole response to a request.
    pub(crate) async fn fetch(&self, request: Request<TestBody>) -> Response<Bytes> {
        let (head, body) = self.send(request).await.into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    }

    /// Checks the status of the response to a GET request, and that its body contains a text.
    pub(crate) async fn expect(&self, path: &str, case: &str, status: u16, text: &str) {
        let response = self.fetch(request(&format!("GET {path}"), case, sized(""))).await;
        let body = String::from_utf8_lossy(response.body());
        assert!(
            response.status() == StatusCode::from_u16(status).unwrap() && body.contains(text),
            "{case}: {response:?}"
        );
    }
}
