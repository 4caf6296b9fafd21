//! Loading a component into the engine that it was compiled for.

use std::fs::File;

use wasm_host::{Abi, ComponentState};
use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Result};

use crate::engine::{Compiler, EngineKind, config_for};
use crate::sys;

/// Part of wasmtime's message for code of the other [`Abi`]. That error has no type of its own.
const OTHER_ABI: &str = "concurrency support";

/// A linker for each [`Abi`], each in its engine.
pub(crate) struct ComponentLinkers {
    synchronous: Linker<ComponentState>,
    asynchronous: Linker<ComponentState>,
}

impl ComponentLinkers {
    /// Creates the engines, and their linkers with `new_linker`.
    pub(crate) fn new(compiler: Compiler, new_linker: fn(&Engine) -> Result<Linker<ComponentState>>) -> Result<Self> {
        let linker = |abi| new_linker(&Engine::new(&config_for(EngineKind::Worker, compiler, abi))?);
        Ok(Self { synchronous: linker(Abi::Sync)?, asynchronous: linker(Abi::Async)? })
    }

    pub(crate) fn engine(&self, abi: Abi) -> &Engine {
        match abi {
            Abi::Sync => self.synchronous.engine(),
            Abi::Async => self.asynchronous.engine(),
        }
    }

    pub(crate) fn engines(&self) -> [&Engine; 2] {
        Abi::ALL.map(|abi| self.engine(abi))
    }

    /// Maps a compiled component, and returns it with the linker of its engine.
    pub(crate) fn load(&self, code: File) -> Result<(Component, &Linker<ComponentState>)> {
        match sys::load_component(self.synchronous.engine(), code.try_clone()?) {
            Err(error) if error.root_cause().to_string().contains(OTHER_ABI) => {
                Ok((sys::load_component(self.asynchronous.engine(), code)?, &self.asynchronous))
            }
            loaded => Ok((loaded?, &self.synchronous)),
        }
    }
}
