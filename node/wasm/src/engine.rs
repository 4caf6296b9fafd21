//! Engine configuration, shared by the compiler and the workers.

use wasm_host::Abi;
use wasm_host::memory_budget::MAX_TABLE_ELEMENTS;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;
use wasmtime::{
    Config, Enabled, InstanceAllocationStrategy, ModuleVersionStrategy, OptLevel, PoolingAllocationConfig,
    ResourcesRequired, Strategy, WasmBacktraceDetails,
};

use crate::cache::stable_hash;

/// Concurrent requests whose instances fit into a pool. Further ones run without it.
pub const POOLED_REQUESTS: u32 = 64;

/// Concurrent calls of exports in a worker (three kinds of probes, and a hook), in addition to its requests.
pub const MAX_CALLS: u32 = 4;

/// Name of an empty import that the compiler adds to a component that can start threads. Compiled code has no other sign.
pub(crate) const THREADS_IMPORT: &str = "bireme-starts-threads";

/// Instances in the pool.
const POOL_INSTANCES: u32 = POOLED_REQUESTS + MAX_CALLS;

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

/// Maximum size of an instance's metadata. The pool only compares it and reserves nothing.
const MAX_INSTANCE_BYTES: usize = 1 << 30;

/// Bytes of a table that stay mapped when a pool slot is reset: zeroing a few pages is cheaper than unmapping and faulting
/// them. This does not hold for linear memory, whose first pages are usually the unused end of the stack.
const TABLE_KEEP_RESIDENT: usize = 64 * 1024;

/// Size of a page of linear memory.
const WASM_PAGE_SIZE: u64 = 64 * 1024;

/// A slot of a resident pool keeps at most the initial memory divided by this.
const RESIDENT_DIVISOR: u64 = 4;

/// All slots of a resident pool keep at most the memory limit divided by this.
const RESIDENT_LIMIT_DIVISOR: u64 = 5;

/// Maximum number of bytes that a slot of a resident pool keeps. They are restored after every request, even if only an
/// earlier one has written them.
const RESIDENT_MAX: usize = 4 << 20;

/// Slots that a resident pool has however low the memory limit is.
const MIN_RESIDENT_SLOTS: usize = 2;

/// Stacks of a resident pool for each instance of an asynchronous component. One part has a single task per request.
const ASYNC_STACKS_PER_INSTANCE: u32 = 8;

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

/// Code generator. An engine loads only the code of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compiler {
    /// Cranelift, which nodes and plugins always use.
    Optimizing,
    /// Winch, which compiles several times as fast, but lacks some WebAssembly features and is less mature.
    Baseline,
}

/// Returns the configuration of an engine for [`Compiler::Optimizing`].
#[must_use]
pub fn config(kind: EngineKind, abi: Abi) -> Config {
    config_for(kind, Compiler::Optimizing, abi)
}

/// Returns the configuration of an engine.
///
/// Epoch interruption is always on, so that a spinning guest cannot block its worker. Fuel is always off, because it
/// slows every guest by a quarter. Memory reservations keep their defaults for every kind, because compiled code depends
/// on them. So does the set of WebAssembly features.
pub(crate) fn config_for(kind: EngineKind, compiler: Compiler, abi: Abi) -> Config {
    let strategy = match compiler {
        Compiler::Optimizing => Strategy::Cranelift,
        Compiler::Baseline => Strategy::Winch,
    };

    let mut config = Config::new();
    config
        .strategy(strategy)
        .cranelift_opt_level(OptLevel::Speed)
        .wasm_component_model(true)
        .wasm_component_model_implements(true)
        .concurrency_support(abi == Abi::Async)
        .wasm_component_model_threading(abi == Abi::Async)
        .epoch_interruption(true)
        .consume_fuel(false)
        .wasm_backtrace_details(WasmBacktraceDetails::Enable);
    set_exact_version(&mut config);
    if kind == EngineKind::PerRequest {
        config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool()));
    }
    config
}

