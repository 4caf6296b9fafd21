//! Assigns addresses to Services, and writes them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::ip_family::IpFamily;
use api::json::Omitted;
use api::load_balancer::{ANNOUNCED, ANNOUNCED_BY, NODE_ADDRESSES, announcing_node};
use api::meta::{Resource, Timestamp};
use api::record::Record;
use api::view::View;
use api::{json, time};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::node_addresses::{COMMAND, WAITING};
use super::pools::{CONFIG_MAP, Choice, Pools, Problem};
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{format_seconds, patch};

/// Annotation with the pool that a Service wants.
const POOL: &str = "bireme.dev/load-balancer-pool";
/// Field managers of the Kubernetes provider of Terraform and OpenTofu: the product in its user agent, and its default for
/// server-side apply.
const TERRAFORM_MANAGERS: [&str; 2] = ["HashiCorp", "Terraform"];
/// The largest part of most Services, which matters only if one of [`TERRAFORM_MANAGERS`] is in it.
const MANAGED_FIELDS: Omitted = Omitted { fields: &[], below: &[("metadata", Omitted::fields(&["managedFields"]))] };
/// Condition of the Services that this controller serves.
const CONDITION: &str = "bireme.dev/AddressAssigned";
/// Time that other programs have for an address before missing pools are reported, in seconds.
const PATIENCE_SECONDS: i64 = 5;

/// Assigns addresses to all Services that want some. They keep those that still suit them.
pub(super) fn assign(view: &View, pools: &Pools, services: &mut [BalancedService<'_>]) -> Result<(), DecodeError> {
    let others = services.iter().filter(|service| !service.wants_address());
    let mut taken: BTreeSet<IpAddr> = others.flat_map(|service| service.addresses.iter().copied()).collect_btree();
    let mut served: Vec<&mut BalancedService<'_>> = services.iter_mut().filter(|one| one.wants_address()).collect();
    let stored: Vec<IpAddr> = served.iter().flat_map(|service| service.addresses.iter().copied()).collect();
    for service in &mut served {
        // A pool may contain the address of a node, which must never be announced.
        if service.condition(NODE_ADDRESSES).is_some() {
            service.addresses.clear();
        }
        let addresses = std::mem::take(&mut service.addresses).into_iter();
        service.addresses = addresses.filter(|one| service.accepts(pools, *one) && taken.insert(*one)).collect();
    }
    // The write that releases an address can fail, so another Service gets the address only in a later decision.
    taken.extend(stored);
    if served.iter().any(|service| service.addresses.len() < service.families().len()) {
        for node in view.list(&Resource::new("", "nodes"), None) {
            let node: Value = node.decode()?;
            let addresses = json::items(&node, "/status/addresses").iter();
            taken.extend(addresses.filter_map(|address| json::text(address, "/address").parse::<IpAddr>().ok()));
        }
    }
    served.into_iter().for_each(|service| service.complete(pools, &mut taken));
    Ok(())
}

/// The addresses in a Service's status.
fn stored_addresses(service: &Value) -> Vec<IpAddr> {
    let ingress = json::items(service, "/status/loadBalancer/ingress").iter();
    ingress.filter_map(|ingress| json::text(ingress, "/ip").parse().ok()).collect()
}

/// A Service with its addresses for clients outside.
pub(super) struct BalancedService<'a> {
    pub(super) record: &'a Record,
    object: Value,
    /// The addresses that it should have; at first the stored ones.
    addresses: Vec<IpAddr>,
    problem: Option<Problem>,
}

impl<'a> BalancedService<'a> {
    pub(super) fn read(record: &'a Record) -> Result<Self, DecodeError> {
        let mentions_terraform = TERRAFORM_MANAGERS.iter().any(|manager| record.body.contains(manager));
        let object = if mentions_terraform { record.decode()? } else { record.decode_without(MANAGED_FIELDS)? };
        let addresses = stored_addresses(&object);
        Ok(Self { record, object, addresses, problem: None })
    }

