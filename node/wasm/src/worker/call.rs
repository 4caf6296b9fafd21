//! Calls of exports for probes, hooks and clients, each in a new instance in addition to the worker's own. A command
//! that matches no export can be a file command.
//!
//! These instances have the container's grants, and their output goes to its log. Cancelled calls are stopped at the
//! guest's next yield.

mod exported_function;
mod values;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;

use backends::default_store::{Server, admin};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, JoinSet};
use wasm_host::memory_budget::{MemoryAccount, Priority, StoreLimiter};
use wasm_host::{ComponentState, ModuleState, StoreFactory};
use wasm_types::{CODE_TRAP, Preopen};
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{self, Component, ComponentExportIndex, Val};
use wasmtime::{FuncType, Module};
use wasmtime_wasi::I32Exit;

use super::call_channel::CallChannel;
use super::code::LinkedProgram;
use super::command::instantiation_error;
use super::files;
use super::link::{CallAnswer, FromWorker, ToWorker};
use super::tasks::GuestTasks;
use super::ticker::GuestScheduler;
use super::trap_message;
use crate::engine::MAX_CALLS;
use crate::rewind;
use crate::sys;
use exported_function::ExportedFunction;

/// Exit code for an export that cannot be called, as in shells.
const CODE_NOT_CALLABLE: i32 = 126;

/// Exit code for an unknown export, as in shells.
const CODE_NOT_FOUND: i32 = 127;

/// Concurrent file commands. Each has a thread, which waits for its client.
const MAX_FILE_COMMANDS: usize = 16;

/// Initialization function of a library module.
const INITIALIZE: &str = "_initialize";

/// Calls of exports, if the worker has a channel for them.
pub(super) struct ExportCalls {
    pub(super) channel: Option<CallChannel>,
    pub(super) scheduler: GuestScheduler,
    pub(super) tasks: GuestTasks,
}

impl ExportCalls {
    /// Handles calls of the program's exports for as long as the guest lives.
    pub(super) fn serve(self, program: LinkedProgram, stores: Arc<StoreFactory>) {
        self.serve_with(program, stores, None);
    }

    /// Like [`Self::serve`], but the commands of a default store's server take the place of exports.
    pub(super) fn serve_with(self, program: LinkedProgram, stores: Arc<StoreFactory>, server: Option<Arc<Server>>) {
        if let Some(channel) = self.channel {
            let calls = Arc::new(Semaphore::new(MAX_CALLS as usize));
            let commands = Arc::new(Semaphore::new(MAX_FILE_COMMANDS));
            let handler = Arc::new(CallHandler { program, stores, server, scheduler: self.scheduler, calls, commands });
            self.tasks.spawn(handler.serve(channel));
        }
    }
}

/// State that all calls share.
struct CallHandler {
    program: LinkedProgram,
    stores: Arc<StoreFactory>,
    server: Option<Arc<Server>>,
    scheduler: GuestScheduler,
    /// Limits concurrent calls.
    calls: Arc<Semaphore>,
    /// Limits concurrent file commands.
    commands: Arc<Semaphore>,
}

/// Running calls.
#[derive(Default)]
struct RunningCalls {
    tasks: JoinSet<(u64, CallAnswer)>,
    handles: BTreeMap<u64, AbortHandle>,
}

impl CallHandler {
    async fn serve(self: Arc<Self>, mut channel: CallChannel) {
        let mut running = RunningCalls::default();
        loop {
            let message = tokio::select! {
                received = channel.receive() => match received {
                    Some((ToWorker::Call { call, command }, streams)) => {
                        self.start_call(&mut running, call, command, streams).map(answer_message)
                    }
                    Some((ToWorker::Figures, _)) => {
                        Some(FromWorker::Figures(Box::new(self.stores.metrics(self.scheduler.cpu_time()))))
                    }
                    Some((ToWorker::Cancel { call }, _)) => {
                        if let Some(handle) = running.handles.remove(&call) {
                            handle.abort();
                        }
                        None
                    }
                    // The parent has exited. Returning drops the instances of its calls.
                    None => return,
                },
                Some(finished) = running.tasks.join_next(), if !running.tasks.is_empty() => {
                    // A shared worker releases its memory itself.
                    if running.tasks.is_empty() && matches!(channel, CallChannel::Own(_)) {
                        sys::release_unused_memory();
                    }
                    // A cancelled call has no result.
                    finished.ok().filter(|(call, _)| running.handles.remove(call).is_some()).map(answer_message)
                }
            };
            let Some(message) = message else { continue };
            if channel.send(message).await.is_err() {
                return;
            }
        }
    }

