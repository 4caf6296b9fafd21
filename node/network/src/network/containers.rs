//! The parts of a node's network that only Docker containers need.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use api::ip_range::IpRange;
use futures::future::BoxFuture;

use super::Network;
use crate::allocation::Allocation;
use crate::containers::InterfaceSettings;
use crate::error::NetworkError;
use crate::neighbours::pod_link_address;
use crate::{links, netns, sysctls};

/// The interface of an attached container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedInterface {
    /// Name of the node's end.
    pub name: String,
    /// Its MAC address, unless another one is set.
    pub link_address: [u8; 6],
}

impl Network {
    /// Returns the ranges of this node's pods; none until the cluster has assigned them.
    #[must_use]
    pub fn pod_ranges(&self) -> Vec<IpRange> {
        self.config().pod_cidrs.clone()
    }

    /// Creates a network namespace with only the loopback interface. [`Network::detach`] removes it.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn attach_loopback<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<PathBuf, NetworkError>> {
        Box::pin(async move {
            let path = self.netns_path(id)?;
            netns::make(&path).await?;
            links::raise_loopback(&path).await?;
            Ok(path)
        })
    }

    /// Returns the interface of an attached container.
    pub async fn interface(&self, id: &str) -> Option<AttachedInterface> {
        let Allocation { interface, addresses } = self.allocations.lock().await.get(id)?.clone();
        Some(AttachedInterface { name: interface, link_address: pod_link_address(&addresses) })
    }

    /// Runs a function in the network namespace of an attached container. Sockets that it opens stay there.
    ///
    /// # Errors
    /// When the namespace is gone, or the function fails.
    pub async fn within<T: Send + 'static>(
        &self,
        id: &str,
        function: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, NetworkError> {
        netns::within(&self.netns_path(id)?, function).await
    }

    /// Changes the further addresses and the MAC address of an attached container.
    ///
    /// # Errors
    /// When the container is not attached, or the kernel refuses.
    pub fn configure<'a>(
        &'a self,
        id: &'a str,
        old: &'a InterfaceSettings,
        new: &'a InterfaceSettings,
    ) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            if old == new {
                return Ok(());
            }
            let allocation = self.allocations.lock().await.get(id).cloned();
            let allocation =
                allocation.ok_or_else(|| NetworkError::Invalid(format!("{id} has no network interface")))?;
            for (address, _) in &new.addresses {
                sysctls::forwarding(address.is_ipv6()).raise()?;
            }

            let removed = old.addresses.iter().filter(|address| !new.addresses.contains(address));
            let removed: Vec<IpAddr> = removed.map(|(address, _)| *address).collect();
            let change = links::InterfaceChange { allocation: &allocation, removed: &removed, settings: new };
            links::reconfigure(&self.handle, &self.netns_path(id)?, &change, &self.node_addresses()).await
        })
    }
}
