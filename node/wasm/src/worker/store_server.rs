//! The container that serves the default stores of a namespace.
//!
//! The server is part of this binary, so it needs no registry, and it has the confinement of any worker. The module of
//! its image is a placeholder: it is linked, so that metrics and file commands work, but never called.

use std::path::PathBuf;
use std::sync::Arc;

use backends::default_store::Server;
use futures::future::select_all;
use tokio::net::TcpListener;
use wasm_host::StoreFactory;
use wasm_types::{WorkerExit, WorkerSpec};

use super::bind_listeners;
use super::code::{CompiledCode, LinkedProgram};
use super::command::run_until_stopped;
use super::guest::GuestContext;
use super::preloaded_engines::PreloadedEngines;

/// Mount path of the volume with the stores.
const DATA: &str = "/data";

/// Mount path of the Secret with the server's key.
const SECRET: &str = "/secret";

/// Name of the key in the Secret.
const KEY: &str = "key";

const ATTEMPT: &str = "start the default store";

/// Runs the server until it is stopped. All acknowledged writes are durable, so it stops at once.
pub(super) async fn run(
    preloaded: &PreloadedEngines,
    spec: &WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let GuestContext { output, export_calls, stop, shared, .. } = context;
    let starting = async {
        if shared.is_some() {
            return Err(WorkerExit::not_started(ATTEMPT, "it cannot be a dense pod: remove runtimeClassName"));
        }
        let (directory, key_file) = (volume(spec, DATA)?, volume(spec, SECRET)?.join(KEY));
        let listeners = listen(spec)?;
        // The next pod has another user. After a forced deletion, it starts while this one can still create files.
        nix::sys::stat::umask(nix::sys::stat::Mode::S_IWOTH);

        let stores = Arc::new(StoreFactory::new(spec, &output)?);
        let placeholder = code.module(preloaded)?;
        let log = output.clone();
        let has_run = spec.backends.store_has_run;
        let server = Server::start(directory, key_file, has_run, move |line| log.write_message(&line)).await;
        export_calls.serve_with(LinkedProgram::Module(placeholder), stores, Some(Arc::clone(&server)));
        Ok((server, listeners))
    };

    run_until_stopped(stop, on_ready, starting, async |(server, listeners): (Arc<Server>, Vec<TcpListener>)| {
        let serving = listeners.into_iter().map(|listener| Box::pin(Arc::clone(&server).serve(listener)));
        match select_all(serving).await.0 {}
    })
    .await
}

/// Returns the worker's path of the volume at a mount path.
fn volume(spec: &WorkerSpec, mount_path: &str) -> Result<PathBuf, WorkerExit> {
    let is_usable =
        |volume: &&wasm_types::Preopen| volume.guest == mount_path && (mount_path == SECRET || !volume.read_only);
    let missing =
        || WorkerExit::not_started(ATTEMPT, format!("it needs a writable volume at {DATA}, and its key at {SECRET}"));
    spec.preopens.iter().find(is_usable).map(|volume| volume.host.clone()).ok_or_else(missing)
}

fn listen(spec: &WorkerSpec) -> Result<Vec<TcpListener>, WorkerExit> {
    let port = spec.port.ok_or_else(|| WorkerExit::not_started(ATTEMPT, "the container has no containerPort"))?;
    let listeners = bind_listeners(port, &spec.addresses);
    let listeners = listeners.and_then(|all| all.into_iter().map(TcpListener::from_std).collect());
    listeners.map_err(|error| WorkerExit::not_started(&format!("listen on port {port}"), error))
}
