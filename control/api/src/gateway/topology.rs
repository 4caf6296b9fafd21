//! The attachment of routes to listeners.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use std_ext::CollectBTree;

use super::{GROUP, Gateway, Listener, Objects, Problem, route_kind};
use crate::json;

/// The index of a Gateway in a [`Topology`], and the index of one of its listeners.
pub type ListenerId = (usize, usize);

/// The served Gateways, and the routes that attach to them.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The Gateways, oldest first.
    pub gateways: Vec<Gateway>,
    /// All routes, including those without a served parent.
    pub routes: Vec<Route>,
}

/// An HTTPRoute or GRPCRoute.
#[derive(Clone, Debug)]
pub struct Route {
    /// The object.
    pub object: Arc<Value>,
    /// Its parents that are served Gateways.
    pub parents: Vec<Parent>,
}

/// One parent of a route.
#[derive(Clone, Debug)]
pub struct Parent {
    /// `parentRef` as the route has it.
    pub reference: Value,
    /// Index of the Gateway.
    pub gateway: usize,
    /// Indexes of the listeners to which the route is attached, with its hostnames there; or why there are none.
    pub attachment: Result<Vec<(usize, Vec<String>)>, Problem>,
}

impl Topology {
    /// Attaches all routes.
    #[must_use]
    pub fn new(objects: &Objects) -> Self {
        let gateways = objects.served_gateways();
        let indexed = gateways.iter().enumerate();
        let by_name: BTreeMap<(&str, &str), (usize, &Gateway)> = indexed
            .map(|(nth, gateway)| ((gateway.name.0.as_str(), gateway.name.1.as_str()), (nth, gateway)))
            .collect_btree();

        let routes = objects.routes.iter().map(|route| {
            let references = json::items(route, "/spec/parentRefs").iter().filter(|reference| {
                reference["kind"].as_str().unwrap_or("Gateway") == "Gateway"
                    && reference["group"].as_str().unwrap_or(GROUP) == GROUP
            });
            let parents = references.filter_map(|reference| {
                let namespace = reference["namespace"].as_str().unwrap_or(json::text(route, "/metadata/namespace"));
                let (nth, gateway) = by_name.get(&(namespace, json::text(reference, "/name")))?;
                let attachment = attach(route, reference, gateway, objects);
                Some(Parent { reference: reference.clone(), gateway: *nth, attachment })
            });
            Route { object: Arc::clone(route), parents: parents.collect() }
        });
        let routes = routes.collect();
        Self { gateways, routes }
    }

    /// A listener with its Gateway.
    #[must_use]
    pub fn listener(&self, (gateway, listener): ListenerId) -> Option<(&Gateway, &Listener)> {
        let gateway = self.gateways.get(gateway)?;
        Some((gateway, gateway.listeners.get(listener)?))
    }
}

impl Route {
    /// The listeners to which it is attached, each with its hostnames there. An empty hostname stands for all.
    #[must_use]
    pub fn attachments(&self) -> BTreeMap<ListenerId, &[String]> {
        let attachments = self.parents.iter().flat_map(|parent| {
            let listeners = parent.attachment.iter().flatten();
            listeners.map(|(listener, hosts)| ((parent.gateway, *listener), hosts.as_slice()))
        });
        attachments.collect_btree()
    }
}

fn attach(
    route: &Value,
    reference: &Value,
    gateway: &Gateway,
    objects: &Objects,
) -> Result<Vec<(usize, Vec<String>)>, Problem> {
    let (section, port) = (json::text(reference, "/sectionName"), reference["port"].as_u64());
    let mut listeners: Vec<(usize, &Listener)> = gateway.listeners.iter().enumerate().collect();
    listeners.retain(|(_, listener)| {
        (section.is_empty() || listener.name == section) && port.is_none_or(|port| port == u64::from(listener.port))
    });
    if listeners.is_empty() {
        return Err(("NoMatchingParent", "the Gateway has no such listener".to_owned()));
    }

    let (kind, namespace) = (route_kind(route), json::text(route, "/metadata/namespace"));
    listeners.retain(|(_, listener)| listener.route_kinds.contains(&kind) && listener.admits(namespace, objects));
    if listeners.is_empty() {
        return Err(("NotAllowedByListeners", "no listener of the Gateway allows this route".to_owned()));
    }

    let hosts = json::items(route, "/spec/hostnames").iter().filter_map(Value::as_str);
    let hosts: Vec<String> = hosts.map(str::to_ascii_lowercase).collect();
    let attached = listeners.into_iter().map(|(nth, listener)| (nth, common_hosts(&listener.host, &hosts)));
    let attached: Vec<_> = attached.filter(|(_, hosts)| !hosts.is_empty()).collect();
    if attached.is_empty() {
        let message = "no listener of the Gateway matches a hostname of the route";
        return Err(("NoMatchingListenerHostname", message.to_owned()));
    }
    Ok(attached)
}

/// Hostnames that a listener and a route have in common. A wildcard covers any number of labels.
fn common_hosts(listener: &str, route: &[String]) -> Vec<String> {
    if route.is_empty() || listener.is_empty() {
        return if route.is_empty() { vec![listener.to_owned()] } else { route.to_vec() };
    }
    let covers = |pattern: &str, host: &str| {
        let suffix = pattern.strip_prefix('*');
        pattern == host || suffix.is_some_and(|suffix| host.len() > suffix.len() && host.ends_with(suffix))
    };
    let common = route.iter().filter_map(|host| {
        if covers(listener, host) { Some(host.clone()) } else { covers(host, listener).then(|| listener.to_owned()) }
    });
    common.collect()
}
