//! Engines and linkers that the zygote creates for all workers.

use std::sync::OnceLock;

use wasm_host::{Abi, ComponentState, ModuleState, component_linker, module_linker};
use wasmtime::{Engine, component};

use crate::engine::{Compiler, EngineError, EngineKind, config_for};
use crate::linkers::ComponentLinkers;

/// Engines and linkers, created once in the zygote and inherited by every worker. Creating them starts no thread.
pub struct PreloadedEngines {
    pub(crate) compiler: Compiler,
    pub(crate) unpooled: ComponentLinkers,
    pub(crate) module_linker: wasmtime::Linker<ModuleState>,
    /// `None` if the pool does not fit into the address space.
    sync_pool: Option<component::Linker<ComponentState>>,
    /// Created by the few workers that need it, because every fork would copy the mappings of a second pool.
    async_pool: OnceLock<Option<component::Linker<ComponentState>>>,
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
        let unpooled = ComponentLinkers::new(compiler, component_linker).map_err(EngineError)?;
        let module_linker = module_linker(unpooled.engine(Abi::Sync)).map_err(EngineError)?;
        let sync_pool = pooled_linker(compiler, Abi::Sync);
        crate::sys::preload_stack_bounds();
        Ok(Self { compiler, unpooled, module_linker, sync_pool, async_pool: OnceLock::new() })
    }

    /// Returns the linker of an engine with an instance pool, if the machine has room for one.
    pub(super) fn pooled(&self, abi: Abi) -> Option<&component::Linker<ComponentState>> {
        match abi {
            Abi::Sync => self.sync_pool.as_ref(),
            Abi::Async => self.async_pool.get_or_init(|| pooled_linker(self.compiler, abi)).as_ref(),
        }
    }
}

fn pooled_linker(compiler: Compiler, abi: Abi) -> Option<component::Linker<ComponentState>> {
    let engine = Engine::new(&config_for(EngineKind::PerRequest, compiler, abi));
    let linker = engine.and_then(|engine| component_linker(&engine));
    linker
        .inspect_err(|error| tracing::warn!(%error, "cannot create the instance pool; HTTP components run without it"))
        .ok()
}
