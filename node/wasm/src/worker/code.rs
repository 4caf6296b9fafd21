//! Compiled code, loaded and linked once for all guests of a process that use it.

use std::fs::File;
use std::sync::{Arc, OnceLock};

use wasm_host::{Abi, ComponentState, ModuleState};
use wasm_types::WorkerExit;
use wasmtime::component;

use super::extra_engines::ExtraEngines;
use super::preloaded_engines::PreloadedEngines;
use super::ticker::GuestScheduler;
use crate::engine::pool_capacity;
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
    /// Maximum number of instances in the component's engine; `None` if that has no pool.
    pub(super) pool_capacity: Option<usize>,
    /// `None` in a shared worker.
    pub(super) extra_engines: Option<Arc<ExtraEngines>>,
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
            preloaded.unpooled.load(self.file).map_err(start_error("load the compiled component"))?;
        let linked = wasm_host::interfaces::link(linker, &component).map_err(start_error("link the component"))?;
        self.program.get_or_init(|| LinkedProgram::Component(linked.clone()));
        Ok(linked)
    }

    /// Returns the linked component of a server. Its instances come from the pool if the component fits into it.
    pub(super) fn server(
        self,
        preloaded: &PreloadedEngines,
        scheduler: &GuestScheduler,
        memory_limit: Option<u64>,
    ) -> Result<LinkedServer, WorkerExit> {
        let code = self.file.try_clone().map_err(|error| WorkerExit::not_started("open the compiled code", error))?;
        let pooled = |abi| pooled_server(preloaded, abi, &code, scheduler);

        let mut server = match pooled(Abi::Sync) {
            Some(server) => server,
            None => {
                let unpooled = self.unpooled_server(preloaded)?;
                let component = unpooled.component.component();
                let fits = Abi::of(component.engine()) == Abi::Async && pool_capacity(component).is_some();
                fits.then(|| pooled(Abi::Async)).flatten().unwrap_or(unpooled)
            }
        };

        let component = server.component.component().clone();
        server.extra_engines =
            Some(ExtraEngines::new(code, preloaded.compiler, component, scheduler.clone(), memory_limit));
        Ok(server)
    }

    /// Returns the linked component of a server whose instances are always allocated on demand.
    pub(super) fn unpooled_server(self, preloaded: &PreloadedEngines) -> Result<LinkedServer, WorkerExit> {
        let component = self.component(preloaded)?;
        Ok(LinkedServer { component, pool_capacity: None, extra_engines: None })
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

/// Links a server in the pooled engine of an ABI; `None` if that fails. The engine refuses code of the other ABI, and what
/// exceeds its slots. Any other error occurs without the pool too, and is reported there.
fn pooled_server(
    preloaded: &PreloadedEngines,
    abi: Abi,
    code: &File,
    scheduler: &GuestScheduler,
) -> Option<LinkedServer> {
    let linker = preloaded.pooled(abi)?;
    let component = sys::load_component(linker.engine(), code.try_clone().ok()?).ok()?;
    let capacity = pool_capacity(&component)?;
    let component = wasm_host::interfaces::link(linker, &component).ok()?;

    scheduler.add_engine(linker.engine());
    Some(LinkedServer { component, pool_capacity: Some(capacity), extra_engines: None })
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