    /// Starts a call. Returns an answer only if there are too many.
    fn start_call(
        self: &Arc<Self>,
        running: &mut RunningCalls,
        call: u64,
        command: Vec<String>,
        streams: Vec<OwnedFd>,
    ) -> Option<(u64, CallAnswer)> {
        let handler = Arc::clone(self);
        let streams = <[OwnedFd; 3]>::try_from(streams).ok();
        let file_command = files::parse(&command).filter(|_| !self.has_export(&command[0]));
        let server = self.server.clone().filter(|_| command.first().is_some_and(|name| name == admin::COMMAND));

        let needs_streams = file_command.is_some() || server.is_some();
        let streams =
            match streams.filter(|_| needs_streams).map(|all| (all, Arc::clone(&self.commands).try_acquire_owned())) {
                Some((streams, Ok(permit))) => Some((streams, permit)),
                Some((_, Err(_))) => {
                    let output = format!("{MAX_FILE_COMMANDS} file commands run in this container, which is the limit");
                    return Some((call, CallAnswer::new(CODE_NOT_CALLABLE, output)));
                }
                None => None,
            };

        let handle = match (streams, file_command, server) {
            (Some((streams, permit)), Some(file_command), _) => {
                let preopens = self.stores.preopens().to_vec();
                running
                    .tasks
                    .spawn(async move { (call, run_file_command(file_command, preopens, streams, permit).await) })
            }
            (Some((streams, permit)), None, Some(server)) => {
                running.tasks.spawn(async move { (call, administer(server, command, streams, permit).await) })
            }
            _ => {
                let Ok(permit) = Arc::clone(&self.calls).try_acquire_owned() else {
                    return Some((call, too_many_calls()));
                };
                let calling = Box::pin(async move {
                    let answer = handler.call_export(&command).await;
                    drop(permit);
                    (call, answer)
                });
                running.tasks.spawn(self.scheduler.clone().run(calling))
            }
        };
        running.handles.insert(call, handle);
        None
    }

    /// Whether the program exports a function of this name.
    fn has_export(&self, name: &str) -> bool {
        match &self.program {
            LinkedProgram::Component(pre) => component_function(pre.component(), name).is_ok(),
            LinkedProgram::Module(pre) => module_function(pre.module(), name).is_ok(),
        }
    }

    async fn call_export(&self, command: &[String]) -> CallAnswer {
        if let Some(server) = &self.server {
            return match Arc::clone(server).command(command.to_vec()).await {
                Ok(output) => CallAnswer::new(0, output),
                Err(error) => CallAnswer::new(CallAnswer::FAILED, error.to_string()),
            };
        }

        let Some((name, arguments)) = command.split_first() else {
            return CallAnswer::new(CODE_NOT_FOUND, "the command names no export".to_owned());
        };
        let result = match &self.program {
            LinkedProgram::Component(pre) => {
                let account = MemoryAccount::open(&self.stores.budget, Priority::Probe);
                let result = account.run(pin!(self.call_component(pre, &account, name, arguments))).await;
                result.unwrap_or_else(|error| Err(CallAnswer::new(CallAnswer::FAILED, error.to_string())))
            }
            LinkedProgram::Module(pre) => self.call_module(pre, name, arguments).await,
        };
        result.unwrap_or_else(|error_answer| error_answer)
    }

    /// Converts a trap or an exit of the guest.
    fn call_error(&self, error: &wasmtime::Error) -> CallAnswer {
        self.stores.counters.record_error(error);
        match error.downcast_ref::<I32Exit>() {
            Some(I32Exit(code)) => CallAnswer::new(*code, format!("the export exited with {code}")),
            None => CallAnswer::new(CODE_TRAP, trap_message(error)),
        }
    }

    async fn call_component(
        &self,
        pre: &component::InstancePre<ComponentState>,
        account: &Arc<MemoryAccount>,
        name: &str,
        text_arguments: &[String],
    ) -> Result<CallAnswer, CallAnswer> {
        let (function, ty, index) = component_function(pre.component(), name)?;
        let arguments =
            values::component_arguments(&ty, text_arguments).map_err(|reason| not_callable(&function, &reason))?;
        let mut store = self.stores.request_store(pre.engine(), account);
        let instance = pre.instantiate_async(&mut store).await;
        let instance = instance.map_err(|error| cannot_instantiate(&store.data().limiter, &error))?;
        let missing = || not_callable(&function, "the instance does not export it");
        let export = instance.get_func(&mut store, index).ok_or_else(missing)?;
        let mut results: Vec<_> = ty.results().map(|_| Val::Bool(false)).collect();
        export.call_async(&mut store, &arguments, &mut results).await.map_err(|error| self.call_error(&error))?;
        let (succeeded, output) = values::describe_result(results.first());
        Ok(CallAnswer::new(if succeeded { 0 } else { CallAnswer::FAILED }, output))
    }

    async fn call_module(
        &self,
        pre: &wasmtime::InstancePre<ModuleState>,
        name: &str,
        text_arguments: &[String],
    ) -> Result<CallAnswer, CallAnswer> {
        let (function, ty) = module_function(pre.module(), name)?;
        let arguments =
            values::module_arguments(&ty, text_arguments).map_err(|reason| not_callable(&function, &reason))?;
        let mut store = self.stores.module_store(pre.module().engine()).map_err(|error| self.call_error(&error))?;
        let instance = pre.instantiate_async(&mut store).await;
        let instance = instance.map_err(|error| cannot_instantiate(&store.data().limiter, &error))?;
        // Only libraries need this; a command's functions initialize themselves.
        if let Ok(initialize) = instance.get_typed_func::<(), ()>(&mut store, INITIALIZE) {
            initialize.call_async(&mut store, ()).await.map_err(|error| self.call_error(&error))?;
        }
        let missing = || not_callable(&function, "the instance does not export it");
        let export = instance.get_func(&mut store, &function.name).ok_or_else(missing)?;
        let mut results: Vec<_> = ty.results().map(|_| wasmtime::Val::I32(0)).collect();
        export.call_async(&mut store, &arguments, &mut results).await.map_err(|error| self.call_error(&error))?;
        Ok(CallAnswer::new(0, values::module_results(&results)))
    }
}

