//! Servers of `healthCheckNodePort`: they tell load balancers whether this node has endpoints of a Service.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use http_util::connection::{Handler, serve_http1};
use hyper::body::Bytes;
use hyper::server::conn::http1;
use node_client::events::EventRecorder;
use seam::socket::listen_tcp;
use seam::{Seam, Task};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::{HealthCheck, ObjectKey, warning};

/// Most connections of one server. Load balancers send a request every few seconds.
const CONNECTIONS_MAX: usize = 64;
/// Longest time for a request and its response.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// Wait after a failed accept (no free descriptors) before the next.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Wait before a port is tried again on which the server cannot listen.
const LISTEN_RETRY: Duration = Duration::from_secs(1);

/// The running servers, by Service.
#[derive(Debug)]
pub(crate) struct HealthServers {
    seam: Seam,
    events: EventRecorder,
    servers: BTreeMap<ObjectKey, HealthServer>,
}

/// A server. It ends when this is dropped.
#[derive(Debug)]
struct HealthServer {
    port: u16,
    endpoints: Arc<AtomicUsize>,
    task: Task,
}

impl Drop for HealthServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HealthServers {
    pub(crate) fn new(seam: Seam, events: EventRecorder) -> Self {
        Self { seam, events, servers: BTreeMap::new() }
    }

    /// Starts and ends servers, so that exactly these checks are answered. Each comes with the uid of its Service.
    pub(crate) fn apply(&mut self, checks: &BTreeMap<ObjectKey, (HealthCheck, &str)>) {
        self.servers.retain(|service, server| checks.get(service).is_some_and(|(check, _)| check.port == server.port));
        for (service, (check, uid)) in checks {
            match self.servers.get(service) {
                Some(server) => server.endpoints.store(check.endpoints, Ordering::Relaxed),
                None => drop(self.servers.insert(service.clone(), self.start(service.clone(), uid, *check))),
            }
        }
    }

    /// Starts a server, which waits for its port as long as the Service needs it.
    fn start(&self, service: ObjectKey, uid: &str, HealthCheck { port, endpoints }: HealthCheck) -> HealthServer {
        let endpoints = Arc::new(AtomicUsize::new(endpoints));
        let (seam, events, uid, count) =
            (self.seam.clone(), self.events.clone(), uid.to_owned(), Arc::clone(&endpoints));
        let task = self.seam.spawn("health check of a service", async move {
            let mut is_reported = false;
            loop {
                match listen(port) {
                    Ok(listener) => return serve(seam, listener, service, count).await,
                    Err(error) if !std::mem::replace(&mut is_reported, true) => {
                        let message = format!(
                            "This node cannot serve the health check on port {port}: {error}. It will be served when \
                             the port is free."
                        );
                        events.record(warning(&service, &uid, "FailedToStartServiceHealthcheck", message));
                    }
                    Err(_) => {}
                }
                seam.sleep(LISTEN_RETRY).await;
            }
        });
        HealthServer { port, endpoints, task }
    }
}

/// Listens on all addresses of both families, or of IPv4 alone if the machine has no IPv6.
fn listen(port: u16) -> io::Result<TcpListener> {
    match listen_tcp((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen_tcp((Ipv4Addr::UNSPECIFIED, port).into()),
        other => other,
    }
}

async fn serve(seam: Seam, listener: TcpListener, service: ObjectKey, endpoints: Arc<AtomicUsize>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let answer = respond(stream, service.clone(), Arc::clone(&endpoints));
                let own_seam = seam.clone();
                drop(seam.spawn("health check", async move {
                    own_seam.timeout(REQUEST_MAX, answer).await.ok();
                    drop(slot);
                }));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a health check");
                seam.sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

async fn respond(stream: TcpStream, service: ObjectKey, endpoints: Arc<AtomicUsize>) {
    let handler = Handler::new(move |_| std::future::ready(response(&service, endpoints.load(Ordering::Relaxed))));
    if let Err(error) = serve_http1(http1::Builder::new().keep_alive(false), Box::new(stream), handler).await {
        tracing::debug!(%error, "a health check failed");
    }
}

/// The response has the form of kube-proxy's.
fn response((namespace, name): &ObjectKey, endpoints: usize) -> Response<Full<Bytes>> {
    let status = if endpoints == 0 { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    let body = json!({
        "service": { "namespace": namespace, "name": name },
        "localEndpoints": endpoints,
        "serviceProxyHealthy": true,
    });

    let mut response = Response::new(Full::from(body.to_string()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert("content-type", HeaderValue::from_static("application/json"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    headers.insert("x-load-balancing-endpoint-weight", endpoints.into());
    response
}
