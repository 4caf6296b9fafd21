//! Compiled code, loaded and linked once for all guests of a process that use it.

use std::fs::File;
use std::sync::{Arc, OnceLock};

use wasmtime::Engine;
use wasmtime::component::{self, Linker};

use super::WorkerExit;
use super::preloaded_engines::PreloadedEngines;
use super::resident_pool::ResidentPool;
use super::state::{ComponentState, ModuleState};
use super::ticker::GuestScheduler;
use crate::engine::{MAX_CONCURRENT_REQUESTS, pool_capacity};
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

/// The linked component of an HTTP server.
#[derive(Clone)]
pub(super) struct LinkedServer {
    pub(super) component: component::InstancePre<ComponentState>,
    /// Maximum number of instances.
    pub(super) capacity: usize,
    /// `None` in a shared worker.
    pub(super) resident_pool: Option<Arc<ResidentPool>>,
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

    /// Returns the linked component of a server. Its instances come from the pool if the component fits into it.
    pub(super) fn server(
        self,
        preloaded: &PreloadedEngines,
        scheduler: &GuestScheduler,
    ) -> Result<LinkedServer, WorkerExit> {
        let copy = || self.file.try_clone().map_err(|error| WorkerExit::not_started("open the compiled code", error));
        let resident_code = copy()?;

        // The pooled engine refuses to load what exceeds its slots. Any other error occurs again below.
        let pooled = sys::load_component(&preloaded.pooled_engine, copy()?).ok();
        let mut server = match pooled.and_then(|component| Some((pool_capacity(&component)?, component))) {
            Some((capacity, component)) => {
                let linked = crate::host::link(&preloaded.server_linker, &component);
                let component = linked.map_err(start_error("link the component"))?;
                LinkedServer { component, capacity, resident_pool: None }
            }
            None => self.unpooled_server(preloaded)?,
        };

        let component = server.component.component().clone();
        server.resident_pool = Some(ResidentPool::new(resident_code, preloaded.compiler, component, scheduler.clone()));
        Ok(server)
    }

    /// Returns the linked component of a server whose instances are always allocated on demand.
    pub(super) fn unpooled_server(self, preloaded: &PreloadedEngines) -> Result<LinkedServer, WorkerExit> {
        let component = self.component(&preloaded.single_engine, &preloaded.command_linker)?;
        Ok(LinkedServer { component, capacity: MAX_CONCURRENT_REQUESTS as usize, resident_pool: None })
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
    wasmtime_wasi::p0::add_to_linker_async(&mut linker, |state: &mut ModuleState| &mut state.wasi)?;
    linker.instantiate_pre(module)
}

/// Returns a function that converts the engine's error to an exit; `what` was attempted.
pub(super) fn start_error(what: &'static str) -> impl FnOnce(wasmtime::Error) -> WorkerExit {
    move |error| WorkerExit::not_started(what, format!("{error:#}"))
}
