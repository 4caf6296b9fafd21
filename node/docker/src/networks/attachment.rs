//! The stored state of a running container's network namespace.

use std::collections::BTreeMap;
use std::net::IpAddr;

use network::containers::{Interface, Route};
use serde::{Deserialize, Serialize};

use super::PublishedPort;
use crate::containers::ContainerRecord;

/// The interfaces, routes and published ports of a running container.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Attachment {
    /// By the name of their network.
    pub(crate) endpoints: BTreeMap<String, Endpoint>,
    /// The routes that the engine has added.
    pub(crate) routes: Vec<Route>,
    pub(crate) ports: Vec<PublishedPort>,
}

/// A running container in one network.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Endpoint {
    pub(crate) interface: Interface,
    /// Whether the interface has another end on a bridge.
    pub(crate) has_peer: bool,
}

impl Endpoint {
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.interface.addresses.iter().map(|range| range.address).collect()
    }
}

impl ContainerRecord {
    /// Returns its attachment, while it runs in networks with interfaces.
    pub(crate) fn attachment(&self) -> Option<&Attachment> {
        self.state.run.as_ref()?.attachment.as_ref()
    }

    /// Changes its attachment, if it has one.
    pub(crate) fn change_attachment(&mut self, change: impl FnOnce(&mut Attachment)) {
        if let Some(attachment) = self.state.run.as_mut().and_then(|run| run.attachment.as_mut()) {
            change(attachment);
        }
    }

    pub(crate) fn endpoint(&self, network: &str) -> Option<&Endpoint> {
        self.attachment()?.endpoints.get(network)
    }

    /// Returns the addresses under which the members of a network reach it; none unless it runs in that network.
    pub(crate) fn addresses_in(&self, network: &str) -> Vec<IpAddr> {
        self.endpoint(network).map(Endpoint::addresses).unwrap_or_default()
    }

    /// Returns its addresses in all networks.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.networks_by_priority().into_iter().flat_map(|network| self.addresses_in(network)).collect()
    }

    /// Returns the names of its networks, first the one that should have the default route.
    pub(crate) fn networks_by_priority(&self) -> Vec<&str> {
        let mut networks: Vec<_> = self.networks.iter().collect();
        networks.sort_by_key(|(_, settings)| std::cmp::Reverse(settings.gw_priority));
        networks.into_iter().map(|(name, _)| name.as_str()).collect()
    }
}
