//! An HTTP filter without a cluster: the worker and the proxy of a node, in front of a backend that records its requests.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use http_util::connection::{Handler, serve_http1};
use hyper::body::{Bytes, Incoming};
use ingress::{Activity, Listener, Metrics, Objects, Proxy};
use parking_lot::Mutex;
use processes::OWN_BINARY;
use serde_json::{Value, json};
use std_ext::CollectBTree;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Beginning of the line that `wasm run` prints when it is ready.
const SERVING: &str = "serving on port ";
/// Maximum number of lines of the filter's output that are kept.
const LOG_LINES_MAX: usize = 100;
/// Maximum time for a whole response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A running filter. It ends when it is dropped.
pub(super) struct LocalFilter {
    /// URL of the proxy. The host `plain` leads to the backend without the filter.
    pub(super) url: String,
    pub(super) client: reqwest::Client,
    /// The latest request that has reached the backend, in the form of a test case.
    received: Arc<Mutex<Option<Value>>>,
    log: Arc<Mutex<Vec<String>>>,
    _running: (Child, Proxy, Listener, JoinSet<()>),
}

impl LocalFilter {
    /// Starts a filter whose backend always gives the same response.
    pub(super) async fn start(
        component: &Path,
        environment: &[(String, String)],
        response: Response<Full<Bytes>>,
    ) -> anyhow::Result<Self> {
        let (mut tasks, received, log) = (JoinSet::new(), Arc::default(), Arc::default());
        let (worker, filter) = start_worker(component, environment, &log, &mut tasks).await?;

        let backend = TcpListener::bind(ANY_PORT).await.context("cannot listen for the backend")?;
        let objects = objects(filter, backend.local_addr()?)?;
        tasks.spawn(serve_backend(backend, response, Arc::clone(&received)));

        let no_cas = crypto::tls::ServerVerifier::new(crypto::tls::TrustRoots::new([]));
        let tls = no_cas.client_config()?.with_no_client_auth();
        let proxy = Proxy::start(1, 443, &tls, &Activity::default())?;
        proxy.set_tables(ingress::routing_tables(&objects, &Metrics::default()));
        let listener = ingress::bind(ANY_PORT)
            .and_then(|socket| proxy.accept(socket, 80, false))
            .context("cannot listen for the proxy")?;

        let client = reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls).timeout(REQUEST_TIMEOUT);
        let client = client.redirect(reqwest::redirect::Policy::none()).build()?;
        let url = format!("http://{}", listener.address);
        Ok(Self { url, client, received, log, _running: (worker, proxy, listener, tasks) })
    }

    pub(super) fn received(&self) -> Option<Value> {
        self.received.lock().take()
    }

    /// Returns the first lines that the filter and its worker have printed to standard error.
    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }
}

/// Runs the component as a container would, and returns its address.
async fn start_worker(
    component: &Path,
    environment: &[(String, String)],
    log: &Arc<Mutex<Vec<String>>>,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<(Child, SocketAddr)> {
    let mut run = Command::new(OWN_BINARY);
    run.args(["wasm", "run", "--port=0", "--instances=reuse=10000"]);
    run.args(environment.iter().map(|(name, value)| format!("--env={name}={value}")))
        .arg(std::path::absolute(component)?);
    let worker = run.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn();
    let mut worker = worker.context("cannot start the filter")?;
    let mut lines = BufReader::new(worker.stderr.take().context("the filter has no standard error")?).split(b'\n');

    let mut last = String::new();
    let port = loop {
        let line = lines.next_segment().await?.with_context(|| format!("cannot start the filter: {last}"))?;
        last = String::from_utf8_lossy(&line).into_owned();
        if let Some(port) = last.strip_prefix(SERVING).and_then(|rest| rest.split(':').next()?.parse().ok()) {
            break port;
        }
    };

    let log = Arc::clone(log);
    tasks.spawn(async move {
        while let Ok(Some(line)) = lines.next_segment().await {
            let mut log = log.lock();
            if log.len() < LOG_LINES_MAX {
                log.push(String::from_utf8_lossy(&line).into_owned());
            }
        }
    });
    Ok((worker, SocketAddr::new(ANY_PORT.ip(), port)))
}

/// Returns the objects that a cluster would have for the filter and its backend.
fn objects(filter: SocketAddr, backend: SocketAddr) -> anyhow::Result<Objects> {
    let mut services = BTreeMap::new();
    for (name, address) in [("filter", filter), ("backend", backend)] {
        let service = serde_json::from_value(json!({"metadata": {}, "spec": {"ports": [{"port": 80}]}}))?;
        let slice = serde_json::from_value(json!({
            "metadata": {}, "addressType": "IPv4",
            "endpoints": [{"addresses": [address.ip()]}], "ports": [{"port": address.port()}],
        }))?;
        services.insert(("default".to_owned(), name.to_owned()), (Arc::new(service), vec![Arc::new(slice)]));
    }

    let ingress = |name: &str, annotations: Value, rules: Value| {
        let backend = json!({"service": {"name": "backend", "port": {"number": 80}}});
        let metadata = json!({"name": name, "namespace": "default", "annotations": annotations});
        Arc::new(json!({"metadata": metadata, "spec": {"defaultBackend": backend, "rules": rules}}))
    };
    let ingresses = vec![
        ingress("filtered", json!({api::ingress::annotations::FILTERS: "filter"}), json!([])),
        ingress("plain", json!({}), json!([{"host": "plain"}])),
    ];
    Ok(Objects { ingresses, services: Arc::new(services), ..Objects::default() })
}

async fn serve_backend(listener: TcpListener, response: Response<Full<Bytes>>, received: Arc<Mutex<Option<Value>>>) {
    let respond = move |request: Request<Incoming>| {
        let (response, received) = (response.clone(), Arc::clone(&received));
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
            let mut request = describe(&head.headers, &body);
            (request["method"], request["path"]) = (head.method.as_str().into(), head.uri.to_string().into());

            *received.lock() = Some(request);
            response
        }
    };

    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let http = hyper::server::conn::http1::Builder::new();
        connections.spawn(serve_http1(&http, Box::new(stream), Handler::new(respond.clone())));
    }
}

/// Returns the headers and the body of a message in the form of a test case.
pub(super) fn describe(headers: &HeaderMap, body: &[u8]) -> Value {
    let joined = |name| {
        let values = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        values.collect::<Vec<_>>().join(", ")
    };
    let headers: BTreeMap<&str, String> = headers.keys().map(|name| (name.as_str(), joined(name))).collect_btree();
    json!({"headers": headers, "body": String::from_utf8_lossy(body)})
}
