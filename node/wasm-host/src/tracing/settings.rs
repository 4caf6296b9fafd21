//! The standard environment variables of OpenTelemetry.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

use super::span_context::Sampler;
use crate::outgoing::Target;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_SPAN_DELAY: Duration = Duration::from_secs(5);

/// Maximum time that logs, by default, and metrics wait for their batch. The guest chooses the interval of metrics.
const DEFAULT_DELAY: Duration = Duration::from_secs(1);

const DEFAULT_SAMPLER: Sampler = Sampler { is_parent_based: true, ratio: 1.0 };

/// A kind of telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Traces,
    Logs,
    Metrics,
}

/// Settings of a container's exporter for one signal.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) signal: Signal,
    pub(super) url: Uri,
    pub(super) target: Target,
    pub(super) protocol: Protocol,
    pub(super) headers: HeaderMap,
    /// Maximum duration of one export.
    pub(super) timeout: Duration,
    /// Maximum time that a record waits for its batch to fill.
    pub(super) delay: Duration,
    pub(super) resource: BTreeMap<String, String>,
    /// Applies only to the host's spans.
    pub(super) sampler: Sampler,
}

/// Transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    HttpProtobuf,
    Grpc,
}

/// An invalid variable. The message lacks its value, which can be a credential.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} must be {expected}")]
pub(super) struct InvalidVariable {
    name: String,
    expected: &'static str,
}

/// A variable that is set and not empty.
#[derive(Clone, Copy)]
struct Variable<'a> {
    name: &'a str,
    value: &'a str,
}

/// Environment of a container, as the exporter of a signal reads it.
#[derive(Clone, Copy)]
struct Environment<'a>(&'a [(String, String)], Signal);

impl Signal {
    pub(super) const ALL: [Self; 3] = [Self::Traces, Self::Logs, Self::Metrics];

    /// Returns what log lines call its data.
    pub(super) fn items(self) -> &'static str {
        match self {
            Self::Traces => "spans",
            Self::Logs => "logs",
            Self::Metrics => "metrics",
        }
    }

    /// Returns its part of the names of variables.
    fn in_variables(self) -> &'static str {
        match self {
            Self::Traces => "TRACES",
            Self::Logs => "LOGS",
            Self::Metrics => "METRICS",
        }
    }

    fn path(self, protocol: Protocol) -> &'static str {
        match (protocol, self) {
            (Protocol::HttpProtobuf, Self::Traces) => "/v1/traces",
            (Protocol::HttpProtobuf, Self::Logs) => "/v1/logs",
            (Protocol::HttpProtobuf, Self::Metrics) => "/v1/metrics",
            (Protocol::Grpc, Self::Traces) => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            (Protocol::Grpc, Self::Logs) => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            (Protocol::Grpc, Self::Metrics) => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        }
    }
}

