//! Gives addresses to Services of type `LoadBalancer`, and each Service a node that announces them.
//!
//! One key stands for all Services: one decision assigns all addresses, so two Services never get the same. Services
//! with a `loadBalancerClass` belong to other programs, and all others to the cloud plugin if there is one. So do they
//! while there are no pools, except that those without an address get the addresses of the nodes, or learn how to.
//!
//! Without pools and without the addresses of the nodes, nothing is shared, so a Service that changes is its own key.

mod announcing;
mod assigning;
mod node_addresses;
pub(crate) mod pools;

use std::sync::Arc;
use std::time::Duration;

use api::meta::{Key, Resource, Timestamp};
use api::plugins;
use api::record::Record;
use api::view::{Event, View};

use crate::batching;
use crate::decision::{Decision, DecodeError};
use crate::endpoint_slice::SERVICE_NAME;
use announcing::{Announcers, is_candidate};
use assigning::{BalancedService, assign};
use node_addresses::ReportingNode;
use pools::Pools;

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let states = || [&event.before, &event.after].into_iter().flatten();
    if key.is_resource("", "services") {
        if !states().any(|service| is_balanced(service)) {
            return Vec::new();
        }
        let is_shared = has_shared_addresses(view);
        let own = event.after.as_ref().filter(|after| !is_shared || !is_balanced(after)).map(|_| key.clone());
        return is_shared.then(pools::key).flatten().into_iter().chain(own).collect();
    }

    let is_due = if key.is_resource("discovery.k8s.io", "endpointslices") {
        // Its pods may be on other nodes now.
        let name = states().find_map(|slice| slice.label(SERVICE_NAME)).unwrap_or_default();
        view.find("", "services", key.namespace(), name).is_some_and(|service| is_balanced(service))
            && has_shared_addresses(view)
    } else if key.is_resource("", "nodes") {
        let ability = |node: &Option<Arc<Record>>| node.as_deref().is_some_and(is_candidate);
        let report = |node: &Option<Arc<Record>>| node.as_deref().and_then(ReportingNode::of);
        if has_pools(view) {
            ability(&event.before) != ability(&event.after)
        } else {
            node_addresses::is_enabled(view) && report(&event.before) != report(&event.after)
        }
    } else {
        pools::is_config_map(key)
            || node_addresses::is_config_map(key)
            || key.is_resource(plugins::GROUP, plugins::PLURAL)
    };
    is_due.then(pools::key).flatten().into_iter().collect()
}

/// The key that stands for all Services, and those of former load balancers.
pub(crate) fn all(view: &View) -> Vec<Key> {
    let others = view.list(&Resource::new("", "services"), None).filter(|service| !is_balanced(service));
    let former = others.filter(|service| BalancedService::read(service).is_ok_and(|service| service.is_marked()));
    pools::key().into_iter().chain(former.map(|service| service.key.clone())).collect()
}

pub(crate) fn batch_time(view: &View) -> Duration {
    batching::time_for(view.list(&Resource::new("", "services"), None).filter(|service| is_balanced(service)).count())
}

fn has_pools(view: &View) -> bool {
    pools::key().is_some_and(|pools| view.get(&pools).is_some())
}

/// Whether Services get addresses from pools or nodes, which only the decision about all Services hands out.
fn has_shared_addresses(view: &View) -> bool {
    has_pools(view) || node_addresses::is_enabled(view)
}

/// Whether a cloud plugin makes the load balancers. One that was never loaded must not take the addresses of Services away.
fn has_provider(view: &View) -> bool {
    let mut plugins = view.list(&Resource::new(plugins::GROUP, plugins::PLURAL), None);
    let is_provider =
        |plugin: serde_json::Value| plugin["spec"]["cloud"].is_object() && plugin["status"]["digest"].is_string();
    plugins.any(|plugin| plugin.to_value().is_ok_and(is_provider))
}

fn is_balanced(service: &Record) -> bool {
    service.field("spec.type") == Some("LoadBalancer")
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let mut services = if pools::is_config_map(key) {
        let records = view.list(&Resource::new("", "services"), None).filter(|service| is_balanced(service));
        records.map(|record| BalancedService::read(record)).collect::<Result<Vec<_>, _>>()?
    } else {
        let Some(record) = view.get(key) else { return Ok(decision) };
        if !is_balanced(record) {
            BalancedService::read(record)?.release(&mut decision);
            return Ok(decision);
        }
        // A ConfigMap has changed since the key was queued, and its event makes all Services due.
        if has_shared_addresses(view) {
            return Ok(decision);
        }
        vec![BalancedService::read(record)?]
    };

    if has_provider(view) {
        let own = services.iter().filter(|service| service.wants_address() && service.is_marked());
        own.for_each(|service| service.release(&mut decision));
        return Ok(decision);
    }
    let Some(pools) = Pools::read(view)? else {
        return decide_without_pools(view, &mut services, now);
    };
    assign(view, &pools, &mut services)?;
    let mut announcers = Announcers::new(view);
    for service in services.iter().filter(|service| service.wants_address()) {
        let node = if service.has_address() {
            announcers.choose(service.record, service.announced_by(), service.is_local())?
        } else {
            None
        };
        // Terraform would report the annotation as drift.
        let is_annotated = !service.is_managed_by_terraform();
        service.annotate(node.filter(|_| is_annotated), &mut decision);
        service.write(node, now, &mut decision);
    }
    Ok(decision)
}

fn decide_without_pools(
    view: &View,
    services: &mut [BalancedService<'_>],
    now: Timestamp,
) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let nodes = node_addresses::is_enabled(view).then(|| ReportingNode::all(view));
    for service in services.iter_mut().filter(|service| service.wants_address()) {
        match &nodes {
            _ if service.is_served_by_other() => service.remove_condition(serde_json::json!({}), &mut decision),
            Some(nodes) if service.accepts_node_addresses() => {
                let found = node_addresses::find(view, nodes, service)?;
                service.write_node_addresses(&found, now, &mut decision);
            }
            _ => service.explain_missing_pools(now, &mut decision),
        }
    }
    Ok(decision)
}

#[cfg(test)]
mod tests;
