//! The part of a store's state that only plugins have.

use plugin_protocol::Details;
use wasm_host::ComponentState;

use super::bindings::scheduler_world::bireme::scheduler::details::{self, NodeDetail, PodDetail};
use super::cluster::ClusterReader;
use super::convert::Convert;

/// State of a plugin's instance.
pub(crate) struct PluginState {
    pub(super) cluster: ClusterReader,
    /// The further fields that a scheduler component has requested last.
    pub(super) details: Details,
}

impl PluginState {
    /// Returns the state of the plugin in a store; `None` in the store of a container.
    pub(super) fn of(store: &mut ComponentState) -> Option<&mut Self> {
        store.plugin.as_mut()?.downcast_mut()
    }
}

impl details::Host for ComponentState {
    fn request(&mut self, node: Vec<NodeDetail>, pod: Vec<PodDetail>) -> wasmtime::Result<()> {
        if let Some(plugin) = PluginState::of(self) {
            plugin.details = Details { node: node.convert(), pod: pod.convert() };
        }
        Ok(())
    }
}
