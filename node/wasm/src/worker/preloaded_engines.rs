//! Engines and linkers that the zygote creates for all workers.

use wasm_host::{Abi, ModuleState, component_linker, module_linker};

use crate::engine::{Compiler, EngineError};
use crate::linkers::ComponentLinkers;

/// Engines and linkers, created once in the zygote and inherited by every worker. Creating them starts no thread.
pub struct PreloadedEngines {
    pub(crate) linkers: ComponentLinkers,
    pub(crate) module_linker: wasmtime::Linker<ModuleState>,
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
    /// The machine cannot run our code (an unknown processor).
    pub fn new() -> Result<Self, EngineError> {
        Self::for_compiler(Compiler::Optimizing)
    }

    /// Like [`PreloadedEngines::new`], for the code of any compiler.
    ///
    /// # Errors
    /// As for [`PreloadedEngines::new`].
    pub fn for_compiler(compiler: Compiler) -> Result<Self, EngineError> {
        let linkers = ComponentLinkers::new(compiler, component_linker).map_err(EngineError)?;
        let module_linker = module_linker(linkers.engine(Abi::Sync)).map_err(EngineError)?;
        crate::sys::preload_stack_bounds();
        Ok(Self { linkers, module_linker })
    }
}
