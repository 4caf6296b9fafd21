//! A loaded plugin, and its instances.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use plugin_protocol::{CallError, Details, PluginSpec};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::{Semaphore, SemaphorePermit};
use wasm_host::output::Output;
use wasm_host::{ComponentState, StoreFactory, component_linker};
use wasm_types::{BinaryFormat, EntryPoint, WorkerExit, WorkerSpec};
use wasmtime::component::{HasSelf, Linker};
use wasmtime::{Engine, Store};
use wasmtime_wasi::{HostMonotonicClock, HostWallClock, WasiCtxBuilder};

use super::bindings::{admission_world, cloud_world, controller_world, scheduler_world};
use super::cluster::ClusterReader;
use super::server_network::ServerNetwork;
use super::{PluginState, World};
use crate::linkers::ComponentLinkers;

/// Instances of one plugin, and so its concurrent calls. Further calls wait.
const INSTANCES_MAX: usize = 4;

/// Seed of the randomness of every instance, so that a call can be repeated.
const SEED: u64 = 0;

/// Returns a linker for all worlds. WASI is linked because the runtimes of most languages import it; nothing is granted.
pub(super) fn linker(engine: &Engine) -> wasmtime::Result<Linker<ComponentState>> {
    let mut linker = component_linker(engine)?;
    fn own(state: &mut ComponentState) -> &mut ComponentState {
        state
    }
    admission_world::bireme::admission::cluster::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    admission_world::bireme::admission::objects::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    admission_world::bireme::admission::settings::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    cloud_world::bireme::cloud::http::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    cloud_world::bireme::cloud::settings::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    controller_world::bireme::controller::http::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    controller_world::bireme::controller::objects::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    controller_world::bireme::controller::settings::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    scheduler_world::bireme::scheduler::details::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    scheduler_world::bireme::scheduler::settings::add_to_linker::<_, HasSelf<ComponentState>>(&mut linker, own)?;
    Ok(linker)
}

/// Linked code, by its world.
enum LinkedWorld {
    Admission(admission_world::AdmissionPre<ComponentState>),
    Cloud(cloud_world::CloudPre<ComponentState>),
    Controller(controller_world::ControllerPre<ComponentState>),
    Scheduler(scheduler_world::SchedulerPre<ComponentState>),
}

/// An instance, by its world.
pub(super) enum Guest {
    Admission(admission_world::Admission),
    Cloud(cloud_world::Cloud),
    Controller(controller_world::Controller),
    Scheduler(scheduler_world::Scheduler),
}

/// An instance in its store. It answers one call at a time.
pub(super) struct Instance {
    pub(super) store: Store<ComponentState>,
    pub(super) guest: Guest,
    pub(super) clock: CallClock,
}

/// A plugin that can be called.
pub(super) struct LoadedPlugin {
    engine: Engine,
    code: LinkedWorld,
    spec: PluginSpec,
    settings: Arc<[(String, String)]>,
    output: Output,
    network: Arc<ServerNetwork>,
    cluster: ClusterReader,
    idle: Mutex<Vec<Instance>>,
    permits: Semaphore,
}

impl LoadedPlugin {
    pub(super) fn load(
        linkers: &ComponentLinkers,
        spec: PluginSpec,
        code: File,
        output: Output,
        network: ServerNetwork,
        cluster: ClusterReader,
    ) -> wasmtime::Result<Self> {
        let (component, linker) = linkers.load(code)?;
        let engine = linker.engine().clone();
        let linked = linker.instantiate_pre(&component)?;
        let code = match spec.world {
            World::Admission => LinkedWorld::Admission(admission_world::AdmissionPre::new(linked)?),
            World::Cloud => LinkedWorld::Cloud(cloud_world::CloudPre::new(linked)?),
            World::Controller => LinkedWorld::Controller(controller_world::ControllerPre::new(linked)?),
            World::Scheduler => LinkedWorld::Scheduler(scheduler_world::SchedulerPre::new(linked)?),
        };
        let secrets = spec.secrets.iter().map(|(key, secret)| {
            // Binary values are for `wasmcloud:secrets`.
            (key.clone(), String::from_utf8_lossy(secret.reveal()).into_owned())
        });
        let settings = spec.settings.iter().cloned().chain(secrets).collect();
        let network = Arc::new(network);
        let (idle, permits) = (Mutex::default(), Semaphore::new(INSTANCES_MAX));
        Ok(Self { engine, code, spec, settings, output, network, cluster, idle, permits })
    }

