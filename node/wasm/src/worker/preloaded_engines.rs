//! Engines and linkers that the zygote creates for all workers.

use wasmtime::{Engine, component};

use super::state::{ComponentState, ModuleState};
use super::{environment, service_sockets};
use crate::engine::{Compiler, EngineError, EngineKind, config_for};

/// Engines and linkers, created once in the zygote and inherited by every worker. Creating them starts no thread.
pub struct PreloadedEngines {
    pub(crate) compiler: Compiler,
    pub(crate) single_engine: Engine,
    pub(crate) command_linker: component::Linker<ComponentState>,
    pub(crate) module_linker: wasmtime::Linker<ModuleState>,
    pub(crate) pooled_engine: Engine,
    pub(crate) server_linker: component::Linker<ComponentState>,
}

impl std::fmt::Debug for PreloadedEngines {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PreloadedEngines").finish_non_exhaustive()
    }
}

impl PreloadedEngines {
    /// Creates engines and linkers.
    ///
    /// # Errors
    /// The machine cannot run our code (an unknown processor, no address space). If only the pool does not fit, HTTP
    /// components are instantiated without one.
    pub fn new() -> Result<Self, EngineError> {
        Self::for_compiler(Compiler::Optimizing)
    }

    /// Like [`PreloadedEngines::new`], for the code of any compiler.
    ///
    /// # Errors
    /// As for [`PreloadedEngines::new`].
    pub fn for_compiler(compiler: Compiler) -> Result<Self, EngineError> {
        let config = |kind| config_for(kind, compiler);
        let single_engine = Engine::new(&config(EngineKind::Single)).map_err(EngineError)?;
        let pooled_engine = Engine::new(&config(EngineKind::PerRequest)).unwrap_or_else(|error| {
            tracing::warn!(%error, "not enough address space for the instance pool; HTTP components run without it");
            single_engine.clone()
        });
        Ok(Self {
            compiler,
            command_linker: component_linker(&single_engine).map_err(EngineError)?,
            module_linker: module_linker(&single_engine).map_err(EngineError)?,
            server_linker: component_linker(&pooled_engine).map_err(EngineError)?,
            single_engine,
            pooled_engine,
        })
    }
}

/// Returns a linker with WASI, and with the interfaces that plugins have too.
pub(crate) fn component_linker(engine: &Engine) -> wasmtime::Result<component::Linker<ComponentState>> {
    let mut linker = component::Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    wasmtime_wasi::p3::add_to_linker(&mut linker)?;
    wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
    crate::host::prelink(&mut linker)?;

    linker.allow_shadowing(true);
    environment::link(&mut linker)?;
    service_sockets::link(&mut linker)?;
    linker.allow_shadowing(false);
    Ok(linker)
}

/// Returns a linker with WASI preview 1.
fn module_linker(engine: &Engine) -> wasmtime::Result<wasmtime::Linker<ModuleState>> {
    let mut linker = wasmtime::Linker::new(engine);
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |state: &mut ModuleState| &mut state.wasi)?;
    Ok(linker)
}
