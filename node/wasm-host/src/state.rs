//! Stores and their state.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use wasm_types::{Preopen, WasmMetrics, WorkerExit, WorkerSpec};
use wasmtime::component::ResourceTable;
use wasmtime::{Engine, Store};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use crate::ComponentGrants;
use crate::environment::Environment;
use crate::interfaces::{self, AccessLog, HostContext};
use crate::listen_scope::ListenScope;
use crate::memory_budget::{MemoryAccount, MemoryBudget, StoreLimiter};
use crate::metrics::Counters;
use crate::outgoing::{ApplicationRouter, Egress, ExchangeError, OutgoingHttp, RemoteNetwork};
use crate::output::Output;
use crate::service_sockets::RedirectedPeers;
use crate::socket_permissions::SocketPermissions;
use crate::tracing::Tracer;

/// Maximum number of resources of one instance: files, streams, sockets, pollables, requests and their parts. They use the
/// worker's memory, which no limit of linear memory counts. A server with a thousand connections needs six for each.
pub const MAX_RESOURCES: usize = 10_000;

/// Maximum number of handles of one component, including those of its own resources: they are entries in the worker's tables.
const MAX_HANDLES: usize = 100_000;

/// State of a component's store.
pub struct ComponentState {
    pub(crate) wasi: WasiCtx,
    pub(crate) environment: Arc<Environment>,
    has_open_directories: bool,
    http: WasiHttpCtx,
    /// Created on first use.
    pub(crate) tls: Option<wasmtime_wasi_tls::WasiTlsCtx>,
    /// The instance's resources.
    pub table: ResourceTable,
    /// State of a plugin; a container has none.
    pub plugin: Option<Box<dyn Any + Send + Sync>>,
    /// Its outgoing HTTP.
    pub outgoing: OutgoingHttp,
    pub(crate) sockets: SocketPermissions,
    pub(crate) redirected: RedirectedPeers,
    pub(crate) listen_scope: ListenScope,
    pub(crate) host: Arc<HostContext>,
    pub(crate) messaging: interfaces::messaging::MessagingState,
    /// Its share of the memory budget.
    pub limiter: StoreLimiter,
}

/// State of a module's store.
pub struct ModuleState {
    pub(crate) wasi: WasiP1Ctx,
    /// State of a plugin; a container has none.
    pub plugin: Option<Box<dyn Any + Send + Sync>>,
    /// Its share of the memory budget.
    pub limiter: StoreLimiter,
}

impl ComponentState {
    /// Whether a request for memory exceeded the limit.
    pub fn is_memory_refused(&self) -> bool {
        self.limiter.refused()
    }

    /// Whether the instance belongs to a Spin application.
    pub fn is_spin_component(&self) -> bool {
        self.host.spin.is_some()
    }

    /// Opens the preopened directories, unless they are open.
    pub(crate) fn open_directories(&mut self) -> wasmtime::Result<()> {
        if self.has_open_directories || self.environment.preopens.is_empty() {
            return Ok(());
        }

        // Only a builder can open directories.
        let mut context = WasiCtxBuilder::new();
        self.environment.open_directories(&mut context)?;
        std::mem::swap(self.wasi.filesystem(), context.build().filesystem());
        self.has_open_directories = true;
        Ok(())
    }

    /// Sends a request to a granted host, and reads the response.
    pub fn exchange(
        &mut self,
        request: http::Request<Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<Bytes>, ExchangeError>> {
        Box::pin(self.outgoing.exchange(request))
    }
}

impl WasiView for ComponentState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for ComponentState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.outgoing }
    }
}

/// Creates stores for a worker's instances.
#[derive(Clone)]
pub struct StoreFactory {
    args: Vec<String>,
    pub(crate) environment: Arc<Environment>,
    network: SocketPermissions,
    listen_scope: ListenScope,
    outgoing: OutgoingHttp,
    /// The grants and backends.
    pub host: Arc<HostContext>,
    /// The memory budget of all instances.
    pub budget: Arc<MemoryBudget>,
    /// The container's log.
    pub output: Output,
    /// The counters of requests and traps.
    pub counters: Arc<Counters>,
    /// Maximum memory of one instance in bytes.
    pub instance_memory: Option<usize>,
}