/// Makes an engine refuse the code of any other version of wasmtime. By default it compares only major versions, although
/// patch releases change the layout of compiled code too, and a running shim can be given today's code.
#[expect(clippy::expect_used, reason = "only a version of more than 255 bytes is refused")]
fn set_exact_version(config: &mut Config) {
    // Only the hash of the default strategy has the whole version.
    let version = stable_hash(&ModuleVersionStrategy::WasmtimeVersion);
    config.module_version(ModuleVersionStrategy::Custom(version)).expect("the hash is short");
}

/// Returns the configuration of an engine for one HTTP component, whose pool restores written pages instead of releasing
/// them; `None` if the component does not fit into such a pool.
///
/// The engine needs [`crate::open_page_map`], and must not be used after a fork.
#[must_use]
pub fn resident_config(component: &Component, compiler: Compiler) -> Option<Config> {
    let required = component.resources_required().filter(|_| !starts_threads(component))?;
    let capacity = capacity_for(&required)?;
    let mut pool = pool();
    if has_async_exports(component) {
        // Several memories mean several parts, which can have any number of blocked calls to each other.
        if required.num_memories > 1 || capacity < POOLED_REQUESTS as usize {
            return None;
        }
        // The component otherwise runs without a pool, and its limits must not depend on the load.
        pool.total_stacks(POOL_INSTANCES * ASYNC_STACKS_PER_INSTANCE).table_elements(MAX_TABLE_ELEMENTS);
    }

    pool.pagemap_scan(Enabled::Yes).linear_memory_keep_resident(resident_bytes(&required));

    let mut config = config_for(EngineKind::PerRequest, compiler, Abi::of(component.engine()));
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    Some(config)
}

/// Returns the bytes of each memory that a slot of a resident pool keeps at most.
fn resident_bytes(required: &ResourcesRequired) -> usize {
    let memory = required.max_initial_memory_size.unwrap_or_default().saturating_mul(WASM_PAGE_SIZE);
    usize::try_from(memory / RESIDENT_DIVISOR).map_or(RESIDENT_MAX, |bytes| bytes.min(RESIDENT_MAX))
}

/// Returns the number of instances that the resident pool of a component may hold.
pub(crate) fn resident_slots(component: &Component, memory_limit: Option<u64>) -> usize {
    let slots = |required: ResourcesRequired| {
        let kept = memory_limit
            .map_or(usize::MAX, |limit| usize::try_from(limit / RESIDENT_LIMIT_DIVISOR).unwrap_or(usize::MAX));
        let by_memory = (kept / resident_bytes(&required).max(1)).max(MIN_RESIDENT_SLOTS);
        Some(capacity_for(&required)?.min(by_memory))
    };
    component.resources_required().and_then(slots).unwrap_or(POOLED_REQUESTS as usize)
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
        .max_unused_warm_slots(POOLED_REQUESTS);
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
    // Each thread, and each blocked task of an asynchronous component, has a stack, so no number of stacks is enough.
    if has_async_exports(component) || starts_threads(component) {
        return None;
    }
    capacity_for(&component.resources_required()?)
}

fn starts_threads(component: &Component) -> bool {
    component.component_type().get_import(component.engine(), THREADS_IMPORT).is_some()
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
    use wasmtime::Engine;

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
    fn code_is_exchanged_only_with_the_same_patch_release() {
        let own = Engine::new(&config(EngineKind::Single, Abi::Sync)).unwrap();
        let mut by_major_version = config(EngineKind::Single, Abi::Sync);
        by_major_version.module_version(ModuleVersionStrategy::WasmtimeVersion).unwrap();
        let other = Engine::new(&by_major_version).unwrap();

        let load = |compiler: &Engine, loader| {
            let mut file = tempfile::tempfile().unwrap();
            std::io::Write::write_all(&mut file, &compiler.precompile_module(b"\0asm\x01\0\0\0").unwrap()).unwrap();
            crate::sys::load_module(loader, file).map(drop).map_err(|error| format!("{error:#}"))
        };
        assert_eq!(load(&own, &own), Ok(()));
        assert!(load(&own, &other).unwrap_err().contains("incompatible version"));
        assert!(load(&other, &own).unwrap_err().contains("incompatible version"));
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
