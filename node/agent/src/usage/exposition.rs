//! Metrics in the text format of Prometheus.

use runtime_contract::Usage;
use seam::Timestamp;

use super::snapshot::Measurement;

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricType {
    /// A value that only grows.
    Counter,
    /// A value that may grow and fall.
    Gauge,
    /// Cumulative counts of observations by size.
    Histogram,
}

/// A metric that is computed from a usage, or from other counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metric<T = Usage> {
    pub(super) name: &'static str,
    pub(super) sort: MetricType,
    pub(super) help: &'static str,
    pub(super) of: fn(&T) -> f64,
}

/// Label names and values.
pub(super) type Labels<'a> = Vec<(&'static str, &'a str)>;

/// A growing text of metrics.
#[derive(Debug, Default)]
pub(super) struct Exposition(String);

impl Exposition {
    /// Adds a metric with a value for each measurement.
    pub(super) fn metric<'a>(&mut self, metric: &Metric, of: impl Iterator<Item = (Labels<'a>, &'a Measurement)>) {
        self.family(metric.name, metric.sort, metric.help);
        for (labels, measured) in of {
            self.value(metric.name, &labels, (metric.of)(&measured.usage), Some(measured.time));
        }
    }

    /// Begins a metric. Its values follow.
    pub(super) fn family(&mut self, name: &str, kind: MetricType, help: &str) {
        let kind = match kind {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
        };
        self.add(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Adds a value of a metric, with the time of its measurement.
    pub(super) fn value(&mut self, name: &str, labels: &[(&str, &str)], value: f64, time: Option<Timestamp>) {
        self.0.push_str(name);
        for (at, (label, text)) in labels.iter().enumerate() {
            self.add(format_args!("{}{label}=\"{}\"", if at == 0 { '{' } else { ',' }, escape(text)));
        }
        self.add(format_args!("{} {value}", if labels.is_empty() { "" } else { "}" }));
        if let Some(time) = time {
            self.add(format_args!(" {}", time.as_millisecond()));
        }
        self.0.push('\n');
    }

    /// The text.
    pub(super) fn text(self) -> String {
        self.0
    }

    fn add(&mut self, arguments: std::fmt::Arguments<'_>) {
        self.0.push_str(&arguments.to_string());
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Converts a count or an amount: all values of Prometheus are doubles.
#[allow(clippy::cast_precision_loss, reason = "only amounts beyond 9 petabytes lose digits")]
pub(super) fn to_f64(number: u64) -> f64 {
    number as f64
}

/// Nanoseconds as seconds.
pub(super) fn seconds(nanos: u64) -> f64 {
    to_f64(nanos) / 1e9
}

/// Unix time in seconds.
pub(super) fn unix_seconds(time: Timestamp) -> f64 {
    time.as_duration().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_values_are_not_rounded() {
        let mut out = Exposition::default();
        out.family("some_total", MetricType::Counter, "Some.");
        out.value("some_total", &[("a", "x\"\\\n"), ("b", "y")], 1.5, Timestamp::from_millisecond(1234).ok());
        out.value("some_total", &[], to_f64(123_456_789_012), None);
        let text = "# HELP some_total Some.\n# TYPE some_total counter\nsome_total{a=\"x\\\"\\\\\\n\",b=\"y\"} 1.5 1234\n\
                    some_total 123456789012\n";
        assert_eq!(out.text(), text);
    }
}
