//! Identities of spans (W3C Trace Context), and the decision to record them.

use http::HeaderValue;

/// The contents of a `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SpanContext {
    pub(super) trace_id: u128,
    pub(super) span_id: u64,
    pub(super) is_sampled: bool,
}

/// Selects the traces that are recorded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sampler {
    /// Whether a span with a parent is recorded exactly if its parent is.
    pub(super) is_parent_based: bool,
    /// Share of the other traces that is recorded, from 0 to 1.
    pub(super) ratio: f64,
}

impl SpanContext {
    /// Creates the context of a new span.
    pub(super) fn new(parent: Option<Self>, sampler: Sampler) -> Self {
        let trace_id = parent.map_or_else(|| rand::random::<u128>().max(1), |parent| parent.trace_id);
        let is_sampled = match parent {
            Some(parent) if sampler.is_parent_based => parent.is_sampled,
            // The last 56 bits of an id are random, and give all spans of a trace the same decision.
            Some(_) | None => ((trace_id % (1 << 56)) >> 4) as f64 / ((1_u64 << 52) as f64) < sampler.ratio,
        };
        Self { trace_id, span_id: rand::random::<u64>().max(1), is_sampled }
    }

    /// Parses a `traceparent` header; `None` if it is invalid.
    pub(super) fn parse(header: &HeaderValue) -> Option<Self> {
        let mut fields = header.to_str().ok()?.split('-');
        let mut field = |length: usize| {
            let is_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            let field = fields.next().filter(|field| field.len() == length && is_hex(field))?;
            u128::from_str_radix(field, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);

        // Later versions may have more fields.
        let is_valid = version != 0xff && (version != 0 || fields.next().is_none()) && trace_id != 0 && span_id != 0;
        is_valid.then_some(Self { trace_id, span_id: span_id.try_into().ok()?, is_sampled: flags & 1 == 1 })
    }

    /// Returns the `traceparent` header for the children of this span.
    pub(super) fn header(self) -> Option<HeaderValue> {
        format!("00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, u8::from(self.is_sampled)).try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-0000000000000000007fffffffffffff-00f067aa0ba902b7-01";

    fn parse(header: &str) -> Option<SpanContext> {
        SpanContext::parse(&header.parse().unwrap())
    }

    #[test]
    fn only_valid_headers_are_parents() {
        assert_eq!(parse(HEADER).unwrap().header().unwrap(), HEADER);
        assert_eq!(parse(&format!("01{}-more", &HEADER[2..])), parse(HEADER));
        let invalid = [
            format!("{HEADER}-more"),
            format!("ff{}", &HEADER[2..]),
            HEADER.to_uppercase(),
            HEADER.replace("00f067aa0ba902b7", "0000000000000000"),
            HEADER[..52].to_owned(),
        ];
        for header in invalid {
            assert_eq!(parse(&header), None, "{header}");
        }
    }

    #[test]
    fn samplers_follow_the_parent_or_the_trace_id() {
        let is_sampled =
            |parent, is_parent_based, ratio| SpanContext::new(parent, Sampler { is_parent_based, ratio }).is_sampled;
        let (sampled, unsampled) = (parse(HEADER), parse(&HEADER.replace("-01", "-00")));
        assert!(is_sampled(sampled, true, 0.0) && !is_sampled(unsampled, true, 1.0));
        assert!(is_sampled(None, true, 1.0) && !is_sampled(None, true, 0.0));
        assert!(is_sampled(unsampled, false, 0.51) && !is_sampled(sampled, false, 0.49));
    }
}
