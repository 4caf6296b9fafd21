//! Engine configuration, shared by the compiler and the workers.

use std::sync::Arc;

use wasm_host::Abi;
use wasmtime::{Config, ModuleVersionStrategy, OptLevel, Strategy, WasmBacktraceDetails};

use crate::cache::stable_hash;
use crate::rewind::{MemoryAllocator, StackAllocator};

/// Requests of a component that compute at a time, and instances that a busy server keeps for them.
pub const ACTIVE_REQUESTS: u32 = 64;

/// Concurrent calls of exports in a worker (three kinds of probes, and a hook), in addition to its requests.
pub const MAX_CALLS: u32 = 4;

/// Kind of engine. Both agree on everything that compiled code depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineKind {
    /// For compiling.
    Compile,
    /// For running guests, whose instances can be [rewound](crate::rewind).
    Worker,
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
    if kind == EngineKind::Worker {
        config.with_host_memory(Arc::new(MemoryAllocator)).with_host_stack(Arc::new(StackAllocator));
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

/// Engines cannot be created on this machine.
#[derive(Debug, thiserror::Error)]
#[error("cannot prepare the WebAssembly engine: {0}")]
pub struct EngineError(#[source] pub(crate) wasmtime::Error);

#[cfg(test)]
mod tests {
    use wasmtime::Engine;

    use super::*;

    #[test]
    fn code_is_exchanged_only_with_the_same_patch_release() {
        let own = Engine::new(&config(EngineKind::Worker, Abi::Sync)).unwrap();
        let mut by_major_version = config(EngineKind::Worker, Abi::Sync);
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
}
