//! Translation of what a guest passes to `wasi:otel` into OTLP. Numbers beside the names of fields are OTLP's field numbers.

mod data;
mod metrics;
mod writer;

use bytes::Bytes;
use http::HeaderValue;
use wasmtime::component::{Type, Val, types};

use super::exporter::Exporter;
use super::otlp::{self, MAX_VALUE_LENGTH, MEMBERS, ORIGIN, Record, SCHEMA_URL};
use super::span_context::SpanContext;
use super::{Signal, Tracer, now};
use crate::outgoing::{TraceContext, TraceHeaders};
pub(crate) use data::Data;
use writer::Writer;

/// The names of the kinds of spans, in the order of their numbers, which begin with 1.
const SPAN_KINDS: [&str; 5] = ["internal", "server", "client", "producer", "consumer"];

const STATUS_CODE_OK: u64 = 1;

/// Highest severity of a log record.
const MAX_SEVERITY: u64 = 24;

/// Makes a span the parent of the next outgoing requests.
pub(crate) fn start_span(trace: &mut TraceContext, argument: Data<'_>) {
    // The first draft passes the whole span.
    let data = Some(argument.field("span-context")).filter(|context| context.is_present()).unwrap_or(argument);
    let Some(context) = parse_context(data) else { return };
    let Some(parent) = context.header() else { return };

    let state = HeaderValue::try_from(trace_state(data)).ok().filter(|state| !state.is_empty());
    trace.start_guest_span(context.span_id, TraceHeaders { parent, state: state.into_iter().collect() });
}

/// Makes the previous open span the parent again.
pub(crate) fn end_span(trace: &mut TraceContext, span: Data<'_>) {
    if let Some(id) = span.field("span-context").field("span-id").span_id() {
        trace.end_guest_span(id);
    }
}

/// Returns a `span-context` of the guest's type; `None` if that has a field without an empty value.
///
/// Without a span, the ids are empty: guests for wasmCloud test for that, and SDKs take it as an invalid context.
pub(crate) fn span_context(record: &types::Record, span: Option<&TraceHeaders>, is_remote: bool) -> Option<Val> {
    let context = span.and_then(|span| SpanContext::parse(&span.parent));
    let state = span.iter().flat_map(|span| &span.state).filter_map(|part| part.to_str().ok());
    let state = state.flat_map(|part| part.split(',')).filter_map(|member| member.trim().split_once('='));
    let pair =
        |(key, value): (&str, &str)| Val::Tuple(vec![Val::String(key.to_owned()), Val::String(value.to_owned())]);

    let fields = record.fields().map(|field| {
        let value = match (field.name, field.ty, context) {
            ("trace-id", Type::String, Some(context)) => Val::String(format!("{:032x}", context.trace_id)),
            ("span-id", Type::String, Some(context)) => Val::String(format!("{:016x}", context.span_id)),
            ("trace-flags", Type::Flags(flags), Some(context)) if context.is_sampled => {
                Val::Flags(flags.names().filter(|name| *name == "sampled").map(str::to_owned).collect())
            }
            ("is-remote", Type::Bool, Some(_)) => Val::Bool(is_remote),
            ("trace-state", Type::List(list), Some(_)) if is_pair_of_strings(&list.ty()) => {
                Val::List(state.clone().map(pair).collect())
            }
            (_, Type::String, _) => Val::String(String::new()),
            (_, Type::Flags(_), _) => Val::Flags(Vec::new()),
            (_, Type::Bool, _) => Val::Bool(false),
            (_, Type::List(_), _) => Val::List(Vec::new()),
            (_, Type::Option(_), _) => Val::Option(None),
            _ => return None,
        };
        Some((field.name.to_owned(), value))
    });
    fields.collect::<Option<_>>().map(Val::Record)
}

fn is_pair_of_strings(item: &Type) -> bool {
    matches!(item, Type::Tuple(tuple) if tuple.types().eq([Type::String, Type::String]))
}

/// Queues a `span-data`, `log-record` or `resource-metrics`, if its signal has a collector.
pub(crate) fn export(tracer: &Tracer, signal: Signal, data: Data<'_>) {
    let Some(exporter) = tracer.exporter(signal) else { return };
    if !data.is_record() {
        return exporter.report_rejection(&"its version of wasi:otel is not supported");
    }

    let resource = encode_resource(exporter, data.field("resource"));
    let enqueue = |scope: Data<'_>, items: &dyn Fn(&mut Writer)| {
        exporter.enqueue(Record {
            resource: resource.clone(),
            scope: encode_scope(scope),
            items: Writer::encode(items),
        });
    };
    let scope = data.field("instrumentation-scope");
    match signal {
        Signal::Traces => match parse_context(data.field("span-context")) {
            // A collector would refuse the whole batch.
            None => exporter.report_rejection(&"a trace ID or span ID is invalid"),
            Some(context) if context.is_sampled => {
                enqueue(scope, &|out| out.message(MEMBERS, |out| write_span(out, data)));
            }
            Some(_) => {}
        },
        Signal::Logs => enqueue(scope, &|out| out.message(MEMBERS, |out| write_log(out, data))),
        Signal::Metrics => {
            for group in data.field("scope-metrics").items().filter(|group| group.field("metrics").items().len() > 0) {
                enqueue(group.field("scope"), &|out| out.messages(MEMBERS, group.field("metrics"), &metrics::write));
            }
        }
    }
}

