//! API Priority and Fairness: finds the flow schema and priority level of a request, and gives it a seat in its turn.
//!
//! Reads and writes have seats of their own, so that reads never wait for the disk. Watches and connections take none.

mod metrics;
mod pool;
mod report;
mod seats;
mod turns;
mod width;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use api::flow::{Classification, Fingerprint, FlowSchemas, RequestAttributes, RequestTarget};
use api::meta::Uid;
use api::requester::Requester;
use api::view::View;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use seam::Seam;

use crate::limits::Limits;
use crate::request_info::{RequestInfo, ResourceInfo};
use crate::request_metrics::RequestMetrics;
use crate::route::{Route, Target, Verb};
use metrics::{ClassMetrics, FlowMetrics};
use pool::SeatPool;
use seats::SeatRequest;
use turns::Turns;

pub(crate) use pool::Seat;
pub(crate) use report::priority_levels as report;
pub(crate) use seats::Rejection;
pub(crate) use width::width;

static SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");
/// Level of requests that no schema matches. Every cluster has it.
const CATCH_ALL: &str = "catch-all";

/// Seats for concurrent requests, by flow schema and priority level.
#[derive(Debug)]
pub(crate) struct FlowControl {
    reads: Arc<SeatPool>,
    writes: Arc<SeatPool>,
    /// Processor time, by user.
    turns: Arc<Turns>,
    metrics: FlowMetrics,
    configuration: Mutex<(Fingerprint, Arc<Configuration>)>,
}

/// Everything that follows from the objects of `flowcontrol.apiserver.k8s.io`; made again when they change.
#[derive(Debug, Default)]
struct Configuration {
    schemas: FlowSchemas,
    /// Metrics of each schema, by its uid.
    metrics: HashMap<Uid, Arc<ClassMetrics>>,
}

/// The flow of a request.
#[derive(Clone, Debug)]
pub(crate) struct RequestFlow {
    class: Option<(Arc<Classification>, Arc<ClassMetrics>)>,
    name: Arc<str>,
    user: Arc<str>,
}

impl FlowControl {
    pub(crate) fn new(seam: &Seam, limits: &Limits, request_metrics: &RequestMetrics) -> Self {
        let pool = |kind, seats| SeatPool::new(seats, limits.wait, request_metrics.load_gauges(kind));
        Self {
            reads: pool("readOnly", limits.reads),
            writes: pool("mutating", limits.writes),
            turns: Turns::new(),
            metrics: FlowMetrics::new(seam.metrics()),
            configuration: Mutex::default(),
        }
    }

    /// The flow of a request; `None` for long-running requests other than watches, which Kubernetes does not classify.
    pub(crate) fn classify(
        &self,
        view: &View,
        requester: &Requester,
        route: &Route,
        parts: &Parts,
    ) -> Option<RequestFlow> {
        let method = parts.method.as_str().to_ascii_lowercase();
        let info;
        let (verb, target) = match route {
            Route::NonResource(_) => (method.as_str(), RequestTarget::Path(parts.uri.path())),
            Route::Resource(target) if target.is_long_running() && target.verb != Verb::Watch => return None,
            Route::Resource(target) => (target.verb.name(), request_target(target)),
            Route::Aggregated => {
                info = RequestInfo::of(&parts.method, &parts.uri);
                match &info.resource {
                    None => (method.as_str(), RequestTarget::Path(parts.uri.path())),
                    Some(ResourceInfo { group, resource, subresource, namespace, .. }) => {
                        (info.verb.as_str(), RequestTarget::Objects { group, resource, subresource, namespace })
                    }
                }
            }
        };
        Some(self.flow_of(view, &RequestAttributes { requester, verb, target }))
    }

    fn flow_of(&self, view: &View, attributes: &RequestAttributes<'_>) -> RequestFlow {
        let configuration = self.configuration(view);
        let class = configuration.schemas.classify(attributes);
        let name = class.map_or_else(|| Arc::clone(&attributes.requester.user), |class| class.flow(attributes));
        let class =
            class.and_then(|class| Some((Arc::clone(class), Arc::clone(configuration.metrics.get(&class.schema)?))));
        RequestFlow { class, name, user: Arc::clone(&attributes.requester.user) }
    }

    /// Waits for seats. Requests of an exempt level get them at once.
    ///
    /// # Errors
    /// If the level rejects the request, or it has waited too long.
    pub(crate) async fn acquire(
        &self,
        flow: &RequestFlow,
        mutates: bool,
        width: usize,
        seam: &Seam,
    ) -> Result<Seat, Rejection> {
        let pool = if mutates { &self.writes } else { &self.reads };
        let level = flow.class.as_ref().map_or_else(|| CATCH_ALL.into(), |(class, _)| Arc::clone(&class.level_name));
        let request = SeatRequest { level, flow: Arc::clone(&flow.name), width };
        let metrics = flow.class.as_ref().map(|(_, metrics)| Arc::clone(metrics));
        pool.acquire(request, metrics, seam).await
    }

    /// Runs the handler of a request that has its seats, without delaying those of other users.
    pub(crate) async fn run<F: Future>(&self, flow: &RequestFlow, handler: Pin<&mut F>) -> F::Output {
        self.turns.of(&flow.user).run(handler).await
    }

    fn configuration(&self, view: &View) -> Arc<Configuration> {
        // Compiled again only when a FlowSchema or priority level has changed.
        let fingerprint = Fingerprint::of(view);
        let mut cached = self.configuration.lock();
        if cached.0 != fingerprint {
            let schemas = FlowSchemas::of(view);
            let metrics = schemas.classes().map(|class| (class.schema.clone(), Arc::new(self.metrics.of(class))));
            let metrics = metrics.collect();

            for pool in [&self.reads, &self.writes] {
                pool.configure(schemas.levels());
            }
            self.metrics.set_limits(schemas.levels(), self.reads.seats() + self.writes.seats());
            *cached = (fingerprint, Arc::new(Configuration { schemas, metrics }));
        }
        Arc::clone(&cached.1)
    }
}

/// A request for a Namespace counts as a request in that namespace.
fn request_target(target: &Target) -> RequestTarget<'_> {
    let kind = &target.kind;
    let is_namespace = kind.group.is_empty() && &*kind.plural == "namespaces";
    let namespace = if is_namespace { &target.name } else { &target.namespace };
    RequestTarget::Objects {
        group: &kind.group,
        resource: &kind.plural,
        subresource: target.subresource_name(),
        namespace,
    }
}

impl RequestFlow {
    /// Adds the headers with the flow schema and priority level.
    pub(crate) fn add_headers(&self, headers: &mut HeaderMap) {
        let Some((class, _)) = &self.class else { return };
        for (name, uid) in [(&SCHEMA, &class.schema), (&LEVEL, &class.level)] {
            if let Ok(uid) = HeaderValue::from_str(uid.as_str()) {
                headers.insert(name.clone(), uid);
            }
        }
    }
}