impl Settings {
    /// Returns `None` if the signal is off. `service` is the default of `service.name`.
    pub(super) fn from_env(
        env: &[(String, String)],
        service: &str,
        signal: Signal,
    ) -> Result<Option<Self>, InvalidVariable> {
        let env = Environment(env, signal);
        let Some(endpoint) = env.exporter_option("ENDPOINT") else { return Ok(None) };
        let uses_otlp = |list: Variable<'_>| list.value.split(',').any(|name| name.trim().eq_ignore_ascii_case("otlp"));
        if env.get("OTEL_SDK_DISABLED").is_some_and(Variable::is_true)
            || !env.get(&format!("OTEL_{}_EXPORTER", signal.in_variables())).is_none_or(uses_otlp)
        {
            return Ok(None);
        }

        let protocol = match env.exporter_option("PROTOCOL") {
            None | Some(Variable { value: "http/protobuf", .. }) => Protocol::HttpProtobuf,
            Some(Variable { value: "grpc", .. }) => Protocol::Grpc,
            Some(other) => return Err(other.invalid("`http/protobuf` or `grpc`")),
        };
        let is_insecure = env.exporter_option("INSECURE").is_some_and(Variable::is_true);
        let url =
            export_url(endpoint, signal, protocol, is_insecure).and_then(|url| Some((Target::of(&url).ok()?, url)));
        let (target, url) = url.ok_or_else(|| endpoint.invalid("an http:// or https:// URL without a user"))?;

        let attributes = env.get("OTEL_RESOURCE_ATTRIBUTES").map(Variable::pairs).transpose()?;
        let mut resource = BTreeMap::from([("service.name".to_owned(), service.to_owned())]);
        resource.extend(attributes.unwrap_or_default());
        resource.extend(env.get("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name.value.to_owned())));

        let delay = |name, default| env.get(name).map_or(Ok(default), Variable::milliseconds);
        let (delay, sampler) = match signal {
            Signal::Traces => (delay("OTEL_BSP_SCHEDULE_DELAY", DEFAULT_SPAN_DELAY)?, sampler(env)?),
            Signal::Logs => (delay("OTEL_BLRP_SCHEDULE_DELAY", DEFAULT_DELAY)?, DEFAULT_SAMPLER),
            Signal::Metrics => (DEFAULT_DELAY, DEFAULT_SAMPLER),
        };

        Ok(Some(Self {
            signal,
            url,
            target,
            protocol,
            headers: env.exporter_option("HEADERS").map(Variable::headers).transpose()?.unwrap_or_default(),
            timeout: env.exporter_option("TIMEOUT").map_or(Ok(DEFAULT_TIMEOUT), Variable::milliseconds)?,
            delay,
            resource,
            sampler,
        }))
    }
}

/// Returns the URL to which a signal is sent.
fn export_url(endpoint: Variable<'_>, signal: Signal, protocol: Protocol, is_insecure: bool) -> Option<Uri> {
    let (base, path) = (endpoint.value.trim_end_matches('/'), signal.path(protocol));
    let url = match protocol {
        Protocol::HttpProtobuf if endpoint.name.contains(signal.in_variables()) => endpoint.value.to_owned(),
        Protocol::HttpProtobuf => format!("{base}{path}"),
        Protocol::Grpc => {
            let (scheme, rest) = base.split_once("://").unwrap_or((if is_insecure { "http" } else { "https" }, base));
            format!("{scheme}://{}{path}", rest.split('/').next()?)
        }
    };

    let url: Uri = url.parse().ok()?;
    (matches!(url.scheme_str()?, "http" | "https") && !url.authority()?.as_str().contains('@')).then_some(url)
}

fn sampler(env: Environment<'_>) -> Result<Sampler, InvalidVariable> {
    let Some(variable) = env.get("OTEL_TRACES_SAMPLER") else {
        return Ok(DEFAULT_SAMPLER);
    };
    let name = variable.value.to_ascii_lowercase();
    let root = name.strip_prefix("parentbased_");

    let ratio = match (root.unwrap_or(&name), env.get("OTEL_TRACES_SAMPLER_ARG")) {
        ("always_on", _) | ("traceidratio", None) => 1.0,
        ("always_off", _) => 0.0,
        ("traceidratio", Some(argument)) => {
            let ratio = argument.value.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
            ratio.ok_or_else(|| argument.invalid("a number from 0 to 1"))?
        }
        _ => {
            return Err(variable.invalid("`always_on`, `always_off` or `traceidratio`, with or without `parentbased_`"));
        }
    };
    Ok(Sampler { is_parent_based: root.is_some(), ratio })
}

impl<'a> Environment<'a> {
    fn get(self, name: &str) -> Option<Variable<'a>> {
        let (name, value) = self.0.iter().rfind(|(key, _)| key == name)?;
        Some(Variable { name, value: value.trim() }).filter(|variable| !variable.value.is_empty())
    }

    /// Returns an option of the OTLP exporter: the one for the signal, or else the one for all signals.
    fn exporter_option(self, option: &str) -> Option<Variable<'a>> {
        let for_signal = self.get(&format!("OTEL_EXPORTER_OTLP_{}_{option}", self.1.in_variables()));
        for_signal.or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{option}")))
    }
}

