//! Handlers of probes and hooks, parsed from a container's specification.

use k8s_openapi::api::core::v1::{Container as Spec, ExecAction, HTTPGetAction, LifecycleHandler, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use runtime_contract::PROBE_HEADER;

use super::request_target::request_target;
use crate::spec::expand::expand;

/// A handler of a probe or hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Handler {
    /// A command that must exit with 0.
    Exec(Vec<String>),
    /// An HTTP GET.
    Http(HttpGet),
    /// A TCP connection.
    Tcp {
        /// Host; the pod if absent.
        host: Option<String>,
        /// Port.
        port: u16,
    },
    /// `grpc.health.v1.Health/Check`.
    Grpc {
        /// Port of the pod.
        port: u16,
        /// Service name; empty for the server as a whole.
        service: String,
        /// Value of [`PROBE_HEADER`].
        token: Option<String>,
    },
}

/// An HTTP GET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpGet {
    /// Use TLS, with any certificate.
    pub tls: bool,
    /// Host; the pod if absent.
    pub host: Option<String>,
    /// Port.
    pub port: u16,
    /// Path and query, as they are sent.
    pub path: String,
    /// Headers.
    pub headers: Vec<(String, String)>,
}

impl Handler {
    /// The handler of a probe.
    ///
    /// # Errors
    /// If it has no handler, or names an unknown port.
    pub(super) fn of_probe(container: &Spec, probe: &Probe) -> Result<Self, String> {
        if let Some(exec) = &probe.exec {
            return Ok(Self::Exec(expand_command(container, exec)));
        }
        if let Some(http) = &probe.http_get {
            return http_get(container, http).map(Self::Http);
        }
        if let Some(tcp) = &probe.tcp_socket {
            return Ok(Self::Tcp { host: non_empty(tcp.host.as_ref()), port: resolve_port(container, &tcp.port)? });
        }
        match &probe.grpc {
            Some(grpc) => {
                let port = resolve_port(container, &IntOrString::Int(grpc.port))?;
                Ok(Self::Grpc { port, service: grpc.service.clone().unwrap_or_default(), token: None })
            }
            None => Err("missing probe handler".to_owned()),
        }
    }

    /// Marks a request to the pod itself as a probe, if there is a token.
    pub(super) fn with_token(mut self, value: Option<&str>) -> Self {
        match &mut self {
            Self::Http(HttpGet { host: None, headers, .. }) => {
                headers.extend(value.map(|value| (PROBE_HEADER.to_owned(), value.to_owned())));
            }
            Self::Grpc { token, .. } => *token = value.map(str::to_owned),
            Self::Http(_) | Self::Exec(_) | Self::Tcp { .. } => {}
        }
        self
    }

    /// The handler of a hook. `tcpSocket` is refused, as in the kubelet.
    ///
    /// # Errors
    /// If it has no handler that hooks may have, or names an unknown port.
    pub(crate) fn of_hook(container: &Spec, hook: &LifecycleHandler) -> Result<Self, String> {
        match (&hook.exec, &hook.http_get) {
            (Some(exec), _) => Ok(Self::Exec(exec.command.clone().unwrap_or_default())),
            (None, Some(http)) => http_get(container, http).map(Self::Http),
            (None, None) => Err("invalid handler: a hook must be exec, httpGet or sleep".to_owned()),
        }
    }
}

/// The command of a probe, with the variables that have a value in the container's specification. Those of other sources
/// are empty, as in the kubelet; hooks have no variables.
fn expand_command(container: &Spec, exec: &ExecAction) -> Vec<String> {
    let variable = |name: &str| container.env.iter().flatten().rfind(|variable| variable.name == name);
    let value = |name: &str| variable(name).map(|variable| variable.value.clone().unwrap_or_default());
    exec.command.iter().flatten().map(|word| expand(word, value)).collect()
}

fn http_get(container: &Spec, http: &HTTPGetAction) -> Result<HttpGet, String> {
    let headers = http.http_headers.iter().flatten();
    Ok(HttpGet {
        tls: http.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")),
        host: non_empty(http.host.as_ref()),
        port: resolve_port(container, &http.port)?,
        path: request_target(http.path.as_deref().unwrap_or_default()),
        headers: headers.map(|header| (header.name.clone(), header.value.clone())).collect(),
    })
}

fn non_empty(host: Option<&String>) -> Option<String> {
    host.filter(|host| !host.is_empty()).cloned()
}

/// Resolves a port, by number or by its name in the container.
fn resolve_port(container: &Spec, port: &IntOrString) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            let named = container.ports.iter().flatten().find(|port| port.name.as_deref() == Some(name));
            named.map(|port| port.container_port).or_else(|| name.parse().ok())
        }
    };
    let number = number.ok_or_else(|| format!("couldn't find port: {port:?} in container {}", container.name))?;
    u16::try_from(number).ok().filter(|&port| port > 0).ok_or_else(|| format!("invalid port number: {number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_by_name() {
        let container: Spec = serde_json::from_value(serde_json::json!({
            "name": "c", "ports": [{ "name": "web", "containerPort": 8080 }],
        }))
        .unwrap();
        let find = |text: &str| resolve_port(&container, &IntOrString::String(text.into())).ok();
        assert_eq!((find("web"), find("81"), find("other"), find("0")), (Some(8080), Some(81), None, None));
    }

    #[test]
    fn the_command_of_a_probe_has_the_containers_variables() {
        let env = serde_json::json!([{ "name": "PORT", "value": "80" }, { "name": "NODE", "valueFrom": {} }]);
        let container = serde_json::from_value(serde_json::json!({ "name": "c", "env": env })).unwrap();
        let command = ["nc", "-z", "localhost:$(PORT)", "$(NODE)$(NONE)", "$$(PORT)"];
        let exec = serde_json::json!({ "exec": { "command": command } });
        let probe = Handler::of_probe(&container, &serde_json::from_value(exec.clone()).unwrap());
        let expected = ["nc", "-z", "localhost:80", "$(NONE)", "$(PORT)"].map(str::to_owned);
        assert_eq!(probe, Ok(Handler::Exec(expected.to_vec())));
        let hook = Handler::of_hook(&container, &serde_json::from_value(exec).unwrap());
        assert_eq!(hook, Ok(Handler::Exec(command.map(str::to_owned).to_vec())));
    }

    #[test]
    fn a_hook_cannot_be_a_tcp_connection() {
        let hook = |value| serde_json::from_value::<LifecycleHandler>(value).unwrap();
        let check = |value| Handler::of_hook(&Spec::default(), &hook(value));
        assert!(check(serde_json::json!({ "tcpSocket": { "port": 80 } })).is_err());
        let Ok(Handler::Http(http_get)) =
            check(serde_json::json!({ "httpGet": { "port": 80, "scheme": "HTTPS", "path": "a" } }))
        else {
            panic!("a GET")
        };
        assert_eq!((http_get.tls, http_get.path.as_str()), (true, "/a"));
    }
}
