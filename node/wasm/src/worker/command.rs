//! Guests that run to their end.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::timeout;
use wasm_host::memory_budget::StoreLimiter;
use wasm_host::output::Output;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::{ExitReason, WorkerExit, WorkerSpec};
use wasmtime::component::InstancePre;
use wasmtime_wasi::I32Exit;

use super::call::ExportCalls;
use super::code::{CompiledCode, LinkedProgram, start_error};
use super::guest::{GuestContext, StopSource, store_factory};
use super::preloaded_engines::PreloadedEngines;
use super::trap_message;
use super::worlds::CommandPre;

/// Longest instantiation before a guest counts as running: much longer than it takes without start functions.
const START_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs a component's `wasi:cli/run`.
pub(super) async fn run_component(
    preloaded: &PreloadedEngines,
    spec: &WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let GuestContext { output, export_calls, stop, shared, .. } = context;
    let link = || Ok((Arc::new(store_factory(spec, &output, shared.as_ref())?), code.component(preloaded)?));
    run_linked(link, Some(export_calls), stop, on_ready).await
}

/// Runs `wasi:cli/run` of the component that `link` returns.
pub(super) async fn run_linked(
    link: impl FnOnce() -> Result<(Arc<StoreFactory>, InstancePre<ComponentState>), WorkerExit>,
    export_calls: Option<ExportCalls>,
    stop: StopSource,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let factory = OnceLock::new();
    let starting = async {
        let (stores, linked) = link()?;
        factory.get_or_init(|| Arc::clone(&stores));
        let command = CommandPre::new(linked.clone()).map_err(start_error("find wasi:cli/run"))?;
        let mut store = stores.component_store(linked.engine()).map_err(start_error("prepare the guest"))?;
        let instance = command.instantiate(&mut store).await;
        let instance = instance.map_err(|error| instantiation_error(&store.data().limiter, &error))?;
        if let Some(export_calls) = export_calls {
            export_calls.serve(LinkedProgram::Component(linked), stores);
        }
        Ok((store, instance))
    };
    let exit = run_until_stopped(stop, on_ready, starting, async |(mut store, instance)| {
        let exit = match instance.run(&mut store).await {
            Ok(Ok(())) => WorkerExit::exited(0),
            Ok(Err(())) => WorkerExit::exited(1),
            Err(error) => exit_for_error(&error),
        };
        with_memory_reason(exit, &store.data().limiter)
    })
    .await;

    match factory.get() {
        Some(stores) => stores.finish(exit).await,
        None => exit,
    }
}

/// Runs a module's `_start`.
pub(super) async fn run_module(
    preloaded: &PreloadedEngines,
    spec: &WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let GuestContext { output, export_calls, stop, shared, .. } = context;
    let starting = async {
        let stores = Arc::new(store_factory(spec, &output, shared.as_ref())?);
        let linked = code.module(preloaded)?;
        let mut store = stores.module_store(linked.module().engine()).map_err(start_error("prepare the guest"))?;
        let instance = linked.instantiate_async(&mut store).await;
        let instance = instance.map_err(|error| instantiation_error(&store.data().limiter, &error))?;
        let entry = instance.get_typed_func::<(), ()>(&mut store, "_start").map_err(start_error("find _start"))?;
        export_calls.serve(LinkedProgram::Module(linked), stores);
        Ok((store, entry))
    };
    run_until_stopped(stop, on_ready, starting, async |(mut store, entry)| {
        let exit = match entry.call_async(&mut store, ()).await {
            Ok(()) => WorkerExit::exited(0),
            Err(error) => exit_for_error(&error),
        };
        with_memory_reason(exit, &store.data().limiter)
    })
    .await
}

/// Runs a guest until it ends or SIGTERM arrives. Guests have no signals, so SIGTERM stops them at once.
///
/// The start functions of a guest's modules can run for long before its entry point is called. It counts as started
/// when they have returned, or after [`START_TIMEOUT`]. Errors before that are start errors.
pub(super) async fn run_until_stopped<T>(
    stop: StopSource,
    on_ready: impl FnOnce(),
    started: impl Future<Output = Result<T, WorkerExit>>,
    guest: impl AsyncFnOnce(T) -> WorkerExit,
) -> WorkerExit {
    let stopped = match stop.listen() {
        Ok(stopped) => stopped,
        Err(exit) => return exit,
    };
    let work = async {
        tokio::pin!(started);
        let started = match timeout(START_TIMEOUT, &mut started).await {
            Ok(started) => {
                if started.is_ok() {
                    on_ready();
                }
                started
            }
            Err(_) => {
                on_ready();
                started.await
            }
        };
        match started {
            Ok(started) => guest(started).await,
            Err(exit) => exit,
        }
    };
    tokio::select! {
        exit = work => exit,
        () = stopped => WorkerExit::terminated(),
    }
}

/// Converts the error of a guest's entry point: WASI's `exit` arrives as one.
fn exit_for_error(error: &wasmtime::Error) -> WorkerExit {
    match error.downcast_ref::<I32Exit>() {
        Some(I32Exit(code)) => WorkerExit::exited(*code),
        None => WorkerExit::trapped(trap_message(error)),
    }
}

/// Blames the memory limit if a guest fails after it was denied memory. Each language fails in its own way then: Go
/// exits with code 2, and Rust traps.
fn with_memory_reason(exit: WorkerExit, limiter: &StoreLimiter) -> WorkerExit {
    if exit.code != 0 && limiter.refused() { WorkerExit { reason: ExitReason::OutOfMemory, ..exit } } else { exit }
}

/// Logs that a component's `wasi:cli/run` is not called, if it has one besides the `handler` for which it runs.
pub(super) fn report_unused_command(linked: &InstancePre<ComponentState>, handler: &str, output: &Output) {
    let component = linked.component().component_type();
    if component.exports(linked.engine()).any(|(name, _)| name.starts_with("wasi:cli/run@")) {
        output.write_message(&format!(
            "the component exports {handler}, so its wasi:cli/run is not called; to run it as a command, build it \
             without the handler"
        ));
    }
}

/// Returns the exit after a failed instantiation. Usually the guest's initial memory exceeds its limit.
pub(super) fn instantiation_error(limiter: &StoreLimiter, error: &wasmtime::Error) -> WorkerExit {
    let what = if limiter.refused() {
        "allocate the guest's initial memory (raise resources.limits.memory)"
    } else {
        "instantiate the guest"
    };
    WorkerExit::not_started(what, format!("{error:#}"))
}