    /// Bytes of memory that an instance may use.
    pub(super) fn memory(&self) -> u64 {
        self.spec.memory
    }

    /// Waits until another call may run.
    pub(super) async fn permit(&self) -> Result<SemaphorePermit<'_>, CallError> {
        self.permits.acquire().await.map_err(|_| CallError::NotCallable("it was unloaded".to_owned()))
    }

    /// Returns an idle instance, or a new one.
    pub(super) async fn take(&self) -> Result<Instance, CallError> {
        let idle = self.idle.lock().pop();
        match idle {
            Some(instance) => Ok(instance),
            None => self.instantiate().await,
        }
    }

    /// Keeps an instance for the next call.
    pub(super) fn put_back(&self, instance: Instance) {
        self.idle.lock().push(instance);
    }

    async fn instantiate(&self) -> Result<Instance, CallError> {
        let clock = CallClock::default();
        // Go's runtime refuses to start at zero.
        clock.set();
        // Each instance has a memory limit of its own, so each has a factory.
        let network = Arc::clone(&self.network);
        let stores = StoreFactory::for_plugin(&worker_spec(&self.spec), &self.output, network);
        let stores = stores.map_err(|WorkerExit { message, .. }| CallError::NotCallable(message))?;
        let mut store = stores.request_store_with(&self.engine, |context| repeatable(context, &clock));
        store.data_mut().settings = Arc::clone(&self.settings);
        let state = PluginState { cluster: self.cluster.clone(), details: Details::default() };
        store.data_mut().plugin = Some(Box::new(state));
        let guest = match &self.code {
            LinkedWorld::Admission(code) => code.instantiate_async(&mut store).await.map(Guest::Admission),
            LinkedWorld::Cloud(code) => code.instantiate_async(&mut store).await.map(Guest::Cloud),
            LinkedWorld::Controller(code) => code.instantiate_async(&mut store).await.map(Guest::Controller),
            LinkedWorld::Scheduler(code) => code.instantiate_async(&mut store).await.map(Guest::Scheduler),
        };
        match guest {
            Ok(guest) => Ok(Instance { store, guest, clock }),
            Err(error) => Err(self.call_error(&store, &error)),
        }
    }

    /// The reason why a call failed.
    pub(super) fn call_error(&self, store: &Store<ComponentState>, error: &wasmtime::Error) -> CallError {
        match store.data().is_memory_refused() {
            true => CallError::Memory(self.memory()),
            false => CallError::Trap(crate::worker::trap_message(error)),
        }
    }
}

/// The specification of a worker with the grants of a plugin.
fn worker_spec(spec: &PluginSpec) -> WorkerSpec {
    WorkerSpec {
        memory_limit: Some(spec.memory),
        grants: crate::Grants {
            outgoing_hosts: spec.outgoing_hosts.clone(),
            config: spec.settings.clone(),
            secrets: spec.secrets.clone(),
            ..crate::Grants::default()
        },
        ..WorkerSpec::without_grants(BinaryFormat::Component, EntryPoint::Reactor, &spec.name)
    }
}

/// Makes a call repeatable: the clock stands still during it, and randomness has a seed.
fn repeatable(context: &mut WasiCtxBuilder, clock: &CallClock) {
    context.wall_clock(clock.clone()).monotonic_clock(clock.clone());
    context.secure_random(StdRng::seed_from_u64(SEED)).insecure_random(StdRng::seed_from_u64(SEED));
    context.insecure_random_seed(u128::from(SEED));
}

/// The time of the call in progress, in nanoseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(super) struct CallClock(Arc<AtomicU64>);

impl CallClock {
    /// Sets the time to now.
    pub(super) fn set(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.0.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

impl HostWallClock for CallClock {
    fn resolution(&self) -> Duration {
        Duration::from_nanos(1)
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

impl HostMonotonicClock for CallClock {
    fn resolution(&self) -> u64 {
        1
    }

    fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
