//! OpenTelemetry for a container: spans of its incoming and outgoing HTTP requests, and what its guest reports itself.
//!
//! Starting a span rewrites the request's `traceparent` header to name that span. The guest and its outgoing requests
//! take their parent from that header, so nothing else has to be passed along.

mod attributes;
mod exporter;
pub(crate) mod guest;
mod otlp;
mod settings;
mod span_context;
mod throttling;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use wasm_types::WorkerSpec;
use wasmtime_wasi_http::Error;

use crate::outgoing::{HttpClient, TRACEPARENT, TRACESTATE, Target};
use crate::output::Output;
use exporter::Exporter;
use otlp::{KeyValue, Record, Span};
use settings::Settings;
pub(crate) use settings::Signal;
use span_context::SpanContext;

/// `error.type` of a request whose client stopped waiting for the response.
const CANCELLED: &str = "cancelled";

/// `error.type` of a response whose body ended with an error.
const ABORTED: &str = "aborted";

/// Creates the spans of one container, and has the exporter of each [`Signal`] that is turned on.
#[derive(Clone)]
pub struct Tracer([Option<Arc<Exporter>>; Signal::ALL.len()]);

/// The span of a request; empty if the request is not recorded.
pub struct RequestSpan(Option<Box<OpenSpan>>);

/// A span that ends when it is dropped.
struct OpenSpan {
    exporter: Arc<Exporter>,
    span: Span,
    /// Value of `error.type`.
    error: Option<String>,
}

impl Tracer {
    /// Reads the container's `OTEL_` variables. An invalid one turns its signals off, and does not stop the container.
    pub(crate) fn new(spec: &WorkerSpec, output: &Output, client: &Arc<HttpClient>) -> Self {
        let service = Some(spec.backends.workload.as_str()).filter(|name| !name.is_empty());
        Self(Signal::ALL.map(|signal| {
            match Settings::from_env(&spec.env, service.unwrap_or("unknown_service"), signal) {
                Ok(settings) => Some(Arc::new(Exporter::new(settings?, Arc::clone(client), output.clone()))),
                Err(error) => {
                    output.write_message(&format!("OpenTelemetry {} are not exported: {error}", signal.items()));
                    None
                }
            }
        }))
    }

    /// Whether a signal has a collector.
    pub(crate) fn exports(&self, signal: Signal) -> bool {
        self.exporter(signal).is_some()
    }

    /// Starts the span of an incoming request.
    pub fn start_server_span<B>(&self, request: &mut Request<B>) -> RequestSpan {
        self.start(request, otlp::SPAN_KIND_SERVER, attributes::of_server_request)
    }

    /// Starts the span of an outgoing request.
    pub(crate) fn start_client_span<B>(&self, request: &mut Request<B>, target: &Target) -> RequestSpan {
        self.start(request, otlp::SPAN_KIND_CLIENT, |request| attributes::of_client_request(request, target))
    }

    /// Exports everything that waits, and waits a limited time for that.
    pub(crate) async fn flush(&self) {
        let flushes: Vec<_> = self.0.iter().flatten().map(|exporter| exporter.flush()).collect();
        join_all(flushes).await;
    }

    fn exporter(&self, signal: Signal) -> Option<&Arc<Exporter>> {
        self.0[signal as usize].as_ref()
    }

    fn start<B>(
        &self,
        request: &mut Request<B>,
        kind: i32,
        attributes: impl FnOnce(&Request<B>) -> Vec<KeyValue>,
    ) -> RequestSpan {
        let Some(exporter) = self.exporter(Signal::Traces) else { return RequestSpan(None) };

        let headers = request.headers_mut();
        let parent = headers.get(TRACEPARENT).and_then(SpanContext::parse);
        let context = SpanContext::new(parent, exporter.settings.sampler);
        if parent.is_none() {
            headers.remove(TRACESTATE);
        }
        if let Some(value) = context.header() {
            headers.insert(TRACEPARENT, value);
        }
        if !context.is_sampled {
            return RequestSpan(None);
        }

        let span = Span {
            trace_id: context.trace_id.to_be_bytes().to_vec(),
            span_id: context.span_id.to_be_bytes().to_vec(),
            trace_state: attributes::trace_state(request.headers()),
            parent_span_id: parent.map(|parent| parent.span_id.to_be_bytes().to_vec()).unwrap_or_default(),
            name: attributes::span_name(request.method()).to_owned(),
            kind,
            start_time_unix_nano: now(),
            attributes: attributes(request),
            ..Span::default()
        };
        let error = Some(CANCELLED.to_owned());
        RequestSpan(Some(Box::new(OpenSpan { exporter: Arc::clone(exporter), span, error })))
    }
}

impl RequestSpan {
    /// Ends a server span when the body of this response has been sent.
    pub fn end_after<E: 'static>(
        self,
        response: Response<UnsyncBoxBody<Bytes, E>>,
    ) -> Response<UnsyncBoxBody<Bytes, E>> {
        let Some(mut open) = self.0 else { return response };
        open.set_status(response.status(), response.status().is_server_error());

        response.map(|body| {
            let body = body.map_err(move |error| {
                open.set_error(ABORTED);
                error
            });
            body.boxed_unsync()
        })
    }

    /// Ends a client span with the head of its response, or its error.
    pub(crate) fn end_with<B>(self, result: &Result<Response<B>, Error>) {
        let Some(mut open) = self.0 else { return };
        match result {
            Ok(response) => {
                open.span.attributes.push(attributes::protocol_version(response.version()));
                open.set_status(response.status(), response.status() >= StatusCode::BAD_REQUEST);
            }
            // The name of the variant, without its details.
            Err(error) => open.set_error(format!("{error:?}").split(['(', ' ']).next().unwrap_or_default()),
        }
    }
}

impl OpenSpan {
    fn set_status(&mut self, status: StatusCode, is_error: bool) {
        self.span.attributes.push(KeyValue::integer("http.response.status_code", status.as_u16()));
        self.error = is_error.then(|| status.as_str().to_owned());
    }

    fn set_error(&mut self, error: &str) {
        self.error = Some(error.to_owned());
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        let mut span = std::mem::take(&mut self.span);
        span.end_time_unix_nano = now().max(span.start_time_unix_nano);
        if let Some(error) = &self.error {
            span.attributes.push(KeyValue::string("error.type", error));
            span.status = Some(otlp::Status { code: otlp::STATUS_CODE_ERROR });
        }
        self.exporter.enqueue(Record::of_host_span(&span));
    }
}

/// Returns the time in nanoseconds since 1970.
fn now() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}
