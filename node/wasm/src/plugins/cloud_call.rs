//! Calls of a cloud component's functions.

use plugin_protocol::{CloudCall, CloudReply, ProviderError};
use wasm_host::ComponentState;
use wasmtime::Store;

use super::bindings::cloud_world::Cloud;
use super::convert::Convert;

/// Calls a function. The inner error is that of the component.
pub(super) async fn run(
    guest: &Cloud,
    store: &mut Store<ComponentState>,
    call: CloudCall,
) -> wasmtime::Result<Result<CloudReply, ProviderError>> {
    let done = |()| CloudReply::Done;
    let answer = match call {
        CloudCall::FindInstances(nodes) => {
            guest.call_find_instances(store, &nodes.convert()).await?.map(Convert::convert).map(CloudReply::Instances)
        }
        CloudCall::SetLoadBalancer(wanted) => guest
            .call_set_load_balancer(store, &wanted.convert())
            .await?
            .map(Convert::convert)
            .map(CloudReply::Endpoints),
        CloudCall::RemoveLoadBalancer(name) => guest.call_remove_load_balancer(store, &name).await?.map(done),
        CloudCall::SetRoutes(nodes) => guest.call_set_routes(store, &nodes.convert()).await?.map(done),
        CloudCall::ListPools => guest.call_list_pools(store).await?.map(Convert::convert).map(CloudReply::Pools),
        CloudCall::GrowPool { name, size } => guest.call_grow_pool(store, &name, size).await?.map(done),
        CloudCall::RemoveMachine(node) => guest.call_remove_machine(store, &node.convert()).await?.map(done),
    };
    Ok(answer.map_err(ProviderError))
}