/// Logs why a call has no effect, if its signal has a collector.
pub(crate) fn report_ignored(tracer: &Tracer, signal: Signal, reason: &str) {
    if let Some(exporter) = tracer.exporter(signal) {
        exporter.report_rejection(&reason);
    }
}

fn parse_context(context: Data<'_>) -> Option<SpanContext> {
    Some(SpanContext {
        trace_id: context.field("trace-id").trace_id()?,
        span_id: context.field("span-id").span_id()?,
        is_sampled: context.field("trace-flags").has_flag("sampled"),
    })
}

/// Returns the state of a `span-context` as a header's value; an empty one if it is too long.
fn trace_state(context: Data<'_>) -> String {
    let mut state = String::new();
    for member in context.field("trace-state").items() {
        let mut parts = member.items().map(Data::text);
        let (key, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let member = [if state.is_empty() { "" } else { "," }, key, "=", value];
        if state.len() + member.map(str::len).iter().sum::<usize>() > MAX_VALUE_LENGTH {
            return String::new();
        }
        state.extend(member);
    }
    state
}

/// Adds the guest's attributes to the container's. Those prevail, because spans have only them, and backends relate
/// signals by their resource.
fn encode_resource(exporter: &Exporter, resource: Data<'_>) -> Bytes {
    if !resource.is_present() {
        return Bytes::new();
    }

    let is_new = |attribute: &Data<'_>| !exporter.settings.resource.contains_key(attribute.field("key").text());
    Writer::encode(&|out| {
        out.message(ORIGIN, |out| {
            out.append(&exporter.resource);
            for attribute in resource.field("attributes").items().filter(is_new) {
                out.attribute(1, attribute);
            }
        });
        out.string(SCHEMA_URL, resource.field("schema-url").text());
    })
}

fn encode_scope(scope: Data<'_>) -> Bytes {
    Writer::encode(&|out| {
        out.message(ORIGIN, |out| {
            out.string(1, scope.field("name").text());
            out.string(2, scope.field("version").text());
            out.attributes(3, scope.field("attributes"));
        });
        out.string(SCHEMA_URL, scope.field("schema-url").text());
    })
}

/// Writes the fields that spans and links have in common.
fn write_context(out: &mut Writer, context: Data<'_>) {
    out.trace_id(1, context.field("trace-id"));
    out.span_id(2, context.field("span-id"));
    out.string(3, &trace_state(context));
}

fn write_span(out: &mut Writer, span: Data<'_>) {
    write_context(out, span.field("span-context"));
    out.span_id(4, span.field("parent-span-id"));
    out.string(5, span.field("name").text());
    let kind = SPAN_KINDS.iter().position(|kind| *kind == span.field("span-kind").case());
    out.varint(6, kind.unwrap_or_default() as u64 + 1);
    out.time(7, span.field("start-time"));
    out.time(8, span.field("end-time"));
    out.attributes(9, span.field("attributes"));

    out.messages(11, span.field("events"), &|out, event| {
        out.time(1, event.field("time"));
        out.string(2, event.field("name").text());
        out.attributes(3, event.field("attributes"));
    });
    for link in span.field("links").items().filter(|link| parse_context(link.field("span-context")).is_some()) {
        out.message(13, |out| {
            write_context(out, link.field("span-context"));
            out.attributes(4, link.field("attributes"));
        });
    }
    for (tag, name) in [(10, "dropped-attributes"), (12, "dropped-events"), (14, "dropped-links")] {
        out.varint(tag, span.field(name).count());
    }

    let status = span.field("status");
    let code = match status.case() {
        "ok" => STATUS_CODE_OK,
        "error" => otlp::STATUS_CODE_ERROR as u64,
        _ => return,
    };
    out.message(15, |out| {
        out.string(2, status.payload().text());
        out.varint(3, code);
    });
}

fn write_log(out: &mut Writer, log: Data<'_>) {
    out.time(1, log.field("timestamp"));
    out.varint(2, log.field("severity-number").count().min(MAX_SEVERITY));
    out.string(3, log.field("severity-text").text());
    out.value(5, log.field("body"));
    out.attributes(6, log.field("attributes"));
    if log.field("trace-flags").has_flag("sampled") {
        out.fixed32(8, 1);
    }
    out.trace_id(9, log.field("trace-id"));
    out.span_id(10, log.field("span-id"));
    out.fixed64(11, log.field("observed-timestamp").time().unwrap_or_else(now));
    out.string(12, log.field("event-name").text());
}
