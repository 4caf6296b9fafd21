//! The linkers that every guest starts from.

use wasmtime::{Engine, component};

use crate::{ComponentState, ModuleState};
use crate::{environment, service_sockets};

/// The part of the component model's ABI that an engine supports. An engine loads only code that was compiled for its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abi {
    /// Only synchronous functions, as in WASI 0.2. Modules use it too.
    Sync,
    /// Also asynchronous functions, streams and futures. Wasmtime then tracks a task for every call between guest and host,
    /// even for a synchronous one, which costs a short request a fifth of its time.
    Async,
}

impl Abi {
    /// Both ABIs.
    pub const ALL: [Self; 2] = [Self::Sync, Self::Async];

    /// Returns the ABI of an engine.
    #[must_use]
    pub fn of(engine: &Engine) -> Self {
        if engine.get_concurrency_support() { Self::Async } else { Self::Sync }
    }
}

/// Returns a linker with WASI, and with the interfaces that plugins have too.
pub fn component_linker(engine: &Engine) -> wasmtime::Result<component::Linker<ComponentState>> {
    let mut linker = component::Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    if Abi::of(engine) == Abi::Async {
        wasmtime_wasi::p3::add_to_linker(&mut linker)?;
        wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
        crate::outgoing::next_handler::link(&mut linker)?;
    }
    crate::interfaces::prelink(&mut linker)?;

    linker.allow_shadowing(true);
    environment::link(&mut linker)?;
    service_sockets::link(&mut linker)?;
    crate::listen_scope::link(&mut linker)?;
    crate::http_types::link(&mut linker)?;
    if Abi::of(engine) == Abi::Async {
        crate::outgoing::relative_url::link(&mut linker)?;
    }
    linker.allow_shadowing(false);
    Ok(linker)
}

/// Returns a linker with WASI preview 1.
pub fn module_linker(engine: &Engine) -> wasmtime::Result<wasmtime::Linker<ModuleState>> {
    let mut linker = wasmtime::Linker::new(engine);
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |state: &mut ModuleState| &mut state.wasi)?;
    Ok(linker)
}

/// Adds `wasi_unstable`, the predecessor of WASI preview 1.
pub fn add_preview0(linker: &mut wasmtime::Linker<ModuleState>) -> wasmtime::Result<()> {
    wasmtime_wasi::p0::add_to_linker_async(linker, |state: &mut ModuleState| &mut state.wasi)
}