    fn annotation(&self, name: &str) -> &str {
        self.object["metadata"]["annotations"][name].as_str().unwrap_or_default()
    }

    /// The node that announces it now.
    pub(super) fn announced_by(&self) -> &str {
        let condition = self.condition(ANNOUNCED).filter(|condition| condition["status"] == "True");
        let reported = condition.and_then(|condition| condition["message"].as_str());
        announcing_node(reported, Some(self.annotation(ANNOUNCED_BY))).unwrap_or_default()
    }

    /// Whether Terraform or OpenTofu manages its spec. Their resources for single labels and annotations ignore all others.
    pub(super) fn is_managed_by_terraform(&self) -> bool {
        json::items(&self.object, "/metadata/managedFields").iter().any(|entry| {
            TERRAFORM_MANAGERS.contains(&json::text(entry, "/manager")) && entry["fieldsV1"]["f:spec"].is_object()
        })
    }

    pub(super) fn has_address(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Whether only nodes with its pods serve clients outside.
    pub(super) fn is_local(&self) -> bool {
        json::text(&self.object, "/spec/externalTrafficPolicy") == "Local"
    }

    /// Whether it gets its address here.
    pub(super) fn wants_address(&self) -> bool {
        json::text(&self.object, "/spec/loadBalancerClass").is_empty() && self.record.header.deletion.is_none()
    }

    fn condition(&self, condition_type: &str) -> Option<&Value> {
        json::items(&self.object, "/status/conditions").iter().find(|condition| condition["type"] == condition_type)
    }

    pub(super) fn uid(&self) -> &str {
        json::text(&self.object, "/metadata/uid")
    }

    /// Whether another controller, such as MetalLB, has given it an address or a host name.
    pub(super) fn is_served_by_other(&self) -> bool {
        let is_assigned = self.condition(CONDITION).is_some_and(|condition| condition["status"] == "True");
        let is_on_nodes = self.condition(NODE_ADDRESSES).is_some();
        let mut ingress = json::items(&self.object, "/status/loadBalancer/ingress").iter();
        ingress.any(|ingress| !is_assigned || (is_on_nodes && ingress["ipMode"] != "Proxy"))
    }

    /// Whether the addresses of the nodes suit it. A Gateway has a Service precisely because it cannot share them.
    pub(super) fn accepts_node_addresses(&self) -> bool {
        let has_gateway = self.record.controller().is_some_and(|owner| &*owner.kind == "Gateway");
        let is_of_builtin_gateway = has_gateway && self.object["spec"]["selector"].is_null();
        self.annotation(POOL).is_empty() && !is_of_builtin_gateway
    }

    /// Whether this controller has written to it.
    pub(super) fn is_marked(&self) -> bool {
        self.condition(CONDITION).is_some() || !self.announced_by().is_empty()
    }

    pub(super) fn families(&self) -> Vec<IpFamily> {
        let names = json::items(&self.object, "/spec/ipFamilies").iter().filter_map(Value::as_str);
        let families: Vec<IpFamily> = names.filter_map(IpFamily::parse).collect();
        if families.is_empty() { vec![IpFamily::V4] } else { families }
    }

    /// The address that the Service requests.
    fn requested(&self) -> Option<IpAddr> {
        json::text(&self.object, "/spec/loadBalancerIP").parse().ok()
    }

    fn choice(&self) -> Choice<'_> {
        match self.annotation(POOL) {
            "" => Choice::Any,
            name => Choice::Named(name),
        }
    }

    /// Whether the Service may keep an address.
    fn accepts(&self, pools: &Pools, address: IpAddr) -> bool {
        let is_requested = |requested| requested == address || IpFamily::of(requested) != IpFamily::of(address);
        self.families().contains(&IpFamily::of(address))
            && self.requested().is_none_or(is_requested)
            && pools.allows(address, self.choice())
    }

