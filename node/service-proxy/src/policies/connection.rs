//! Decisions of the cluster's policies about one connection, with the policies that made them. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::ip_range::to_number;
use network::policies::PortRange;
use std_ext::CollectBTree;

use super::policy::{Block, NamespaceChoice, Peer, PolicyPort, Rule};
use super::rules::{ClusterPolicies, Direction, SelectablePod};

/// A new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    pub client: IpAddr,
    pub target: SocketAddr,
    /// Number of the protocol (IANA).
    pub protocol: u8,
}

/// Decision of policies about a connection in one direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// No policy selects the pod.
    Unrestricted,
    /// These policies allow it.
    Allowed(Vec<String>),
    /// These policies select the pod, and none allows the connection. Each comes with what it allows.
    Forbidden(Vec<(String, String)>),
}

impl<'a> ClusterPolicies<'a> {
    /// Decides about a connection of a pod by the rules that its node has. `pods` are the pods at both ends.
    pub(crate) fn decide(
        &self,
        pod: &SelectablePod<'a>,
        direction: Direction,
        connection: Connection,
        pods: &[SelectablePod<'a>],
    ) -> Decision {
        let names: Vec<_> = self.named(pod, direction).collect();
        if names.is_empty() {
            return Decision::Unrestricted;
        }
        let allows = |policies: &ClusterPolicies<'_>| {
            let verdict = policies.rules(pods).decide(connection.client, connection.target, connection.protocol);
            match direction {
                Direction::Ingress => verdict.ingress,
                Direction::Egress => verdict.egress,
            }
        };
        let full_name = |name: &str| format!("{}/{name}", pod.namespace);
        if !allows(self) {
            let allowed = |rules: &[Rule]| AllowedConnections { rules, direction }.to_string();
            return Decision::Forbidden(names.iter().map(|(name, rules)| (full_name(name), allowed(rules))).collect());
        }
        let alone = |name: &str| {
            let policy = self.policies.get_key_value(&(Arc::from(pod.namespace), Arc::from(name)));
            let policies: BTreeMap<_, _> =
                policy.map(|(key, policy)| (key.clone(), policy.clone())).into_iter().collect_btree();
            allows(&ClusterPolicies { policies: &policies, namespaces: self.namespaces })
        };
        Decision::Allowed(names.iter().filter(|(name, _)| alone(name)).map(|(name, _)| full_name(name)).collect())
    }
}

/// The connections that the rules of a policy allow, as text.
struct AllowedConnections<'a> {
    rules: &'a [Rule],
    direction: Direction,
}

impl fmt::Display for AllowedConnections<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.rules.is_empty() {
            return f.write_str("allows nothing");
        }
        f.write_str("allows only ")?;
        let side = if self.direction == Direction::Ingress { "from" } else { "to" };
        for (index, rule) in self.rules.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            let peers: Vec<String> = rule.peers.iter().map(ToString::to_string).collect();
            let peers = if peers.is_empty() { "everybody".to_owned() } else { peers.join(" or ") };
            write!(f, "{separator}{side} {peers}")?;
            let ports: Vec<String> = rule.ports.iter().map(ToString::to_string).collect();
            if !ports.is_empty() {
                write!(f, " at port {}", ports.join(", "))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pods(namespaces, pods) => {
                match pods.to_string() {
                    all if all.is_empty() => f.write_str("all pods")?,
                    labels => write!(f, "pods with {labels}")?,
                }
                match namespaces {
                    NamespaceChoice::Own(namespace) => write!(f, " in namespace {namespace}"),
                    NamespaceChoice::Selected(labels) => match labels.to_string() {
                        all if all.is_empty() => f.write_str(" in all namespaces"),
                        labels => write!(f, " in namespaces with {labels}"),
                    },
                }
            }
            Self::Block(Block { range: (first, last), except }) => {
                let length = |first: IpAddr, last: IpAddr| {
                    let bits = if first.is_ipv4() { 32 } else { 128 };
                    bits - (to_number(first) ^ to_number(last)).count_ones()
                };
                write!(f, "{first}/{}", length(*first, *last))?;
                for (index, (first, last)) in except.iter().enumerate() {
                    let word = if index == 0 { " except" } else { "," };
                    write!(f, "{word} {first}/{}", length(*first, *last))?;
                }
                Ok(())
            }
        }
    }
}

impl fmt::Display for PolicyPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name, protocol) => write!(f, "{name}/{protocol}"),
            Self::Range(PortRange { protocol, first, last }) => {
                match (first, last) {
                    (0, &u16::MAX) => f.write_str("any")?,
                    (first, last) if first == last => write!(f, "{first}")?,
                    (first, last) => write!(f, "{first}-{last}")?,
                }
                let name = match protocol {
                    6 => "TCP",
                    17 => "UDP",
                    _ => "SCTP",
                };
                write!(f, "/{name}")
            }
        }
    }
}
