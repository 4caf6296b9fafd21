//! Engine configuration, shared by the compiler and the workers.

use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;
use wasmtime::{
    Config, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig, ResourcesRequired, Strategy,
    WasmBacktraceDetails,
};

/// Concurrent requests of one HTTP component. Each uses a slot of the pool; further ones wait.
pub const MAX_CONCURRENT_REQUESTS: u32 = 64;

/// Concurrent calls of exports in a worker (three kinds of probes, and a hook), in addition to its requests.
pub const MAX_CALLS: u32 = 4;

/// Instances in the pool.
const POOL_INSTANCES: u32 = MAX_CONCURRENT_REQUESTS + MAX_CALLS;

/// Memories, and tables, of an ordinary component: those of the guest and its adapters.
const PARTS_PER_INSTANCE: u32 = 4;

/// Tables in the pool.
const POOL_TABLES: u32 = POOL_INSTANCES * PARTS_PER_INSTANCE;

/// Memories in the pool. The GC heap of an instance takes one, too.
const POOL_MEMORIES: u32 = POOL_INSTANCES * (PARTS_PER_INSTANCE + 1);

/// Minimum number of concurrent requests for which the pool is used. With fewer, waiting costs more than the pool saves.
const MIN_POOLED_REQUESTS: u32 = 16;

/// Maximum number of elements of a table in the pool. Rust and C guests have hundreds; language runtimes tens of
/// thousands.
const POOL_TABLE_ELEMENTS: usize = 65_536;

/// Maximum number of elements of any table, as in browsers. It also applies to a container without a memory limit.
pub const MAX_TABLE_ELEMENTS: usize = 10_000_000;

/// Maximum size of an instance's metadata. The pool only compares it and reserves nothing.
const MAX_INSTANCE_BYTES: usize = 1 << 30;

/// Bytes of a table that stay mapped when a pool slot is reset: zeroing a few pages is cheaper than unmapping and faulting
/// them. This does not hold for linear memory, whose first pages are usually the unused end of the stack.
const TABLE_KEEP_RESIDENT: usize = 64 * 1024;

/// Kind of engine. All kinds agree on everything that compiled code depends on, so that one compiled file works for
/// commands and servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineKind {
    /// For compiling.
    Compile,
    /// For one instance, which lives as long as its process.
    Single,
    /// For a new instance per request, from a pool.
    PerRequest,
}

/// Returns the configuration of an engine.
///
/// Epoch interruption is always on, so that a spinning guest cannot block its worker. Fuel is always off, because it
/// slows every guest by a quarter. Code generation is Cranelift's. Memory reservations keep their defaults for every
/// kind, because compiled code depends on them. So does the set of WebAssembly features.
#[must_use]
pub fn config(kind: EngineKind) -> Config {
    let mut config = Config::new();
    config
        .strategy(Strategy::Cranelift)
        .cranelift_opt_level(OptLevel::Speed)
        .wasm_component_model(true)
        .epoch_interruption(true)
        .consume_fuel(false)
        .wasm_backtrace_details(WasmBacktraceDetails::Enable);
    if kind == EngineKind::PerRequest {
        config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool()));
    }
    config
}

/// Returns the pool of an HTTP worker. It reserves address space, not memory.
fn pool() -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(POOL_INSTANCES)
        // Core instances are only counted, and take no slot.
        .total_core_instances(u32::MAX)
        .max_component_instance_size(MAX_INSTANCE_BYTES)
        .max_core_instance_size(MAX_INSTANCE_BYTES)
        .max_memories_per_module(PARTS_PER_INSTANCE)
        .max_tables_per_module(PARTS_PER_INSTANCE)
        .total_memories(POOL_MEMORIES)
        .total_tables(POOL_TABLES)
        .total_stacks(POOL_INSTANCES)
        .total_gc_heaps(POOL_INSTANCES)
        .table_elements(POOL_TABLE_ELEMENTS)
        .table_keep_resident(TABLE_KEEP_RESIDENT)
        .max_unused_warm_slots(MAX_CONCURRENT_REQUESTS);
    pool
}

/// Engines cannot be created on this machine.
#[derive(Debug, thiserror::Error)]
#[error("cannot prepare the WebAssembly engine: {0}")]
pub struct EngineError(#[source] pub(crate) wasmtime::Error);

/// Returns how many instances of a component the pool holds for requests, beside those for calls; `None` if the
/// component has to run without the pool.
///
/// Several components can share the pool if all their instances together stay within the smallest of their capacities.
pub(crate) fn pool_capacity(component: &Component) -> Option<usize> {
    // Each blocked task of an asynchronous component has a stack, so no number of stacks is enough for certain.
    if has_async_exports(component) {
        return None;
    }
    capacity_for(&component.resources_required()?)
}

fn has_async_exports(component: &Component) -> bool {
    let engine = component.engine();
    let is_async = |item: &ComponentItem| matches!(item, ComponentItem::ComponentFunc(function) if function.async_());
    component.component_type().exports(engine).any(|(_, export)| match &export.ty {
        ComponentItem::ComponentInstance(instance) => instance.exports(engine).any(|(_, member)| is_async(&member.ty)),
        item => is_async(item),
    })
}

fn capacity_for(required: &ResourcesRequired) -> Option<usize> {
    // A table cannot outgrow its slot, so it must start with room to spare.
    if required.max_initial_table_size.is_some_and(|elements| elements > POOL_TABLE_ELEMENTS as u64 / 2) {
        return None;
    }

    let by_memories = POOL_MEMORIES / required.num_memories.saturating_add(1);
    let by_tables = POOL_TABLES / required.num_tables.max(1);
    let requests = by_memories.min(by_tables).min(POOL_INSTANCES).saturating_sub(MAX_CALLS);
    (requests >= MIN_POOLED_REQUESTS).then_some(requests as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capacity(num_memories: u32, num_tables: u32, elements: u64) -> Option<usize> {
        let max_initial_table_size = Some(elements);
        capacity_for(&ResourcesRequired {
            num_memories,
            num_tables,
            max_initial_table_size,
            max_initial_memory_size: None,
        })
    }

    #[test]
    fn capacity_leaves_room_for_calls_and_gc_heaps() {
        assert_eq!(capacity(0, 0, 0), Some(64));
        assert_eq!(capacity(4, 4, 32_768), Some(64));
        assert_eq!(capacity(9, 1, 10), Some(30));
        assert_eq!(capacity(1, 8, 10), Some(30));
    }

    #[test]
    fn large_components_run_without_the_pool() {
        assert_eq!(capacity(17, 1, 10), None);
        assert_eq!(capacity(1, 14, 10), None);
        assert_eq!(capacity(u32::MAX, u32::MAX, 10), None);
        assert_eq!(capacity(1, 1, 32_769), None);
    }
}
