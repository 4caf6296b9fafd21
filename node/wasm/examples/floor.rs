//! Minimal server for a `wasi:http` component: wasmtime and hyper without limits, deadlines, grants and log.
//! `cargo xtask bench wasm` compares our worker with it.
//!
//! `floor FILE ADDRESS request|connection` compiles a component and serves it with an instance per request or per
//! connection.

#![allow(clippy::print_stdout, reason = "it reports when it listens")]

use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, oneshot};
use wasm::Abi;
use wasmtime::component::{Accessor, Component, InstancePre, Linker, ResourceTable};
use wasmtime::{Enabled, Engine, Error, PoolingAllocationConfig, Result, Store};
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::p3::bindings::{Service, ServicePre};
use wasmtime_wasi_http::{RequestOptions, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks, WasiHttpView};

/// Packages that the linker implements.
const LINKED: [&str; 7] =
    ["wasi:cli/", "wasi:clocks/", "wasi:filesystem/", "wasi:http/", "wasi:io/", "wasi:random/", "wasi:sockets/"];

/// Instances for single requests that exist at a time. Further requests wait, because they would fail in a full pool.
static INSTANCE_SLOTS: Semaphore = Semaphore::const_new(64);

/// Bytes of each memory and table that the pool keeps, and the size of its tables.
const KEEP_RESIDENT: usize = 4 << 20;
const TABLE_ELEMENTS: usize = 65_536;

/// Lifetime of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifetime {
    Request,
    Connection,
}

struct State {
    wasi: WasiCtx,
    http: WasiHttpCtx,
    table: ResourceTable,
    outgoing: DenyAll,
}

/// Refuses all outgoing requests.
struct DenyAll;

type SendResult =
    Result<(http::Response<WasiBody>, Box<dyn Future<Output = Outcome> + Send>), wasmtime_wasi_http::Error>;
type Outcome = Result<(), wasmtime_wasi_http::Error>;

impl WasiHttpHooks for DenyAll {
    fn send_request(
        &mut self,
        _request: http::Request<WasiBody>,
        _options: Option<RequestOptions>,
        _fut: Box<dyn Future<Output = Outcome> + Send>,
    ) -> Box<dyn Future<Output = SendResult> + Send> {
        Box::new(async { Err(wasmtime_wasi_http::Error::HttpRequestDenied) })
    }
}

impl WasiView for State {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for State {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.outgoing }
    }
}

/// A linked component of WASI 0.2 or 0.3.
enum GuestPre {
    Preview2(ProxyPre<State>),
    Preview3(ServicePre<State>),
}

impl GuestPre {
    fn new(linked: InstancePre<State>) -> Result<Self> {
        ServicePre::new(linked.clone()).map(Self::Preview3).or_else(|_| ProxyPre::new(linked).map(Self::Preview2))
    }

    fn engine(&self) -> &Engine {
        match self {
            Self::Preview2(proxy) => proxy.engine(),
            Self::Preview3(service) => service.engine(),
        }
    }
}

enum Guest {
    Preview2(Proxy),
    Preview3(Service),
}

/// A guest in its store.
struct Instance {
    store: Store<State>,
    guest: Guest,
}

impl Instance {
    async fn new(component: &GuestPre) -> Result<Self> {
        let wasi = WasiCtx::builder().build();
        let state = State { wasi, http: WasiHttpCtx::new(), table: ResourceTable::new(), outgoing: DenyAll };
        let mut store = Store::new(component.engine(), state);
        // Compiled code is compatible with our workers' and checks epochs; here no thread increments them.
        store.set_epoch_deadline(1);
        let guest = match component {
            GuestPre::Preview2(proxy) => Guest::Preview2(proxy.instantiate_async(&mut store).await?),
            GuestPre::Preview3(service) => Guest::Preview3(service.instantiate_async(&mut store).await?),
        };
        Ok(Self { store, guest })
    }

