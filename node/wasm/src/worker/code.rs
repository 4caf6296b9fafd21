//! Compiled code, loaded and linked once for all guests of a process that use it.

use std::fs::File;
use std::sync::{Arc, OnceLock};

use wasmtime::Engine;
use wasmtime::component::{self, Linker};

use super::WorkerExit;
use super::state::{ComponentState, ModuleState};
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
        engine: &Engine,
        linker: &Linker<ComponentState>,
    ) -> Result<component::InstancePre<ComponentState>, WorkerExit> {
        if let Some(LinkedProgram::Component(linked)) = self.program.get() {
            return Ok(linked.clone());
        }
        let component = sys::load_component(engine, self.file).map_err(start_error("load the compiled component"))?;
        let linked = crate::host::link(linker, &component).map_err(start_error("link the component"))?;
        self.program.get_or_init(|| LinkedProgram::Component(linked.clone()));
        Ok(linked)
    }

    /// Returns the linked module.
    pub(super) fn module(
        self,
        engine: &Engine,
        linker: &wasmtime::Linker<ModuleState>,
    ) -> Result<wasmtime::InstancePre<ModuleState>, WorkerExit> {
        if let Some(LinkedProgram::Module(linked)) = self.program.get() {
            return Ok(linked.clone());
        }
        let module = sys::load_module(engine, self.file).map_err(start_error("load the compiled module"))?;
        let linked = linker.instantiate_pre(&module).map_err(start_error("link the module"))?;
        self.program.get_or_init(|| LinkedProgram::Module(linked.clone()));
        Ok(linked)
    }
}

/// Returns a function that converts the engine's error to an exit; `what` was attempted.
pub(super) fn start_error(what: &'static str) -> impl FnOnce(wasmtime::Error) -> WorkerExit {
    move |error| WorkerExit::not_started(what, format!("{error:#}"))
}