    /// Gives it an address of each family that it lacks.
    fn complete(&mut self, pools: &Pools, taken: &mut BTreeSet<IpAddr>) {
        let mut addresses = Vec::new();
        for family in self.families() {
            let kept = self.addresses.iter().copied().find(|address| IpFamily::of(*address) == family);
            let found = kept.map_or_else(|| self.find(pools, family, taken), Ok);
            match found {
                Ok(address) => {
                    taken.insert(address);
                    addresses.push(address);
                }
                Err(problem) => self.problem = self.problem.take().or(Some(problem)),
            }
        }
        // A second family that is only preferred may be missing.
        let is_optional = json::text(&self.object, "/spec/ipFamilyPolicy") == "PreferDualStack";
        if is_optional
            && !addresses.is_empty()
            && self.problem.as_ref().is_some_and(|(reason, _)| *reason == "NoAddressPool")
        {
            self.problem = None;
        }
        self.addresses = addresses;
    }

    fn find(&self, pools: &Pools, family: IpFamily, taken: &BTreeSet<IpAddr>) -> Result<IpAddr, Problem> {
        let Some(requested) = self.requested().filter(|requested| IpFamily::of(*requested) == family) else {
            return pools.find(family, self.choice(), |address| taken.contains(&address));
        };
        if !pools.contains(requested, self.choice()) {
            let pool = match self.choice() {
                Choice::Any => format!("no pool of {CONFIG_MAP} contains"),
                Choice::Named(name) => format!("pool `{name}` of {CONFIG_MAP} does not contain"),
            };
            return Err(("AddressNotInPool", format!("{pool} the requested address {requested}")));
        }
        if taken.contains(&requested) {
            return Err(("AddressTaken", format!("the requested address {requested} is in use")));
        }
        Ok(requested)
    }

    /// Writes the status: the addresses, and conditions about them and about the node that announces them.
    pub(super) fn write(&self, node: Option<&str>, now: Timestamp, decision: &mut Decision) {
        let (status, reason, message) = match &self.problem {
            Some((reason, message)) => ("False", *reason, message.clone()),
            None => ("True", "AddressAssigned", {
                let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
                format!("assigned {}", addresses.join(" and "))
            }),
        };
        let announced = self.has_address().then(|| {
            let no_node = ("False", "NoEligibleNode", "no ready node can announce the address");
            self.updated_condition(ANNOUNCED, node.map_or(no_node, |node| ("True", "Announced", node)), now)
        });
        self.write_status((status, reason, &message), announced, now, decision);
    }

    /// Asks the nodes to open its ports, and writes the addresses of those that have.
    pub(super) fn write_node_addresses(
        &mut self,
        found: &Result<Vec<IpAddr>, Problem>,
        now: Timestamp,
        decision: &mut Decision,
    ) {
        self.addresses = found.clone().unwrap_or_default();
        let content = match found {
            Ok(_) => ("True", "AddressAssigned", "assigned the addresses of the nodes"),
            Err((reason, message)) => ("False", *reason, message.as_str()),
        };
        let request = self.updated_condition(NODE_ADDRESSES, ("True", "Enabled", "useNodeAddresses is set"), now);

        self.annotate(None, decision);
        self.write_status(content, Some(request), now, decision);
    }

    /// Sets or removes the annotation with the announcing node.
    pub(super) fn annotate(&self, node: Option<&str>, decision: &mut Decision) {
        if self.annotation(ANNOUNCED_BY) != node.unwrap_or_default() {
            let annotations = json!({"metadata": {"annotations": {ANNOUNCED_BY: node}}});
            decision.change(patch(self.record, None, annotations));
        }
    }

    /// The condition of a type with this status, reason and message.
    fn updated_condition(&self, condition_type: &str, content: (&str, &str, &str), now: Timestamp) -> Value {
        let (status, reason, message) = content;
        let unchanged = self.condition(condition_type).filter(|condition| condition["status"] == status);
        let time = unchanged.map_or_else(|| format_seconds(now).into(), |old| old["lastTransitionTime"].clone());
        json!({"type": condition_type, "status": status, "reason": reason, "message": message, "lastTransitionTime": time})
    }

