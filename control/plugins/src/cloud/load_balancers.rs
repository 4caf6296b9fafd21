//! Load balancers of Services. Pure decisions.

use std::sync::Arc;

use api::change::Change;
use api::json::{entries, integer, items, text};
use api::meta::Resource;
use api::record::Record;
use api::view::View;
use plugin_protocol::cloud::{Endpoint, LoadBalancer, Port};
use serde_json::{Value, json};

use super::nodes::CloudNode;
use super::pools::REMOVED;
use super::{event, patch};

/// Finalizer that keeps a Service until its load balancer is gone, as cloud-controller-manager sets it.
const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// Label of nodes that get no connections from load balancers.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Length of a load balancer's name, which providers limit: that of cloud-controller-manager.
const NAME_LENGTH: usize = 32;

/// A Service that has or had a load balancer.
pub(super) struct BalancedService {
    pub(super) record: Arc<Record>,
    object: Value,
}

/// The next step for a Service.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Nothing,
    /// Keep the Service until its load balancer is removed.
    Keep(Change),
    /// Make the load balancer, or change it.
    Set(LoadBalancer),
    /// Remove it by its name.
    Remove(String),
}

/// All Services that have or had one. Those with a class belong to other programs.
pub(super) fn all(view: &View) -> Vec<BalancedService> {
    let records = view.list(&Resource::new("", "services"), None);
    let records = records.filter(|one| one.header.finalizers || one.field("spec.type") == Some("LoadBalancer"));
    let services =
        records.filter_map(|one| Some(BalancedService { record: Arc::clone(one), object: one.decode().ok()? }));
    services.filter(|service| text(&service.object, "/spec/loadBalancerClass").is_empty()).collect()
}

impl BalancedService {
    fn finalizers(&self) -> Vec<Value> {
        items(&self.object, "/metadata/finalizers").to_vec()
    }

    fn has_finalizer(&self) -> bool {
        self.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
    }

    /// Unique, because it comes from the uid.
    fn name(&self) -> String {
        let uid = self.record.header.uid.as_str().chars().filter(|character| *character != '-');
        std::iter::once('a').chain(uid).take(NAME_LENGTH).collect()
    }

    pub(super) fn step(&self, nodes: &[CloudNode]) -> Step {
        let is_wanted = self.record.header.deletion.is_none() && text(&self.object, "/spec/type") == "LoadBalancer";
        match (is_wanted, self.has_finalizer()) {
            (false, false) => Step::Nothing,
            (false, true) => Step::Remove(self.name()),
            (true, false) => {
                let finalizers = [self.finalizers(), vec![FINALIZER.into()]].concat();
                Step::Keep(patch(&self.record, None, json!({"metadata": {"finalizers": finalizers}})))
            }
            (true, true) => Step::Set(self.wanted(nodes)),
        }
    }

    fn wanted(&self, nodes: &[CloudNode]) -> LoadBalancer {
        let object = &self.object;
        let port = |port: &Value, pointer: &str| u16::try_from(integer(port, pointer)).unwrap_or_default();
        let is_served = |node: &&CloudNode| node.record.label(EXCLUDED).is_none() && !node.has_taint(REMOVED);
        let health_check_port = port(object, "/spec/healthCheckNodePort");
        LoadBalancer {
            name: self.name(),
            service: format!("{}/{}", self.record.key.namespace(), self.record.key.name()),
            annotations: entries(object, "/metadata/annotations")
                .filter_map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned())))
                .collect(),
            ports: items(object, "/spec/ports")
                .iter()
                .map(|item| Port {
                    protocol: text(item, "/protocol").to_owned(),
                    port: port(item, "/port"),
                    node_port: port(item, "/nodePort"),
                })
                .collect(),
            nodes: nodes.iter().filter(is_served).map(|node| node.described.clone()).collect(),
            address: text(object, "/spec/loadBalancerIP").to_owned(),
            client_ranges: items(object, "/spec/loadBalancerSourceRanges")
                .iter()
                .filter_map(|range| Some(range.as_str()?.to_owned()))
                .collect(),
            health_check_port: (health_check_port > 0).then_some(health_check_port),
        }
    }

    /// Writes the endpoints to the status, unless they are there already.
    pub(super) fn with_endpoints(&self, endpoints: &[Endpoint]) -> Vec<Change> {
        let ingress = endpoints.iter().map(|endpoint| match endpoint {
            Endpoint::Ip(ip) => json!({"ip": ip, "ipMode": "VIP"}),
            Endpoint::ProxyIp(ip) => json!({"ip": ip, "ipMode": "Proxy"}),
            Endpoint::Hostname(hostname) => json!({"hostname": hostname}),
        });
        let ingress: Vec<Value> = ingress.collect();
        if items(&self.object, "/status/loadBalancer/ingress") == ingress {
            return Vec::new();
        }
        let status = json!({"status": {"loadBalancer": {"ingress": ingress}}});
        let message = "Ensured load balancer".to_owned();
        vec![patch(&self.record, Some("status"), status), event(&self.record, false, "EnsuredLoadBalancer", message)]
    }

    /// Lets the Service go after its load balancer was removed.
    pub(super) fn released(&self) -> Vec<Change> {
        let message = "Deleted load balancer".to_owned();
        let status = json!({"status": {"loadBalancer": {"ingress": null}}});
        let finalizers: Vec<Value> = self.finalizers().into_iter().filter(|other| other != FINALIZER).collect();
        vec![
            event(&self.record, false, "DeletedLoadBalancer", message),
            patch(&self.record, Some("status"), status),
            patch(&self.record, None, json!({"metadata": {"finalizers": finalizers}})),
        ]
    }
}
