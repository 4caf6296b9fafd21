//! Trace context of a request (W3C Trace Context), which is passed on with the outgoing requests that it causes.

use std::ops::Range;

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Ids of the trace and the calling span.
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Data of tracing systems; ignored without [`TRACEPARENT`], and may be split into several headers.
pub(crate) const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Maximum number of a guest's open spans that are remembered. The oldest is forgotten first.
const MAX_GUEST_SPANS: usize = 64;

/// Position of the trace's id in a [`TRACEPARENT`] header.
const TRACE_ID: Range<usize> = 3..35;

/// Trace context of a request; empty if it has none.
#[derive(Clone, Debug, Default)]
pub struct TraceContext {
    request: Option<TraceHeaders>,
    /// The spans that the guest has started and not ended, with their ids, oldest first.
    guest_spans: Vec<(u64, TraceHeaders)>,
}

/// The headers that make a request the child of a span.
#[derive(Clone, Debug)]
pub(crate) struct TraceHeaders {
    pub(crate) parent: HeaderValue,
    pub(crate) state: Vec<HeaderValue>,
}

impl TraceContext {
    /// Reads the context from a request's headers.
    pub fn extract(headers: &HeaderMap) -> Self {
        let state = || headers.get_all(TRACESTATE).into_iter().cloned().collect();
        let request = headers.get(TRACEPARENT).map(|parent| TraceHeaders { parent: parent.clone(), state: state() });
        Self { request, guest_spans: Vec::new() }
    }

    /// Returns the span that the incoming request names.
    pub(crate) fn outer(&self) -> Option<&TraceHeaders> {
        self.request.as_ref()
    }

    /// Returns the guest's latest open span, or else the outer one.
    pub(crate) fn current(&self) -> Option<&TraceHeaders> {
        self.guest_spans.last().map(|(_, span)| span).or(self.outer())
    }

    /// Makes a span of the guest the current one. Without a state of its own, it keeps that of its trace.
    pub(crate) fn start_guest_span(&mut self, id: u64, mut span: TraceHeaders) {
        if let Some(current) = self.current().filter(|_| span.state.is_empty())
            && current.parent.as_bytes().get(TRACE_ID) == span.parent.as_bytes().get(TRACE_ID)
        {
            span.state.clone_from(&current.state);
        }

        if self.guest_spans.len() == MAX_GUEST_SPANS {
            self.guest_spans.remove(0);
        }
        self.guest_spans.push((id, span));
    }

    /// Forgets a span of the guest. Spans can end in any order.
    pub(crate) fn end_guest_span(&mut self, id: u64) {
        self.guest_spans.retain(|(open, _)| *open != id);
    }

    /// Adds the context to an outgoing request that has none.
    pub(super) fn inject(&self, headers: &mut HeaderMap) {
        let Some(span) = self.current() else { return };
        if headers.contains_key(TRACEPARENT) {
            return;
        }
        headers.insert(TRACEPARENT, span.parent.clone());
        headers.remove(TRACESTATE);
        for part in &span.state {
            headers.append(TRACESTATE, part.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    fn check(
        incoming: &[(HeaderName, &'static str)],
        outgoing: &[(HeaderName, &'static str)],
        expected: &[(HeaderName, &'static str)],
    ) {
        let mut request = headers(outgoing);
        TraceContext::extract(&headers(incoming)).inject(&mut request);
        assert_eq!(request, headers(expected), "{incoming:?} {outgoing:?}");
    }

    #[test]
    fn trace_is_passed_on_unless_the_guest_sets_one() {
        check(&[], &[], &[]);
        check(&[(TRACESTATE, "lost=1")], &[], &[]);
        check(&[(TRACEPARENT, "00-a")], &[], &[(TRACEPARENT, "00-a")]);
        let both = [(TRACEPARENT, "00-a"), (TRACESTATE, "x=1")];
        check(&both, &[], &both);
        check(&both, &[(TRACESTATE, "y=2")], &both);
        let own = [(TRACEPARENT, "00-b"), (TRACESTATE, "y=2")];
        check(&both, &own, &own);
    }

    #[test]
    fn the_latest_open_span_of_the_guest_is_the_parent() {
        let parent = |trace: u8, span: u64| HeaderValue::try_from(format!("00-{trace:032x}-{span:016x}-01")).unwrap();
        let current = |context: &TraceContext| context.current().map(|span| (span.parent.clone(), span.state.len()));
        let mut incoming = headers(&[(TRACESTATE, "x=1")]);
        incoming.insert(TRACEPARENT, parent(1, 1));
        let mut context = TraceContext::extract(&incoming);
        for (trace, id) in [(1, 2), (1, 3), (7, 4)] {
            context.start_guest_span(id, TraceHeaders { parent: parent(trace, id), state: Vec::new() });
        }

        for (ended, expected) in [(2, (parent(7, 4), 0)), (4, (parent(1, 3), 1)), (3, (parent(1, 1), 1))] {
            context.end_guest_span(ended);
            assert_eq!(current(&context), Some(expected));
        }

        for id in 1..=1000 {
            context.start_guest_span(id, TraceHeaders { parent: parent(1, id), state: Vec::new() });
        }
        assert_eq!((context.guest_spans.len(), current(&context)), (MAX_GUEST_SPANS, Some((parent(1, 1000), 1))));
    }
}