    /// Writes the addresses and their condition. `for_nodes` is the condition that tells the nodes how to serve them.
    fn write_status(
        &self,
        content: (&str, &'static str, &str),
        for_nodes: Option<Value>,
        now: Timestamp,
        decision: &mut Decision,
    ) {
        let (status, reason, message) = content;
        let condition = self.updated_condition(CONDITION, content, now);
        let has_condition = self.condition(CONDITION) == Some(&condition);
        if has_condition
            && self.condition(NODE_ADDRESSES).or(self.condition(ANNOUNCED)) == for_nodes.as_ref()
            && stored_addresses(&self.object) == self.addresses
        {
            return;
        }

        // With `Proxy`, no node intercepts traffic for the address of another node.
        let is_on_nodes = for_nodes.as_ref().is_some_and(|condition| condition["type"] == NODE_ADDRESSES);
        let mode = if is_on_nodes { "Proxy" } else { "VIP" };
        let conditions: Vec<Value> = self.other_conditions().chain([condition]).chain(for_nodes).collect();
        let ingress: Vec<Value> = self.addresses.iter().map(|ip| json!({"ip": ip, "ipMode": mode})).collect();
        let ingress = if ingress.is_empty() { Value::Null } else { ingress.into() };
        let change = json!({"status": {"loadBalancer": {"ingress": ingress}, "conditions": conditions}});
        let event = EventTemplate {
            about: self.record.key.clone(),
            uid: self.record.header.uid.clone(),
            on_success: (!has_condition).then(|| (reason, message.to_owned())),
            warning: status != "True" && reason != WAITING,
            on_failure: Some(("AddressAssignmentFailed", "Error writing the load balancer's address".into())),
        };
        decision.change_with_event(patch(self.record, Some("status"), change), event);
    }

    fn other_conditions(&self) -> impl Iterator<Item = Value> + '_ {
        let conditions = json::items(&self.object, "/status/conditions").iter();
        conditions
            .filter(|condition| ![CONDITION, ANNOUNCED, NODE_ADDRESSES].contains(&json::text(condition, "/type")))
            .cloned()
    }

    /// Takes back the addresses of a Service that is no longer served here.
    pub(super) fn release(&self, decision: &mut Decision) {
        self.annotate(None, decision);
        self.remove_condition(json!({"loadBalancer": {"ingress": null}}), decision);
    }

    /// Removes the conditions, together with other changes of the status.
    pub(super) fn remove_condition(&self, mut status: Value, decision: &mut Decision) {
        if self.condition(CONDITION).or(self.condition(ANNOUNCED)).is_some() {
            let conditions: Vec<Value> = self.other_conditions().collect();
            status["conditions"] = if conditions.is_empty() { Value::Null } else { conditions.into() };
            decision.change(patch(self.record, Some("status"), json!({"status": status})));
        }
    }

    /// Says why a Service has no address if there are no pools, and takes back those of former pools. Other programs may
    /// serve it, and get some time for it.
    pub(super) fn explain_missing_pools(&mut self, now: Timestamp, decision: &mut Decision) {
        let created = time::at(&self.object, "/metadata/creationTimestamp").map_or(0, Timestamp::as_second);
        let end = created.saturating_add(PATIENCE_SECONDS);
        if now.as_second() < end {
            decision.requeue(Timestamp::from_second(end).unwrap_or(now));
            return;
        }
        self.annotate(None, decision);
        self.addresses.clear();
        let alternative = if self.accepts_node_addresses() {
            format!(", or use the addresses of the nodes: {COMMAND}")
        } else {
            String::new()
        };
        let message = format!("no address pools are configured: create the {CONFIG_MAP}{alternative}");
        self.write_status(("False", "NoAddressPool", &message), None, now, decision);
    }
}
