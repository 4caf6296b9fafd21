//! Environment variables and preopened directories of a guest.
//!
//! A pod has seven variables for each Service of its namespace, and most requests need neither these nor a file. These
//! functions replace those of WASI in the linker, so that an instance pays only for what it asks for.

use std::path::Path;

use wasm_types::{Preopen, WorkerSpec};
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;
use wasmtime_wasi::filesystem::WasiFilesystemView;
use wasmtime_wasi::{FsPerms, WasiCtxBuilder, p2, p3};

use crate::ComponentState;

/// Directory below which a container's tokens are mounted.
const TOKENS: &str = "/var/run/secrets";

/// The variables and directories that all instances of a guest share.
#[derive(Clone, Debug)]
pub(crate) struct Environment {
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) preopens: Vec<Preopen>,
    /// The value of `PWD`.
    pub(crate) working_directory: Option<String>,
}

impl Environment {
    pub(crate) fn new(spec: &WorkerSpec) -> Self {
        let working_directory = spec.env.iter().find(|(name, _)| name == "PWD").map(|(_, value)| value.clone());
        // Without `PWD`, Go starts in the first directory, which should not be one that its author never asked for.
        let mut preopens = spec.preopens.clone();
        preopens.sort_by_key(|preopen| Path::new(&preopen.guest).starts_with(TOKENS));
        Self { variables: spec.env.clone(), preopens, working_directory }
    }

    /// Opens the directories and adds them to a context.
    pub(crate) fn open_directories(&self, context: &mut WasiCtxBuilder) -> wasmtime::Result<()> {
        for preopen in &self.preopens {
            let permissions = if preopen.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
            context
                .preopened_dir(&preopen.host, &preopen.guest, permissions)
                .map_err(|error| error.context(format!("cannot open the directory {}", preopen.host.display())))?;
        }
        Ok(())
    }
}

/// Replaces the functions that return the variables and the directories. The linker must allow shadowing.
pub(crate) fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    type Context<'a> = StoreContextMut<'a, ComponentState>;

    for interface in ["wasi:cli/environment@0.2.12", "wasi:cli/environment@0.3.0"] {
        linker.instance(interface)?.func_wrap("get-environment", |store: Context<'_>, (): ()| {
            Ok((store.data().environment.variables.clone(),))
        })?;
    }

    let mut preview2 = linker.instance("wasi:filesystem/preopens@0.2.12")?;
    preview2.func_wrap("get-directories", |mut store: Context<'_>, (): ()| {
        store.data_mut().open_directories()?;
        Ok((p2::bindings::filesystem::preopens::Host::get_directories(&mut store.data_mut().filesystem())?,))
    })?;

    let mut preview3 = linker.instance("wasi:filesystem/preopens@0.3.0")?;
    preview3.func_wrap("get-directories", |mut store: Context<'_>, (): ()| {
        store.data_mut().open_directories()?;
        Ok((p3::bindings::filesystem::preopens::Host::get_directories(&mut store.data_mut().filesystem())?,))
    })
}
