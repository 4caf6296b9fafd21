//! The part of a store's state that only plugins have.

use super::bindings::scheduler_world::bireme::scheduler::details::{self, NodeDetail, PodDetail};
use super::cluster::ClusterReader;
use super::protocol::Details;
use crate::worker::ComponentState;

/// State of a plugin's instance.
pub(crate) struct PluginState {
    pub(super) cluster: ClusterReader,
    /// The further fields that a scheduler component has requested last.
    pub(super) details: Details,
}

impl details::Host for ComponentState {
    fn request(&mut self, node: Vec<NodeDetail>, pod: Vec<PodDetail>) -> wasmtime::Result<()> {
        if let Some(plugin) = &mut self.plugin {
            plugin.details = Details { node, pod };
        }
        Ok(())
    }
}
