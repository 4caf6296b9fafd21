//! `wasi:otel`: a guest's own spans, logs and metrics.

mod decode;
mod guest;

use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use http::request::Parts;
use serde_json::{Value, json};
use wasm::{ExitReason, WorkerSpec};

use crate::http::{post_with_headers, serve_guest, upstream_server};
use crate::spans::{PARENT_ID, TRACE_ID, collector};
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::{FinishedWorker, SPIN, Worker};
use guest::{Guest, Kind, OUTER_SPAN, OUTER_TRACE, WIT};

const SPAN_ID: &str = "00000000000000aa";

/// A collector that accepts everything.
pub(crate) struct Collector {
    url: String,
    requests: Receiver<(Parts, Bytes)>,
}

/// The messages such as `ResourceSpans` that a collector has received.
#[derive(Debug, Default)]
pub(crate) struct Exports {
    traces: Vec<Value>,
    pub(crate) logs: Vec<Value>,
    metrics: Vec<Value>,
}

impl Collector {
    pub(crate) fn start() -> Self {
        let (port, requests) = collector(200, ("grpc-status", 0));
        Self { url: format!("http://127.0.0.1:{port}"), requests }
    }

    /// Returns the environment of a container that uses it, with further variables.
    pub(crate) fn env(&self, further: &[(&str, &str)]) -> Vec<(String, String)> {
        env(&[&[("EXPORTER_OTLP_ENDPOINT", &*self.url), ("SERVICE_NAME", "shop")], further].concat())
    }

    /// Returns what has arrived. A container has been answered before it ends, so nothing of it follows.
    pub(crate) fn exports(&self) -> Exports {
        let mut exports = Exports::default();
        for (head, body) in self.requests.try_iter() {
            let (list, item) = match head.uri.path() {
                "/v1/traces" | "/opentelemetry.proto.collector.trace.v1.TraceService/Export" => {
                    (&mut exports.traces, "Span")
                }
                "/v1/logs" | "/opentelemetry.proto.collector.logs.v1.LogsService/Export" => (&mut exports.logs, "Log"),
                "/v1/metrics" | "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export" => {
                    (&mut exports.metrics, "Metric")
                }
                other => panic!("{other}"),
            };
            let prefix = if head.headers["content-type"] == "application/grpc" { 5 } else { 0 };
            list.extend(decode::decode("Request", item, &body[prefix..])["resources"].as_array().unwrap().clone());
        }
        exports
    }
}

/// Returns the items of all scopes.
pub(crate) fn items(resources: &[Value]) -> Vec<&Value> {
    let scopes = resources.iter().flat_map(|resource| resource["scopes"].as_array().unwrap());
    scopes.flat_map(|scope| scope["items"].as_array().unwrap()).collect()
}

fn env(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| (format!("OTEL_{name}"), (*value).to_owned())).collect()
}

fn run(guest: Guest, variables: Vec<(String, String)>) -> FinishedWorker {
    let env = TestEnv::new();
    let path = guest.write(&env);
    let finished = Worker::start(&WorkerSpec { env: variables, ..spec(&path) }, env.compiled(&path)).wait_exit();
    assert_eq!(finished.exit.code, 0, "{:?}", finished.exit);
    finished
}

fn command() -> Guest {
    Guest::new(Kind::Command, WIT)
}

/// Writes a command that emits one log record, and returns its path.
pub(crate) fn logging_command(env: &TestEnv) -> String {
    command().log(&json!({"body": "1"})).write(env)
}

fn context(trace: &str, span: &str) -> Value {
    json!({"trace-id": trace, "span-id": span, "trace-flags": true})
}

fn time(nanoseconds: u32) -> Value {
    json!({"seconds": 1, "nanoseconds": nanoseconds})
}

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": value})).collect()
}

fn one_gauge() -> Value {
    let gauge = json!({"name": "one", "data": {"u64-gauge": {"data-points": [{"value": {"u64": 1}}]}}});
    json!({"scope-metrics": [{"metrics": [gauge]}]})
}