impl StoreFactory {
    /// Creates the factory of a guest that has a process of its own.
    pub fn new(spec: &WorkerSpec, output: &Output) -> Result<Self, WorkerExit> {
        Self::with_network(spec, output, None, MemoryBudget::for_process(spec.memory_limit))
    }

    /// `network` is that of the server, which connects for its plugins.
    pub fn for_plugin(spec: &WorkerSpec, output: &Output, network: Arc<dyn RemoteNetwork>) -> Result<Self, WorkerExit> {
        Self::with_network(spec, output, Some(network), MemoryBudget::new(spec.memory_limit))
    }

    /// Creates a factory whose guests use `budget`, and connect through `network` instead of the network of this process.
    pub fn with_network(
        spec: &WorkerSpec,
        output: &Output,
        network: Option<Arc<dyn RemoteNetwork>>,
        budget: Arc<MemoryBudget>,
    ) -> Result<Self, WorkerExit> {
        let egress = Egress::new(spec, output, network);
        let backends =
            interfaces::open_backends(spec, output, Arc::clone(&egress.network) as Arc<dyn backends::Network>)?;
        let access = Arc::new(AccessLog::new(output, &spec.grants.source));
        let host = HostContext::new(spec, output, backends, access)?;

        Ok(Self {
            args: spec.args.clone(),
            environment: Arc::new(Environment::new(spec)),
            listen_scope: ListenScope::of(&spec.addresses),
            network: SocketPermissions::from_spec(spec)
                .map_err(|error| WorkerExit::not_started("read the granted sockets", error))?,
            outgoing: OutgoingHttp::new(spec, egress, Arc::clone(&host.access))
                .map_err(|error| WorkerExit::not_started("read the granted outgoing hosts", error))?,
            host: Arc::new(host),
            budget,
            output: output.clone(),
            counters: Arc::default(),
            instance_memory: None,
        })
    }

    /// Derives the stores of a Spin component from those of its container. They keep the memory budget, the backends, the
    /// HTTP client and the metrics.
    pub fn for_spin_component(&self, spec: &WorkerSpec, grants: &Arc<ComponentGrants>) -> Result<Self, WorkerExit> {
        let (backends, access) = (Arc::clone(&self.host.backends), Arc::clone(&self.host.access));
        let mut host = HostContext::new(spec, &self.output, backends, access)?;
        host.spin = Some(Arc::clone(grants));

        Ok(Self {
            args: spec.args.clone(),
            environment: Arc::new(Environment::new(spec)),
            network: self.network.for_spin_component(&grants.hosts),
            host: Arc::new(host),
            ..self.clone()
        })
    }

    /// Returns a copy whose outgoing requests go through `router` first.
    pub fn with_router(&self, router: Arc<dyn ApplicationRouter>) -> Self {
        let mut stores = self.clone();
        stores.outgoing.spin = Some(router);
        stores
    }

    /// Returns the current metrics. `computed` is the guests' CPU time.
    pub fn metrics(&self, computed: Duration) -> WasmMetrics {
        let (instances, instances_made) = self.budget.instances();
        let memory = self.budget.used();
        let traps = self.counters.traps();
        let requests = self.counters.requests();
        let accesses = Some(self.host.access.snapshot());
        WasmMetrics { instances, instances_made, memory, computed, traps, requests, accesses }
    }

    /// Returns the directories of the guest.
    pub fn preopens(&self) -> &[Preopen] {
        &self.environment.preopens
    }

    /// Returns the container's tracer.
    pub fn tracer(&self) -> &Tracer {
        self.outgoing.tracer()
    }

    /// Exports the remaining spans of a container that ends, and adds its accesses to its exit.
    pub async fn finish(&self, exit: WorkerExit) -> WorkerExit {
        self.tracer().flush().await;
        WorkerExit { accesses: self.host.access.snapshot(), ..exit }
    }

    /// Sets the function that frees memory at the limit: it drops something if possible, and returns whether it did.
    /// Only the first call counts.
    pub fn on_memory_shortage(&self, reclaim: impl Fn() -> bool + Send + Sync + 'static) {
        self.budget.set_reclaim(Box::new(reclaim));
    }

