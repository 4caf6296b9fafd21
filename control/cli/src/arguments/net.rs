//! Arguments of `net`.

use std::str::FromStr;

use clap::{Args, Subcommand};

use super::{ReportFormat, Target};

/// Options of `net`.
#[derive(Clone, Debug, Args)]
pub struct Net {
    /// Subcommand.
    #[command(subcommand)]
    pub command: NetCommand,
}

/// Commands about connections.
#[derive(Clone, Debug, Subcommand)]
pub enum NetCommand {
    /// Show the Service, endpoints and NetworkPolicies that apply to a connection from a pod
    ///
    /// No packets are sent: the result is predicted from the cluster's API objects. Exits with 0 if nothing in
    /// them blocks the connection, with 1 if something does, and with 3 if it leads to a port that looks wrong.
    Trace(TraceConnection),
}

/// Options of `net trace`.
#[derive(Clone, Debug, Args)]
pub struct TraceConnection {
    /// Source pod: `pod/NAME`, `NAMESPACE/NAME`, or a workload such as `deployment/NAME`
    pub from: NetworkObject,
    /// Destination Service or pod: `svc/NAME`, `svc/NAME.NAMESPACE`, `pod/NAME`, `NAMESPACE/NAME`, or a workload
    pub to: NetworkObject,
    /// Port number or name, such as `80`, `http` or `53/udp` [default: the first port]
    pub port: Option<String>,
    /// Output format [default: table]
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

impl Net {
    /// The cluster.
    #[must_use]
    pub fn target(&self) -> &Target {
        let NetCommand::Trace(options) = &self.command;
        &options.target
    }
}

/// Kind of an object at the end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkKind {
    /// A pod.
    Pod,
    /// A Service.
    Service,
}

/// An object at the end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkObject {
    /// Kind, if it was given.
    pub kind: Option<NetworkKind>,
    /// Namespace, if it was given.
    pub namespace: Option<String>,
    /// Name.
    pub name: String,
}

impl FromStr for NetworkObject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let kind = |text: &str| match text {
            "pod" | "pods" | "po" => Some(NetworkKind::Pod),
            "service" | "services" | "svc" => Some(NetworkKind::Service),
            _ => None,
        };
        let (first, rest) = text.split_once('/').map_or((None, text), |(first, rest)| (Some(first), rest));
        let (kind, rest) = match first.map(|first| (first, kind(first))) {
            Some((_, Some(kind))) => (Some(kind), rest),
            _ => (None, text),
        };
        let (namespace, name) = match rest.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            // Names of Services have no dots.
            None if kind == Some(NetworkKind::Service) => {
                rest.split_once('.').map_or((None, rest), |(name, namespace)| (Some(namespace), name))
            }
            None => (None, rest),
        };
        // As in `b.other.svc.cluster.local`.
        let namespace = namespace.map(|namespace| namespace.split('.').next().unwrap_or(namespace).to_owned());
        if name.is_empty() || name.contains('/') || namespace.as_deref() == Some("") {
            return Err("expected pod/NAME, svc/NAME or NAMESPACE/NAME".to_owned());
        }
        Ok(Self { kind, namespace, name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_of_a_connection_has_several_forms() {
        let parse = |text: &str| {
            let object: NetworkObject = text.parse().unwrap();
            (object.kind, object.namespace.unwrap_or_default(), object.name)
        };
        let (pod, service) = (Some(NetworkKind::Pod), Some(NetworkKind::Service));
        let owned = |kind, namespace: &str, name: &str| (kind, namespace.to_owned(), name.to_owned());
        assert_eq!(parse("pod/a.b"), owned(pod, "", "a.b"));
        assert_eq!(parse("po/team/a"), owned(pod, "team", "a"));
        assert_eq!(parse("svc/b"), owned(service, "", "b"));
        assert_eq!(parse("svc/b.other"), owned(service, "other", "b"));
        assert_eq!(parse("svc/b.other.svc.cluster.local"), owned(service, "other", "b"));
        assert_eq!(parse("other/b"), owned(None, "other", "b"));
        assert_eq!(parse("b"), owned(None, "", "b"));
        for wrong in ["", "pod/", "/b", "pod/a/b/c"] {
            assert!(wrong.parse::<NetworkObject>().is_err(), "{wrong}");
        }
    }
}