pub(crate) fn spans_arrive_with_all_their_fields() {
    let values = [
        ("string", r#""a\nb""#),
        ("plain", "not JSON"),
        ("bytes", r#""data:application/octet-stream;base64,AP8=""#),
        ("nested", r#"{"list": [-7, 0.5, false, "", null]}"#),
    ];
    let one = attributes(&[("n", "1")]);
    let span = json!({
        "span-context": {"trace-id": TRACE_ID, "span-id": SPAN_ID, "trace-flags": true, "trace-state": [["a", "1"], ["b", "2"]]},
        "parent-span-id": PARENT_ID, "span-kind": "producer", "name": "grüße", "start-time": time(1), "end-time": time(2),
        "attributes": attributes(&values), "events": [{"name": "retry", "time": time(3), "attributes": one}],
        "links": [{"span-context": context(TRACE_ID, PARENT_ID), "attributes": one}, {"span-context": context("", "")}],
        "status": {"error": "broken"}, "dropped-attributes": 1, "dropped-events": 2, "dropped-links": 3,
        "instrumentation-scope": {"name": "cart", "version": "1.2", "schema-url": "schema", "attributes": one},
    });
    let unsampled = json!({"span-context": {"trace-id": TRACE_ID, "span-id": SPAN_ID}});
    // A command has no outer span.
    let invalid = json!({"span-context": context(OUTER_TRACE, SPAN_ID)});
    let collector = Collector::start();
    let finished = run(command().span(&invalid).span(&invalid).span(&unsampled).span(&span), collector.env(&[]));

    let one = json!({"n": {"int": 1}});
    let list = json!({"array": {"values": [{"int": -7}, {"double": 0.5}, {"bool": 0}, {"string": ""}, {}]}});
    let expected = json!({
        "trace": TRACE_ID, "id": SPAN_ID, "state": "a=1,b=2", "parent": PARENT_ID, "kind": 4, "name": "grüße",
        "start": 1_000_000_001, "end": 1_000_000_002, "events": [{"name": "retry", "time": 1_000_000_003, "attributes": one}],
        "attributes": {
            "string": {"string": "a\nb"}, "plain": {"string": "not JSON"}, "bytes": {"bytes": "00ff"},
            "nested": {"map": {"values": {"list": list}}},
        },
        "links": [{"trace": TRACE_ID, "id": PARENT_ID, "attributes": one}], "status": {"code": 2, "message": "broken"},
        "droppedAttributes": 1, "droppedEvents": 2, "droppedLinks": 3,
    });
    let scope = json!({"scope": {"name": "cart", "version": "1.2", "attributes": one}, "schema": "schema", "items": [expected]});
    let resource = json!({"attributes": {"service.name": {"string": "shop"}}});
    assert_eq!(collector.exports().traces, [json!({"resource": resource, "scopes": [scope]})]);
    assert_eq!(finished.stderr.matches("a trace ID or span ID is invalid").count(), 1, "{}", finished.stderr);
}

pub(crate) fn logs_arrive_with_the_containers_resource_over_grpc() {
    let log = json!({
        "timestamp": time(1), "observed-timestamp": time(2), "severity-text": "WARN", "severity-number": 13, "body": r#""slow""#,
        "attributes": attributes(&[("n", "1")]), "event-name": "query", "instrumentation-scope": {"name": "db"},
        "resource": {"attributes": attributes(&[("service.name", r#""other""#), ("n", "2")]), "schema-url": "schema"},
        "trace-id": TRACE_ID, "span-id": SPAN_ID, "trace-flags": true,
    });
    let too_large = json!({"event-name": "x".repeat(1 << 20)});
    let collector = Collector::start();
    let variables = collector.env(&[("EXPORTER_OTLP_PROTOCOL", "grpc"), ("BLRP_SCHEDULE_DELAY", "3600000")]);
    let guest = command().log(&log).log(&too_large).log(&json!({"trace-id": "x"})).log(&log).metrics(&one_gauge());
    let finished = run(guest, variables);

    let expected = json!({
        "time": 1_000_000_001, "observed": 1_000_000_002, "severityText": "WARN", "severity": 13, "body": {"string": "slow"},
        "attributes": {"n": {"int": 1}}, "event": "query", "trace": TRACE_ID, "span": SPAN_ID, "flags": 1,
    });
    let resource = json!({"attributes": {"service.name": {"string": "shop"}, "n": {"int": 2}}});
    let scope = json!({"scope": {"name": "db"}, "items": [expected, expected]});
    let exports = collector.exports();
    assert_eq!(exports.logs[1..], [json!({"resource": resource, "schema": "schema", "scopes": [scope]})]);

    let [minimal] = items(&exports.logs[..1])[..] else { panic!("{exports:?}") };
    assert!(minimal["observed"].as_u64().unwrap() > 1 << 60 && minimal["trace"].is_null(), "{minimal}");
    assert_eq!(items(&exports.metrics).len(), 1);
    assert!(finished.stderr.contains("logs of the component: one of them exceeds 1 MiB"), "{}", finished.stderr);
}

pub(crate) fn metrics_of_every_kind_arrive() {
    let one = attributes(&[("n", "1")]);
    let exemplars = json!([{"filtered-attributes": one, "time": time(3), "value": {"f64": 0.5}, "span-id": SPAN_ID, "trace-id": TRACE_ID}]);
    // It has the fields of all kinds.
    let point = json!({
        "attributes": one, "exemplars": exemplars, "value": {"s64": -2}, "count": 6, "sum": {"u64": 9}, "min": {"s64": -1},
        "max": {"f64": 4.5}, "bounds": [2.5], "bucket-counts": [2, 4], "scale": -3, "zero-count": 1, "zero-threshold": 0.25,
        "positive-bucket": {"offset": 2, "counts": [300, 1]}, "negative-bucket": {"offset": -1, "counts": [1]},
    });
    let metric = |case: &str, temporality: &str| {
        let data = json!({"data-points": [point], "start-time": time(1), "time": time(2), "temporality": temporality, "is-monotonic": true});
        json!({"name": "m", "description": "d", "unit": "s", "data": {case: data}})
    };
    let large = json!({"data": {"u64-gauge": {"data-points": [{"value": {"u64": u64::MAX}}], "time": time(2)}}});
    let metrics = [
        metric("s64-sum", "cumulative"),
        metric("f64-histogram", "delta"),
        metric("u64-exponential-histogram", "low-memory"),
        large,
    ];
    let collector = Collector::start();
    let export =
        json!({"scope-metrics": [{"scope": {"name": "meter"}, "metrics": metrics}, {"scope": {"name": "empty"}}]});
    run(command().metrics(&export), collector.env(&[]));

    let metric = |kind: &str, mut data: Value, mut point: Value| {
        let one = json!({"n": {"int": 1}});
        point["exemplars"] =
            json!([{"attributes": one, "time": 1_000_000_003, "double": 0.5, "span": SPAN_ID, "trace": TRACE_ID}]);
        (point["attributes"], point["start"], point["time"]) = (one, 1_000_000_001.into(), 1_000_000_002.into());
        data["points"] = json!([point]);
        json!({"name": "m", "description": "d", "unit": "s", kind: data})
    };
    let histogram = json!({"count": 6, "sum": 9.0, "min": -1.0, "max": 4.5, "bounds": [2.5], "counts": [2, 4]});
    let exponential = json!({
        "count": 6, "sum": 9.0, "min": -1.0, "max": 4.5, "scale": -3, "zeros": 1, "threshold": 0.25,
        "positive": {"offset": 2, "counts": [300, 1]}, "negative": {"offset": -1, "counts": [1]},
    });
    let expected = [
        metric("sum", json!({"temporality": 2, "monotonic": 1}), json!({"int": -2})),
        metric("histogram", json!({"temporality": 1}), histogram),
        metric("exponential", json!({"temporality": 1}), exponential),
        json!({"gauge": {"points": [{"time": 1_000_000_002, "double": u64::MAX as f64}]}}),
    ];
    assert_eq!(collector.exports().metrics[0]["scopes"], json!([{"scope": {"name": "meter"}, "items": expected}]));
}

/// Sends a traced request to a guest that calls another server within a span, and stops it. Returns the head of that call.
fn call_within_span(kind: Kind, adjust: impl FnOnce(&mut WorkerSpec)) -> String {
    let ((sender, requests), (respond, responses)) = (channel(), channel());
    respond.send(()).unwrap();
    let host = format!("127.0.0.1:{}", upstream_server(sender, responses));
    let span =
        json!({"span-context": context(OUTER_TRACE, SPAN_ID), "parent-span-id": OUTER_SPAN, "span-kind": "internal"});
    let log = json!({"trace-id": OUTER_TRACE, "span-id": OUTER_SPAN});
    let env = TestEnv::new();
    let server = serve_guest(&Guest::new(kind, WIT).log(&log).span(&span).metrics(&one_gauge()).write(&env), |spec| {
        spec.grants.outgoing_hosts = vec![host.clone()];
        adjust(spec);
    });

    let headers = format!("traceparent: 00-{TRACE_ID}-{PARENT_ID}-01\r\ntracestate: a=1\r\n");
    assert_eq!(post_with_headers(server.port, &format!("/call?{host}"), &headers, ""), (200, "status 203".to_owned()));
    server.worker.terminate();
    assert_eq!(server.worker.wait_exit().stderr, "");
    requests.recv().unwrap()
}

pub(crate) fn a_guests_span_is_between_the_server_span_and_the_client_span() {
    let component = json!({
        "id": "app", "source": "code", "env": {}, "config": {}, "outboundHosts": ["http://127.0.0.1:*"],
        "keyValueStores": [], "databases": [], "hasFiles": false,
    });
    let routes = json!([{"route": "/...", "target": {"component": "app"}}]);
    let application = json!({"name": "app", "variables": {}, "components": [component], "redis": [], "http": routes});

    for (kind, is_spin) in [(Kind::Http2, false), (Kind::Http3, false), (Kind::Http2, true)] {
        let collector = Collector::start();
        let head = call_within_span(kind, |spec| {
            spec.env = collector.env(&[]);
            if is_spin {
                spec.args = vec![SPIN.to_owned(), application.to_string()];
            }
        });

        let exports = collector.exports();
        let mut spans = items(&exports.traces);
        spans.sort_by_key(|span| span["kind"].as_u64());
        let [own, server, client] = spans[..] else { panic!("{exports:?}") };
        assert!(spans.iter().all(|span| span["trace"] == TRACE_ID), "{spans:?}");
        assert_eq!(
            (&server["parent"], &own["parent"], &client["parent"]),
            (&json!(PARENT_ID), &server["id"], &json!(SPAN_ID))
        );
        assert!(head.contains(client["id"].as_str().unwrap()) && head.contains("tracestate: a=1"), "{head}");
        assert_eq!((&items(&exports.logs)[0]["span"], items(&exports.metrics).len()), (&server["id"], 1));
    }
}

pub(crate) fn without_tracing_the_outer_span_is_the_callers() {
    let collector = Collector::start();
    for variables in [Vec::new(), env(&[("EXPORTER_OTLP_LOGS_ENDPOINT", &format!("{}/v1/logs", collector.url))])] {
        let head = call_within_span(Kind::Http2, |spec| spec.env = variables);
        assert!(head.contains(&format!("traceparent: 00-{TRACE_ID}-{PARENT_ID}-01")), "{head}");
    }

    let exports = collector.exports();
    let [log] = items(&exports.logs)[..] else { panic!("{exports:?}") };
    assert_eq!((&log["trace"], &log["span"]), (&json!(TRACE_ID), &json!(PARENT_ID)));
    assert!(exports.traces.is_empty() && exports.metrics.is_empty(), "{exports:?}");
}

pub(crate) fn a_guest_does_not_notice_a_dead_collector() {
    // It accepts connections, and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let variables = env(&[
        ("EXPORTER_OTLP_ENDPOINT", &format!("http://{}", silent.local_addr().unwrap())),
        ("EXPORTER_OTLP_TRACES_ENDPOINT", &format!("http://127.0.0.1:{}", reserve_port())),
        ("EXPORTER_OTLP_TIMEOUT", "3600000"),
    ]);
    let span = json!({"span-context": context(TRACE_ID, SPAN_ID)});
    let log = json!({"event-name": "x".repeat(100_000)});
    let stderr = run(command().span(&span).log(&log).metrics(&one_gauge()).repeated(100), variables).stderr;

    for (items, reason) in
        [("spans", ""), ("logs", "the queue is full"), ("metrics", "no response before the container stopped")]
    {
        let lines: Vec<&str> =
            stderr.lines().filter(|line| line.contains(&format!("cannot export OpenTelemetry {items}"))).collect();
        assert!(matches!(lines[..], [line] if line.ends_with(reason)), "{stderr}");
    }
}

pub(crate) fn other_versions_are_exported_too() {
    let typed = "variant value { %string(string), %bool(bool), %f64(f64), %s64(s64), s64-array(list<s64>) }";
    let draft = WIT.replace("rc.2", "draft").replace("type value = string;", typed);
    let variant = WIT
        .replace("0.2.0-rc.2", "0.3.0")
        .replace("outer-span", "inner-span")
        .replace("-links: u32", "-links: u32, more: char");
    let list = json!({"array": {"values": [{"int": 1}]}});

    for (wit, value, expected) in [
        (&draft, json!({"string": "1"}), json!({"string": "1"})),
        (&draft, json!({"s64-array": [1]}), list.clone()),
        (&variant, json!("[1]"), list),
    ] {
        let span = json!({"span-context": context(TRACE_ID, SPAN_ID), "attributes": [{"key": "k", "value": value}]});
        let collector = Collector::start();
        run(Guest::new(Kind::Command, wit).span(&span), collector.env(&[]));
        assert_eq!(items(&collector.exports().traces)[0]["attributes"]["k"], expected);
    }
}

pub(crate) fn unknown_functions_do_nothing_if_their_result_allows_it() {
    let members = r#"
        (export "flush" (func async (result (result (error string)))))
        (export "on-end" (func (param "address" u32)))
        (export "set-level" (func (param "address" u32)))
        (export "get-name" (func (result string)))"#;
    let call = |function| crate::unimplemented::call_in("wasi:otel/tracing@0.9.0", members, function, &[(0, 0)]);

    for function in ["flush", "on-end", "set-level"] {
        assert_eq!(call(function).code, 0, "{function}");
    }
    let exit = call("get-name");
    assert_eq!(exit.reason, ExitReason::WasmTrap);
    assert!(exit.message.starts_with("wasi:otel/tracing@0.9.0#get-name is not implemented"), "{exit:?}");
}
