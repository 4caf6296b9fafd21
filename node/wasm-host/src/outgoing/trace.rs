//! Trace context of a request (W3C Trace Context), which is passed on with the outgoing requests that it causes.

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Ids of the trace and the calling span.
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Data of tracing systems; ignored without [`TRACEPARENT`], and may be split into several headers.
pub(crate) const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Trace context of a request; empty if it has none.
#[derive(Clone, Debug, Default)]
pub struct TraceContext {
    parent: Option<HeaderValue>,
    state: Vec<HeaderValue>,
}

impl TraceContext {
    /// Reads the context from a request's headers.
    pub fn extract(headers: &HeaderMap) -> Self {
        let Some(parent) = headers.get(TRACEPARENT) else { return Self::default() };
        Self { parent: Some(parent.clone()), state: headers.get_all(TRACESTATE).into_iter().cloned().collect() }
    }

    /// Adds the context to an outgoing request that has none.
    pub(super) fn inject(&self, headers: &mut HeaderMap) {
        let Some(parent) = &self.parent else { return };
        if headers.contains_key(TRACEPARENT) {
            return;
        }
        headers.insert(TRACEPARENT, parent.clone());
        headers.remove(TRACESTATE);
        for part in &self.state {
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
}
