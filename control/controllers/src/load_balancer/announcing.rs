//! The node that announces the addresses of a Service on its link: always one, and the same as long as it can.

use std::collections::{BTreeMap, BTreeSet};

use api::load_balancer::EXCLUDED_LABEL;
use api::meta::Resource;
use api::record::Record;
use api::view::View;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std_ext::CollectBTree;

use crate::decision::DecodeError;
use crate::endpoint_slice::SERVICE_NAME;

/// Whether a node can announce addresses.
pub(super) fn is_candidate(node: &Record) -> bool {
    let is_ready = node.header.facts.node().is_some_and(|facts| facts.ready);
    is_ready && node.header.deletion.is_none() && node.label(EXCLUDED_LABEL).is_none()
}

/// The nodes that can announce addresses, with the number of Services that each has.
pub(super) struct Announcers<'a> {
    view: &'a View,
    services: BTreeMap<&'a str, usize>,
}

impl<'a> Announcers<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        let nodes = view.list(&Resource::new("", "nodes"), None).filter(|node| is_candidate(node));
        Self { view, services: nodes.map(|node| (node.key.name(), 0)).collect_btree() }
    }

    /// Chooses the node for a Service: its `current` one if possible, else the one with the fewest. With `is_local`,
    /// only a node that has ready pods of the Service, because others drop its traffic.
    pub(super) fn choose(
        &mut self,
        service: &Record,
        current: &str,
        is_local: bool,
    ) -> Result<Option<&'a str>, DecodeError> {
        let local = if is_local { Some(nodes_with_pods(self.view, service)?) } else { None };
        let candidates =
            self.services.iter().filter(|(node, _)| local.as_ref().is_none_or(|local| local.contains(**node)));
        let best = candidates.min_by_key(|(node, services)| (**node != current, **services, **node));
        let chosen = best.map(|(node, _)| *node);
        chosen.and_then(|node| self.services.get_mut(node)).into_iter().for_each(|services| *services += 1);
        Ok(chosen)
    }
}

/// The nodes with ready pods of a Service.
pub(super) fn nodes_with_pods(view: &View, service: &Record) -> Result<BTreeSet<String>, DecodeError> {
    let slices = Resource::new("discovery.k8s.io", "endpointslices");
    let mut nodes = BTreeSet::new();
    for record in view.with_label(&slices, service.key.namespace(), SERVICE_NAME, service.key.name()) {
        let slice: EndpointSlice = record.decode()?;
        let endpoints = slice.endpoints.into_iter().flatten();
        let is_ready =
            |conditions: &k8s_openapi::api::discovery::v1::EndpointConditions| conditions.ready != Some(false);
        let ready = endpoints.filter(|endpoint| endpoint.conditions.as_ref().is_none_or(is_ready));
        nodes.extend(ready.filter_map(|endpoint| endpoint.node_name));
    }
    Ok(nodes)
}
