//! Tools for authors of Wasm components and plugins: the commands `bireme wasm` and `bireme plugin`.
//!
//! They run components on this machine with the engine of a node, but start no cluster. The binary supplies the settings
//! that they share with a cluster's processes, through [`Defaults`].

pub mod plugin;
pub mod registry_login;
pub mod wasm;
pub mod wit_packages;

use std::path::PathBuf;

use anyhow::Context;
use cli::arguments::{KeptArtifacts, KubeContext, Target};
use cli::{Client, CommandError};
use futures::future::LocalBoxFuture;
use why::SchedulingPlugins;

/// Settings of this machine. Each is read only when a command needs it, so that an invalid one fails no other command.
pub trait Defaults {
    /// Returns the default data directory, which has the local cluster's kubeconfig and the artifacts that commands keep.
    fn data_dir(&self) -> anyhow::Result<PathBuf>;

    /// Returns the limits of the compiler of `wasm run`.
    fn compile_limits(&self) -> anyhow::Result<::wasm::CompileLimits>;
}

/// Loads the scheduler plugins of a cluster on this machine, in their order. Those that cannot be loaded are named on
/// standard error.
///
/// # Errors
/// When there is no directory for their artifacts.
pub fn scheduling_plugins<'a>(
    client: &'a Client,
    kept: &'a KeptArtifacts,
    defaults: &'a dyn Defaults,
) -> LocalBoxFuture<'a, Result<SchedulingPlugins, CommandError>> {
    Box::pin(async move {
        let dir = wasm::kept_dir(kept, defaults).map_err(|error| CommandError::Usage(format!("{error:#}")))?;
        Ok(plugin::load_scheduler_plugins(client, &dir).await)
    })
}

/// Runs a command that is a client of the API.
fn run_client_command(
    target: &Target,
    defaults: &dyn Defaults,
    command: impl AsyncFnOnce(&Client) -> Result<(), CommandError>,
) -> anyhow::Result<()> {
    let (context, local) = (KubeContext::default(), defaults.data_dir().ok().map(|dir| dir.join("kubeconfig")));
    Ok(single_threaded_runtime()?.block_on(cli::with_client(target, &context, local.as_deref(), command))?)
}

/// Returns an async runtime on the calling thread. `wasm run` must have only that thread when its worker starts.
fn single_threaded_runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")
}