    async fn handle(&mut self, request: http::Request<Incoming>, sender: oneshot::Sender<GuestResponse>) -> Result<()> {
        let Self { store, guest } = self;
        match guest {
            Guest::Preview2(proxy) => {
                let request = store.data_mut().http().new_incoming_request(Scheme::Http, request)?;
                let response_outparam = store.data_mut().http().new_response_outparam(sender)?;
                proxy.wasi_http_incoming_handler().call_handle(store, request, response_outparam).await
            }
            Guest::Preview3(service) => {
                let (request, _received) =
                    wasmtime_wasi_http::p3::Request::from_http(store.data_mut().http().hooks, request);
                let handling = async |store: &Accessor<State>| {
                    let response = service.handle(store, request).await??;
                    let response = store.with(|store| response.into_http(store, async { Ok(()) }))?;
                    // The guest writes its body only while this function runs.
                    let (parts, body) = response.into_parts();
                    let body = body.collect().await?.map_err(|never| match never {}).boxed_unsync();
                    drop(sender.send(Ok(http::Response::from_parts(parts, body))));
                    Ok(())
                };
                store.run_concurrent(handling).await?
            }
        }
    }
}

type GuestResponse =
    Result<http::Response<HyperOutgoingBody>, wasmtime_wasi_http::p2::bindings::http::types::ErrorCode>;

/// Handles the requests of one connection.
struct Connection {
    component: Arc<GuestPre>,
    shared_instance: Option<Arc<Mutex<Instance>>>,
}

impl Connection {
    async fn handle(&self, request: http::Request<Incoming>) -> Result<http::Response<HyperOutgoingBody>> {
        let (sender, receiver) = oneshot::channel();
        let component = Arc::clone(&self.component);
        let shared_instance = self.shared_instance.clone();
        let guest = tokio::spawn(async move {
            match shared_instance {
                Some(instance) => instance.lock().await.handle(request, sender).await,
                None => {
                    let _slot = INSTANCE_SLOTS.acquire().await?;
                    Instance::new(&component).await?.handle(request, sender).await
                }
            }
        });
        match receiver.await {
            Ok(response) => response.map_err(|code| Error::msg(format!("{code:?}"))),
            Err(_) => {
                guest.await??;
                Err(Error::msg("the guest ended without a response"))
            }
        }
    }
}

async fn serve(component: Arc<GuestPre>, address: SocketAddr, lifetime: Lifetime) -> Result<()> {
    let listener = TcpListener::bind(address).await?;
    println!("listening");
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let shared_instance = match lifetime {
            Lifetime::Request => None,
            Lifetime::Connection => Some(Arc::new(Mutex::new(Instance::new(&component).await?))),
        };
        let connection = Arc::new(Connection { component: Arc::clone(&component), shared_instance });
        tokio::spawn(async move {
            let service = service_fn(move |request| {
                let connection = Arc::clone(&connection);
                async move { connection.handle(request).await }
            });
            if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await {
                println!("connection failed: {error}");
            }
        });
    }
}

/// Compiles a component for Wasmtime's fastest pool, which resets memories in place.
fn load(file: &str) -> Result<Component> {
    let mut pool = PoolingAllocationConfig::new();
    pool.max_core_instance_size(KEEP_RESIDENT)
        .max_component_instance_size(KEEP_RESIDENT)
        .table_elements(TABLE_ELEMENTS);
    pool.total_core_instances(u32::MAX);
    if PoolingAllocationConfig::is_pagemap_scan_available() {
        pool.pagemap_scan(Enabled::Yes).linear_memory_keep_resident(KEEP_RESIDENT).table_keep_resident(KEEP_RESIDENT);
    }

    let compile = |abi| {
        let mut config = wasm::engine::config(wasm::EngineKind::Compile, abi);
        Component::from_file(&Engine::new(config.allocation_strategy(pool.clone()))?, file)
    };
    compile(Abi::Sync).or_else(|_| compile(Abi::Async))
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [file, address, lifetime] = arguments.as_slice() else {
        return Err(Error::msg("usage: floor FILE ADDRESS request|connection"));
    };
    let lifetime = match lifetime.as_str() {
        "request" => Lifetime::Request,
        "connection" => Lifetime::Connection,
        other => return Err(Error::msg(format!("{other:?} is neither `request` nor `connection`"))),
    };
    let component = load(file)?;
    let engine = component.engine().clone();
    let mut linker = Linker::new(&engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    if Abi::of(&engine) == Abi::Async {
        wasmtime_wasi::p3::add_to_linker(&mut linker)?;
        wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
    }
    // Components in Python and JavaScript import every interface of their SDK.
    let is_linked = |name: &str| LINKED.iter().any(|package| name.starts_with(package)) && !name.contains("-rc-");
    wasm::stub_imports(&mut linker, &component.component_type(), |name| !is_linked(name))?;
    let component = Arc::new(GuestPre::new(linker.instantiate_pre(&component)?)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(component, address.parse()?, lifetime))
}
