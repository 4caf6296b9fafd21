//! Loads the rules of network policies into the kernel.

use std::io;
use std::net::IpAddr;
use std::process::Stdio;
use std::sync::PoisonError;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Deserialize;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::super::config::node_addresses;
use super::super::contract::ClusterNodes;
use super::super::error::NetworkError;
use super::super::nft;
use super::PolicyRules;
use super::ruleset::{Ruleset, render_isolation};

/// Timeout for reading the counters.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Packets that policies have dropped since the rules were loaded first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DroppedPackets {
    /// Packets to pods that do not accept them.
    pub ingress: u64,
    /// Packets of pods that may not send them.
    pub egress: u64,
}

/// The packet filter for the policies of one node.
#[derive(Debug)]
pub struct PolicyFilter {
    /// [`crate::NetworkConfig::name`].
    name: String,
    /// Content of the table. `None` until the first rules are complete: those of an earlier run stay so long.
    loaded: Mutex<Option<Ruleset>>,
    other_nodes: std::sync::Mutex<Vec<IpAddr>>,
}

impl PolicyFilter {
    /// Changes nothing yet.
    #[must_use]
    pub fn new(name: String) -> Self {
        Self { name, loaded: Mutex::default(), other_nodes: std::sync::Mutex::default() }
    }

    /// Remembers the nodes of the cluster.
    pub fn set_nodes(&self, nodes: &ClusterNodes) {
        let addresses = nodes.remote_nodes.iter().flat_map(|node| node_addresses(&node.ranges)).collect();
        *self.other_nodes.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    /// Returns the address of each other node among its pods.
    #[must_use]
    pub fn other_nodes(&self) -> Vec<IpAddr> {
        self.other_nodes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the rules in one transaction, and returns when they are in force. `node` has the node's own addresses
    /// among its pods ([`crate::Network::node_addresses`]).
    ///
    /// # Errors
    /// When `nft` is missing or fails. The earlier rules then stay.
    pub fn set<'a>(&'a self, rules: &'a PolicyRules, node: &'a [IpAddr]) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let new = Ruleset::of(rules, node, &self.name);
            let mut loaded = self.loaded.lock().await;
            if loaded.as_ref() == Some(&new) {
                return Ok(());
            }
            let none = Ruleset::default();
            if let Some(old) = loaded.as_ref().filter(|old| **old != none && new != none) {
                match nft::load(&self.name, &new.render_changes(old, &self.name)).await {
                    Ok(()) => {
                        *loaded = Some(new);
                        return Ok(());
                    }
                    Err(error) => {
                        tracing::warn!(%error, "somebody changed the rules of network policies; replacing all");
                    }
                }
            }
            nft::load(&self.name, &new.render(&self.name)).await?;
            *loaded = Some(new);
            Ok(())
        })
    }

    /// Lets pods communicate only with their node, until [`PolicyFilter::set`] is called for the first time.
    ///
    /// # Errors
    /// When `nft` is missing or fails.
    pub async fn isolate(&self, pods: &[IpAddr]) -> Result<(), NetworkError> {
        let loaded = self.loaded.lock().await;
        if loaded.is_some() {
            return Ok(());
        }
        nft::load(&self.name, &render_isolation(&self.name, pods)).await
    }

    /// Reads the counters of dropped packets; zeros if there are no rules. Notices if somebody has removed the rules.
    ///
    /// # Errors
    /// When `nft` is missing or fails.
    pub fn dropped(&self) -> BoxFuture<'_, Result<DroppedPackets, NetworkError>> {
        Box::pin(async move {
            if self.loaded.lock().await.as_ref().is_none_or(|ruleset| *ruleset == Ruleset::default()) {
                return Ok(DroppedPackets::default());
            }
            let mut nft = Command::new("nft");
            nft.args(["-j", "list", "counters", "table", "inet", &self.name]).stdin(Stdio::null()).kill_on_drop(true);
            let attempt = "read the counters of network policies with nft";
            let output = timeout(READ_TIMEOUT, nft.output()).await;
            let output =
                output.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(NetworkError::io(attempt))?;
            if !output.status.success() {
                // Somebody has removed the table, as `nft flush ruleset` does. The next call of `set` restores it.
                *self.loaded.lock().await = None;
                return Ok(DroppedPackets::default());
            }
            let listed: Listing = serde_json::from_slice(&output.stdout).map_err(NetworkError::io(attempt))?;
            let counters = listed.nftables.iter().filter_map(|object| object.counter.as_ref());
            Ok(counters.fold(DroppedPackets::default(), |mut dropped, counter| {
                match counter.name.as_str() {
                    "ingress" => dropped.ingress = counter.packets,
                    "egress" => dropped.egress = counter.packets,
                    _ => {}
                }
                dropped
            }))
        })
    }
}

/// Output of `nft -j list counters`.
#[derive(Debug, Deserialize)]
struct Listing {
    nftables: Vec<ListedObject>,
}

#[derive(Debug, Deserialize)]
struct ListedObject {
    counter: Option<ListedCounter>,
}

#[derive(Debug, Deserialize)]
struct ListedCounter {
    name: String,
    packets: u64,
}