    /// Creates a store for an instance of a component. Fails if one of its directories cannot be opened.
    pub fn component_store(&self, engine: &Engine) -> wasmtime::Result<Store<ComponentState>> {
        let mut store = self.request_store_with(engine, |_| {});
        store.data_mut().open_directories()?;
        Ok(store)
    }

    /// Creates a store whose memory is charged to an account. It must only be used in [`MemoryAccount::run`].
    pub fn request_store(&self, engine: &Engine, account: &Arc<MemoryAccount>) -> Store<ComponentState> {
        let mut store = self.request_store_with(engine, |_| {});
        if account.is_metered() {
            store.data_mut().limiter.charge_to(account);
            store.limiter_async(|state| &mut state.limiter);
        }
        store
    }

    /// Creates a store with a context that is changed first. Its directories are opened when it asks for them.
    pub fn request_store_with(
        &self,
        engine: &Engine,
        change: impl FnOnce(&mut WasiCtxBuilder),
    ) -> Store<ComponentState> {
        let limiter = StoreLimiter::new(&self.budget).limited_to(self.instance_memory);
        let mut store = Store::new(engine, self.component_state(limiter, change));
        store.limiter(|state| &mut state.limiter);
        store.set_max_component_handles(MAX_HANDLES);
        store.set_max_fibers(self.budget.max_stacks());
        // The host copies the arguments of a call. With the guest's own copy, larger ones would get the container killed.
        store.set_hostcall_fuel(store.hostcall_fuel().min(self.budget.max_copy()));
        yield_each_tick(&mut store);
        store
    }

    /// Gives a store the state of a new one, except for its limiter. That ends all its resources.
    pub fn renew(&self, store: &mut Store<ComponentState>) {
        let limiter = store.data_mut().limiter.take();
        *store.data_mut() = self.component_state(limiter, |_| {});
    }

    fn component_state(&self, limiter: StoreLimiter, change: impl FnOnce(&mut WasiCtxBuilder)) -> ComponentState {
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_RESOURCES);
        let redirected = RedirectedPeers::default();
        let mut context = self.wasi_context(&redirected);
        change(&mut context);
        ComponentState {
            wasi: context.build(),
            environment: Arc::clone(&self.environment),
            has_open_directories: false,
            plugin: None,
            sockets: self.network.clone(),
            redirected,
            listen_scope: self.listen_scope,
            http: WasiHttpCtx::new(),
            tls: None,
            table,
            outgoing: self.outgoing.clone(),
            host: Arc::clone(&self.host),
            messaging: interfaces::messaging::MessagingState::default(),
            limiter,
        }
    }

    /// Creates a store for an instance of a module.
    pub fn module_store(&self, engine: &Engine) -> wasmtime::Result<Store<ModuleState>> {
        self.module_store_with(engine, &|_| {})
    }

    /// Creates a store for an instance of a module, with a context that is changed first.
    pub fn module_store_with(
        &self,
        engine: &Engine,
        change: &dyn Fn(&mut WasiCtxBuilder),
    ) -> wasmtime::Result<Store<ModuleState>> {
        // Modules cannot open connections.
        let mut context = self.wasi_context(&RedirectedPeers::default());
        change(&mut context);
        context.envs(&self.environment.variables);
        self.environment.open_directories(&mut context)?;

        let state = ModuleState { wasi: context.build_p1(), plugin: None, limiter: StoreLimiter::new(&self.budget) };
        let mut store = Store::new(engine, state);
        store.limiter(|state| &mut state.limiter);
        yield_each_tick(&mut store);
        Ok(store)
    }

    /// Returns a context with the guest's arguments, working directory, streams and network.
    fn wasi_context(&self, redirected: &RedirectedPeers) -> WasiCtxBuilder {
        let mut context = WasiCtxBuilder::new();
        context.args(&self.args).stdout(self.output.stdout()).stderr(self.output.stderr());
        // The process's standard input, which is empty if the container has none.
        context.inherit_stdin();
        if let Some(directory) = &self.environment.working_directory {
            context.initial_cwd(directory);
        }
        self.network.apply(&mut context, self.listen_scope, redirected, &self.host.access);
        context
    }
}

/// Makes the guest yield at every tick, so that the runtime can handle signals, deadlines and other requests.
fn yield_each_tick<T>(store: &mut Store<T>) {
    store.set_epoch_deadline(1);
    store.epoch_deadline_async_yield_and_update(1);
}