impl Variable<'_> {
    fn invalid(self, expected: &'static str) -> InvalidVariable {
        InvalidVariable { name: self.name.to_owned(), expected }
    }

    fn is_true(self) -> bool {
        self.value.eq_ignore_ascii_case("true")
    }

    fn milliseconds(self) -> Result<Duration, InvalidVariable> {
        let number = self.value.parse::<u32>().ok().filter(|number| *number > 0);
        number
            .map(|number| Duration::from_millis(number.into()))
            .ok_or_else(|| self.invalid("a positive number of milliseconds"))
    }

    /// Parses `key=value,key=value` with percent-encoded values.
    fn pairs(self) -> Result<Vec<(String, String)>, InvalidVariable> {
        let parse = |pair: &str| {
            let (key, value) = pair.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
            Some((key.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8().ok()?.into_owned()))
        };
        let pairs: Option<_> = self.value.split(',').filter(|pair| !pair.trim().is_empty()).map(parse).collect();
        pairs.ok_or_else(|| self.invalid("a list such as `key=value,key=value`"))
    }

    fn headers(self) -> Result<HeaderMap, InvalidVariable> {
        let parse = |(name, value): (String, String)| {
            let mut value = HeaderValue::try_from(value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::try_from(name).ok()?, value))
        };
        let headers: Option<_> = self.pairs()?.into_iter().map(parse).collect();
        headers.ok_or_else(|| self.invalid("a list of valid HTTP headers"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: &str = "EXPORTER_OTLP_ENDPOINT=http://collector:4318/base/";
    const GRPC_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

    fn parse(variables: &[&str]) -> Result<Option<Settings>, InvalidVariable> {
        parse_for(Signal::Traces, variables)
    }

    /// Parses variables that are written as `NAME=value` without the prefix `OTEL_`.
    fn parse_for(signal: Signal, variables: &[&str]) -> Result<Option<Settings>, InvalidVariable> {
        let pairs = variables.iter().map(|variable| variable.split_once('=').unwrap());
        let env: Vec<_> = pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_owned())).collect();
        Settings::from_env(&env, "shop", signal)
    }

    #[test]
    fn each_signal_has_its_own_variables() {
        let paths = |variables: &[&str]| {
            let settings = Signal::ALL.map(|signal| parse_for(signal, variables).ok().flatten());
            settings.map(|settings| settings.map(|settings| settings.url.path().to_owned()).unwrap_or_default())
        };
        let [traces, logs, metrics] = ["/base/v1/traces", "/base/v1/logs", "/base/v1/metrics"];

        assert_eq!(paths(&[ENDPOINT]), [traces, logs, metrics]);
        assert_eq!(paths(&["EXPORTER_OTLP_LOGS_ENDPOINT=http://a/in"]), ["", "/in", ""]);
        assert_eq!(paths(&[ENDPOINT, "METRICS_EXPORTER=none"]), [traces, logs, ""]);
        assert_eq!(paths(&[ENDPOINT, "TRACES_SAMPLER=xray"]), ["", logs, metrics]);
        assert_eq!(paths(&[ENDPOINT, "BLRP_SCHEDULE_DELAY=soon"]), [traces, "", metrics]);
        assert_eq!(paths(&[ENDPOINT, "EXPORTER_OTLP_TRACES_PROTOCOL=grpc"]), [GRPC_PATH, logs, metrics]);
    }

    #[test]
    fn tracing_needs_an_endpoint_and_can_be_turned_off() {
        for variables in [
            &["SERVICE_NAME=a"][..],
            &["EXPORTER_OTLP_ENDPOINT="],
            &[ENDPOINT, "SDK_DISABLED=TRUE"],
            &[ENDPOINT, "TRACES_EXPORTER=none"],
        ] {
            assert!(parse(variables).unwrap().is_none(), "{variables:?}");
        }
        assert!(parse(&[ENDPOINT, "SDK_DISABLED=false", "TRACES_EXPORTER=console, otlp"]).unwrap().is_some());
    }

    #[test]
    fn the_url_depends_on_the_variable_and_the_protocol() {
        let url = |variables: &[&str]| parse(variables).unwrap().unwrap().url.to_string();
        assert_eq!(url(&[ENDPOINT]), "http://collector:4318/base/v1/traces");
        assert_eq!(url(&[ENDPOINT, "EXPORTER_OTLP_TRACES_ENDPOINT=https://other/in"]), "https://other/in");
        let (grpc, bare) = ("EXPORTER_OTLP_PROTOCOL=grpc", "EXPORTER_OTLP_ENDPOINT=a:4317");
        assert_eq!(url(&[ENDPOINT, grpc]), format!("http://collector:4318{GRPC_PATH}"));
        assert_eq!(url(&[bare, grpc]), format!("https://a:4317{GRPC_PATH}"));
        assert_eq!(url(&[bare, grpc, "EXPORTER_OTLP_INSECURE=true"]), format!("http://a:4317{GRPC_PATH}"));
    }

    #[test]
    fn lists_and_samplers_are_parsed() {
        let attributes = "RESOURCE_ATTRIBUTES=service.name=a, team = x%2Cy";
        let service = |variables: &[&str]| parse(variables).unwrap().unwrap().resource["service.name"].clone();
        assert_eq!(service(&[ENDPOINT]), "shop");
        assert_eq!(service(&[ENDPOINT, attributes]), "a");
        assert_eq!(service(&[ENDPOINT, "SERVICE_NAME=b", attributes]), "b");

        let headers = "EXPORTER_OTLP_HEADERS=Authorization=Basic%20YQ==";
        let sampler = ["TRACES_SAMPLER=parentbased_traceidratio", "TRACES_SAMPLER_ARG=0.25"];
        let settings = parse(&[ENDPOINT, attributes, headers, sampler[0], sampler[1]]).unwrap().unwrap();
        assert_eq!(settings.resource["team"], "x,y");
        assert_eq!(settings.headers["authorization"], "Basic YQ==");
        assert_eq!(settings.sampler, Sampler { is_parent_based: true, ratio: 0.25 });
    }

    #[test]
    fn errors_name_the_variable_but_not_its_value() {
        for variable in [
            "EXPORTER_OTLP_ENDPOINT=secret:4318",
            "EXPORTER_OTLP_TRACES_ENDPOINT=http://me:secret@a",
            "EXPORTER_OTLP_HEADERS=secret",
            "EXPORTER_OTLP_PROTOCOL=http/json",
            "TRACES_SAMPLER=xray",
            "BSP_SCHEDULE_DELAY=-1",
        ] {
            let message = parse(&[ENDPOINT, variable]).unwrap_err().to_string();
            assert!(message.contains(variable.split_once('=').unwrap().0) && !message.contains("secret"), "{message}");
        }
    }
}
