//! A NetworkPolicy in the form in which it is evaluated.

use std::net::IpAddr;
use std::sync::Arc;

use api::ip_range::IpRange;
use api::selector::{InvalidLabelSelector, LabelSelector};
use network::policies::PortRange;
use serde_json::Value;

/// A NetworkPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Its pods.
    pub pods: LabelSelector,
    /// Connections that the pods accept; `None` if the policy does not restrict them.
    pub ingress: Option<Vec<Rule>>,
    /// Connections that the pods may open; `None` if the policy does not restrict them.
    pub egress: Option<Vec<Rule>>,
}

/// A rule of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// Other sides; everybody if empty.
    pub peers: Vec<Peer>,
    /// Ports; everything if empty.
    pub ports: Vec<PolicyPort>,
}

/// Other sides of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Peer {
    /// Pods of some namespaces.
    Pods(NamespaceChoice, LabelSelector),
    /// Addresses.
    Block(Block),
}

/// Namespaces of selected pods.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NamespaceChoice {
    /// The namespace of the policy.
    Own(Arc<str>),
    /// Those with these labels.
    Selected(LabelSelector),
}

/// A range of addresses without the excepted ones. Each is given by its first and last address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Block {
    /// The range.
    pub range: (IpAddr, IpAddr),
    /// Exceptions.
    pub except: Vec<(IpAddr, IpAddr)>,
}

/// Ports of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PolicyPort {
    /// By number.
    Range(PortRange),
    /// By the name that the serving pod gives its port, and the protocol.
    Named(String, String),
}

impl Policy {
    /// Reads the `spec` of a policy in a namespace.
    ///
    /// # Errors
    /// If a selector is invalid, which the API refuses.
    pub(crate) fn parse(namespace: &Arc<str>, spec: &Value) -> Result<Self, InvalidLabelSelector> {
        let has_type = |name: &str| spec["policyTypes"].as_array().into_iter().flatten().any(|kind| kind == name);
        let rules = |restricts: bool, list: &str, side: &str| {
            let rules = spec[list].as_array().into_iter().flatten();
            let rules = rules.map(|rule| Rule::parse(namespace, rule, side)).collect::<Result<_, _>>();
            restricts.then_some(rules).transpose()
        };
        Ok(Self {
            pods: LabelSelector::from_value(&spec["podSelector"])?,
            ingress: rules(has_type("Ingress"), "ingress", "from")?,
            egress: rules(has_type("Egress"), "egress", "to")?,
        })
    }
}

impl Rule {
    fn parse(namespace: &Arc<str>, rule: &Value, side: &str) -> Result<Self, InvalidLabelSelector> {
        let items = |list: &str| rule[list].as_array().into_iter().flatten();
        let peers =
            items(side).filter_map(|peer| Peer::parse(namespace, peer).transpose()).collect::<Result<_, _>>()?;
        Ok(Self { peers, ports: items("ports").filter_map(PolicyPort::parse).collect() })
    }
}

impl Peer {
    fn parse(namespace: &Arc<str>, peer: &Value) -> Result<Option<Self>, InvalidLabelSelector> {
        if let Some(block) = peer.get("ipBlock").filter(|block| !block.is_null()) {
            let range = |text: &Value| text.as_str().and_then(IpRange::parse).map(|range| bounds(&range));
            let except = block["except"].as_array().into_iter().flatten().filter_map(range).collect();
            return Ok(range(&block["cidr"]).map(|range| Self::Block(Block { range, except })));
        }
        let namespaces = match &peer["namespaceSelector"] {
            Value::Null => NamespaceChoice::Own(Arc::clone(namespace)),
            selector => NamespaceChoice::Selected(LabelSelector::from_value(selector)?),
        };
        // Without a selector of pods, all pods of the namespaces are meant.
        Ok(Some(Self::Pods(namespaces, LabelSelector::from_value(&peer["podSelector"])?)))
    }
}

fn bounds(range: &IpRange) -> (IpAddr, IpAddr) {
    let (first, last) = range.bounds();
    (range.to_address(first), range.to_address(last))
}

impl PolicyPort {
    fn parse(port: &Value) -> Option<Self> {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        let number = |value: &Value| value.as_u64().and_then(|number| u16::try_from(number).ok());
        let (first, last) = match &port["port"] {
            Value::String(name) => return Some(Self::Named(name.clone(), protocol.to_owned())),
            Value::Null => (0, u16::MAX),
            first => (number(first)?, number(&port["endPort"]).or_else(|| number(first))?),
        };
        Some(Self::Range(PortRange { protocol: protocol_number(protocol)?, first, last }))
    }
}

/// Number of a protocol (IANA).
pub(crate) fn protocol_number(name: &str) -> Option<u8> {
    match name {
        "TCP" => Some(6),
        "UDP" => Some(17),
        "SCTP" => Some(132),
        _ => None,
    }
}
