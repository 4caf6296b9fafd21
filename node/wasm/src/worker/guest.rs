//! One guest, from its start to its exit. It is the same in its own and in a shared process.

use std::net::TcpListener;
use std::sync::Arc;

use futures::future::Either;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use wasm_host::StoreFactory;
use wasm_host::memory_budget::MemoryBudget;
use wasm_host::output::Output;
use wasm_types::{BinaryFormat, EntryPoint, WorkerExit, WorkerSpec};

use super::call::ExportCalls;
use super::code::CompiledCode;
use super::preloaded_engines::PreloadedEngines;
use super::shared::PodNetwork;
use super::tasks::GuestTasks;
use super::{command, serve, subscriptions};

/// Environment of a guest in its process.
pub(super) struct GuestContext {
    pub(super) output: Output,
    pub(super) export_calls: ExportCalls,
    pub(super) tasks: GuestTasks,
    pub(super) stop: StopSource,
    /// Set in a shared worker.
    pub(super) shared: Option<SharedResources>,
}

/// Resources of a guest in a shared worker.
pub(crate) struct SharedResources {
    /// Sockets for HTTP.
    pub(super) listeners: Vec<TcpListener>,
    /// Limits the concurrent requests of all guests.
    pub(super) requests: Arc<Semaphore>,
    /// Network of the guest's pod.
    pub(super) network: Arc<PodNetwork>,
    /// Memory limit, which the shared worker reads as well.
    pub(super) budget: Arc<MemoryBudget>,
}

/// Creates the store factory of a guest. `shared` is set in a shared worker.
pub(super) fn store_factory(
    spec: &WorkerSpec,
    output: &Output,
    shared: Option<&SharedResources>,
) -> Result<StoreFactory, WorkerExit> {
    let Some(shared) = shared else { return StoreFactory::new(spec, output) };
    let network = Arc::clone(&shared.network);
    StoreFactory::with_network(spec, output, Some(network), Arc::clone(&shared.budget))
}

/// Source of the request to stop a guest.
#[derive(Debug)]
pub(super) enum StopSource {
    /// SIGTERM to its process.
    Signal,
    /// Messages for this guest alone.
    Requested(watch::Receiver<DesiredState>),
}

/// Desired state of a guest. It only ever moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DesiredState {
    /// Running.
    Run,
    /// Stopped, after requests in flight.
    Stop,
    /// Killed.
    Kill,
}

impl DesiredState {
    /// Waits for this state or a later one.
    pub(super) async fn wait_until(self, mut states: watch::Receiver<Self>) {
        // A closed channel means that the guest is no longer wanted.
        drop(states.wait_for(|state| *state >= self).await);
    }
}

impl StopSource {
    /// Starts to listen; the returned future resolves when the guest has to stop.
    pub(super) fn listen(self) -> Result<impl Future<Output = ()>, WorkerExit> {
        let stopped = match self {
            Self::Requested(states) => Either::Left(DesiredState::Stop.wait_until(states)),
            Self::Signal => {
                let terminate = signal(SignalKind::terminate());
                let mut terminate = terminate.map_err(|error| WorkerExit::not_started("listen for SIGTERM", error))?;
                Either::Right(async move {
                    // `None` cannot happen: the stream of signals lasts as long as its receiver.
                    let _signal = terminate.recv().await;
                })
            }
        };
        Ok(stopped)
    }
}

/// Runs a guest to its exit. `on_ready` is called once, when it is linked and, if it serves HTTP, listening.
pub(super) async fn run(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    if spec.backends.serves_default_store {
        return Box::pin(super::store_server::run(preloaded, &spec, code, context, on_ready)).await;
    }

    let scheduler = context.export_calls.scheduler.clone();
    // Boxed, so that each kind of guest uses only its own memory, which matters with thousands of them.
    match (spec.entry, spec.form) {
        (EntryPoint::Command, BinaryFormat::Component) => {
            Box::pin(scheduler.run(command::run_component(preloaded, &spec, code, context, on_ready))).await
        }
        (EntryPoint::Command, BinaryFormat::Module) => {
            Box::pin(scheduler.run(command::run_module(preloaded, &spec, code, context, on_ready))).await
        }
        (EntryPoint::Http, _) => Box::pin(serve::serve(preloaded, spec, code, context, on_ready)).await,
        (EntryPoint::Messaging, _) => Box::pin(subscriptions::run(preloaded, spec, code, context, on_ready)).await,
        (EntryPoint::Reactor, _) => WorkerExit::not_started(
            "run the artifact",
            "it exports neither wasi:cli/run, wasi:http/incoming-handler nor _start: it is a library, build a command or a server",
        ),
    }
}