/// Runs a file command on its own thread. If the client has disconnected, it ends with the next write.
async fn run_file_command(
    command: Result<files::FileCommand, String>,
    preopens: Vec<Preopen>,
    streams: [OwnedFd; 3],
    permit: OwnedSemaphorePermit,
) -> CallAnswer {
    let work = move || {
        let code = files::run(command, &preopens, streams);
        drop(permit);
        code
    };
    match tokio::task::spawn_blocking(work).await {
        Ok(code) => CallAnswer::new(code, String::new()),
        Err(error) => CallAnswer::new(CODE_TRAP, format!("the command failed: {error}")),
    }
}

/// Runs an operation of `bireme wasm store`.
async fn administer(
    server: Arc<Server>,
    command: Vec<String>,
    streams: [OwnedFd; 3],
    _permit: OwnedSemaphorePermit,
) -> CallAnswer {
    let [input, output, errors] = streams.map(File::from);
    let Err(error) = server.administer(command[1..].to_vec(), input, output).await else {
        return CallAnswer::new(0, String::new());
    };

    // The client may be slow, or have disconnected.
    drop(tokio::task::spawn_blocking(move || writeln!(&errors, "{error}")).await);
    CallAnswer::new(CallAnswer::FAILED, String::new())
}

/// Answer for an unknown export.
fn export_not_found(reason: &str) -> CallAnswer {
    let output =
        format!("{reason}; a Wasm container has no executables, but {} work on its directories", files::COMMANDS);
    CallAnswer::new(CODE_NOT_FOUND, output)
}

/// Finds the exported function of a component.
fn component_function(
    component: &Component,
    name: &str,
) -> Result<(ExportedFunction, ComponentFunc, ComponentExportIndex), CallAnswer> {
    let engine = component.engine();
    let ty = component.component_type();
    let mut functions = Vec::new();
    for (export, item) in ty.exports(engine) {
        match item.ty {
            ComponentItem::ComponentFunc(_) if export.starts_with(rewind::EXPORT_PREFIX) => {}
            ComponentItem::ComponentFunc(_) => functions.push(ExportedFunction::of_world(export)),
            ComponentItem::ComponentInstance(interface) => {
                let members = interface.exports(engine);
                let members = members.filter(|(_, member)| matches!(member.ty, ComponentItem::ComponentFunc(_)));
                functions.extend(members.map(|(member, _)| ExportedFunction::of_interface(export, member)));
            }
            _ => {}
        }
    }
    let function =
        exported_function::find_function(&functions, name).map_err(|reason| export_not_found(&reason))?.clone();
    let interface = function.interface.as_deref().map(|interface| component.get_export_index(None, interface));
    let export = component.get_export(interface.flatten().as_ref(), function.name.as_str());
    match export {
        Some((ComponentItem::ComponentFunc(ty), index)) => Ok((function, ty, index)),
        _ => Err(not_callable(&function, "the component does not export it")),
    }
}

/// Finds the exported function of a module.
fn module_function(module: &Module, name: &str) -> Result<(ExportedFunction, FuncType), CallAnswer> {
    let exports = module.exports().filter_map(|export| Some((export.name().to_owned(), export.ty().func()?.clone())));
    let (functions, types): (Vec<_>, Vec<_>) =
        exports.map(|(name, ty)| (ExportedFunction::of_world(&name), ty)).unzip();
    let function = exported_function::find_function(&functions, name).map_err(|reason| export_not_found(&reason))?;
    let mut matching = functions.iter().zip(types).filter(|(candidate, _)| *candidate == function);
    let ty =
        matching.next().map(|(_, ty)| ty).ok_or_else(|| not_callable(function, "the module does not export it"))?;
    Ok((function.clone(), ty))
}

/// Answer for one call too many.
pub(super) fn too_many_calls() -> CallAnswer {
    let output = format!("{MAX_CALLS} calls run in this container, which is the limit");
    CallAnswer::new(CODE_NOT_CALLABLE, output)
}

fn not_callable(function: &ExportedFunction, reason: &str) -> CallAnswer {
    CallAnswer::new(CODE_NOT_CALLABLE, format!("cannot call {function}: {reason}"))
}

/// Answer if the guest cannot be instantiated.
fn cannot_instantiate(limiter: &StoreLimiter, error: &wasmtime::Error) -> CallAnswer {
    CallAnswer::new(CODE_NOT_CALLABLE, instantiation_error(limiter, error).message)
}

fn answer_message((call, answer): (u64, CallAnswer)) -> FromWorker {
    FromWorker::Answer { call, answer }
}
