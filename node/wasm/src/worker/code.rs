//! Compiled code, loaded and linked once for all guests of a process that use it.

use std::fs::File;
use std::sync::{Arc, OnceLock};

use wasm_host::{ComponentState, ModuleState};
use wasm_types::WorkerExit;
use wasmtime::component;

use super::preloaded_engines::PreloadedEngines;
use crate::inspect::PREVIEW0;
use crate::sys;

/// Linked code, from which instances are made.
#[derive(Clone)]
pub(super) enum LinkedProgram {
    /// Component.
    Component(component::InstancePre<ComponentState>),
    /// Module.
    Module(wasmtime::InstancePre<ModuleState>),
}

/// Compiled code of a guest.
pub(super) struct CompiledCode {
    pub(super) file: File,
    /// Linked code, set once a guest of the process has linked it.
    pub(super) program: Arc<OnceLock<LinkedProgram>>,
}

impl CompiledCode {
    /// Returns the linked component.
    pub(super) fn component(
        self,
        preloaded: &PreloadedEngines,
    ) -> Result<component::InstancePre<ComponentState>, WorkerExit> {
        if let Some(LinkedProgram::Component(linked)) = self.program.get() {
            return Ok(linked.clone());
        }
        let (component, linker) =
            preloaded.linkers.load(self.file).map_err(start_error("load the compiled component"))?;
        let linked = wasm_host::interfaces::link(linker, &component).map_err(start_error("link the component"))?;
        self.program.get_or_init(|| LinkedProgram::Component(linked.clone()));
        Ok(linked)
    }

    /// Returns the linked module.
    pub(super) fn module(self, preloaded: &PreloadedEngines) -> Result<wasmtime::InstancePre<ModuleState>, WorkerExit> {
        if let Some(LinkedProgram::Module(linked)) = self.program.get() {
            return Ok(linked.clone());
        }
        let linker = &preloaded.module_linker;
        let module = sys::load_module(linker.engine(), self.file).map_err(start_error("load the compiled module"))?;
        let linked = link_module(linker, &module).map_err(start_error("link the module"))?;
        self.program.get_or_init(|| LinkedProgram::Module(linked.clone()));
        Ok(linked)
    }
}

/// Links a module. Preview 0 is rare, so it is added only for modules that import it.
fn link_module(
    base: &wasmtime::Linker<ModuleState>,
    module: &wasmtime::Module,
) -> wasmtime::Result<wasmtime::InstancePre<ModuleState>> {
    if module.imports().all(|import| import.module() != PREVIEW0) {
        return base.instantiate_pre(module);
    }

    let mut linker = base.clone();
    wasm_host::add_preview0(&mut linker)?;
    linker.instantiate_pre(module)
}

/// Returns a function that converts the engine's error to an exit; `what` was attempted.
pub(super) fn start_error(what: &'static str) -> impl FnOnce(wasmtime::Error) -> WorkerExit {
    move |error| WorkerExit::not_started(what, format!("{error:#}"))
}
