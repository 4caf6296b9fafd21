//! The unversioned `fermyon:spin/inbound-redis`, which the Redis triggers of Spin 2 and 3 call.

use wasmtime::Store;

use super::handler::Handled;
use crate::ComponentState;
use crate::interfaces::HostInterface;
pub(super) use bindings::RedisTriggerPre;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/spin-redis-1.wit",
        world: "redis-trigger",
        exports: { default: async },
    });
}

/// The interface with the types of the export. It has no functions.
const TYPES: &str = "fermyon:spin/redis-types";

pub(super) const INTERFACE: HostInterface =
    HostInterface { names: &[TYPES], link: |linker| linker.instance(TYPES).map(drop) };

/// Passes a message to a new instance.
pub(super) async fn handle(
    component: &RedisTriggerPre<ComponentState>,
    store: &mut Store<ComponentState>,
    payload: Vec<u8>,
) -> Handled {
    let instance = component.instantiate_async(&mut *store).await?;
    let result = instance.fermyon_spin_inbound_redis().call_handle_message(store, &payload).await?;
    Ok(result.map_err(|error| error.name().to_owned()))
}
