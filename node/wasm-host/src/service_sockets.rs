//! Connections of guests to Services by name and address, on nodes without root: a Service's name leads to its address, and
//! a connection to that address to one of its endpoints.
//!
//! These functions replace those of WASI in the linker, and call them. On nodes with root, where the kernel balances the
//! connections, they only record name lookups.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use wasm_types::AccessKind;
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, Linker, LinkerInstance, Resource};
use wasmtime_wasi::p2::SocketResult;
use wasmtime_wasi::p2::bindings::sockets as sockets2;
use wasmtime_wasi::p3::bindings::sockets as sockets3;
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSockets, WasiSocketsView};

use self::sockets2::ip_name_lookup::{Host as _, ResolveAddressStream};
use self::sockets2::network::{ErrorCode, Network};
use self::sockets2::tcp::HostTcpSocket as _;
use self::sockets3::ip_name_lookup::HostWithStore as _;
use self::sockets3::types::HostTcpSocketWithStore as _;
use crate::socket_permissions::{NAME_LOOKUP, record_address};
use crate::{Abi, ComponentState};

/// Most endpoints that one instance may connect to instead of a Service.
const REDIRECTED_MAX: usize = 10_000;

/// Endpoints to which connections were redirected. The guest was granted the Service's address, not theirs.
#[derive(Clone, Debug, Default)]
pub(crate) struct RedirectedPeers(Arc<Mutex<BTreeSet<SocketAddr>>>);

impl RedirectedPeers {
    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.0.lock().contains(&address)
    }

    fn insert(&self, address: SocketAddr) {
        let mut peers = self.0.lock();
        if peers.len() >= REDIRECTED_MAX {
            peers.clear();
        }
        peers.insert(address);
    }
}

impl ComponentState {
    /// A name that resolves to the addresses of a Service; the same name if it is none.
    fn resolvable(&self, name: String) -> String {
        self.host.access.record(AccessKind::Socket, NAME_LOOKUP, self.sockets.allows_name_lookup());
        let services = self.outgoing.services();
        let address = services.and_then(|services| services.addresses(&name).into_iter().next());
        address.map_or(name, |address| address.to_string())
    }

    /// Starts a lookup of WASI 0.2.
    pub(crate) fn resolve_addresses(
        &mut self,
        network: Resource<Network>,
        name: String,
    ) -> SocketResult<Resource<ResolveAddressStream>> {
        let name = self.resolvable(name);
        self.sockets().resolve_addresses(network, name)
    }

    /// The address to connect to instead of a Service's.
    fn redirect(&self, address: SocketAddr) -> SocketAddr {
        let services = self.outgoing.services().filter(|_| self.sockets.allows_peer(address));
        let Some(endpoint) = services.and_then(|services| services.endpoint(address)) else { return address };
        record_address(&self.host.access, address, SocketAddrUse::TcpConnect, true);
        self.redirected.insert(endpoint);
        endpoint
    }
}

/// Replaces the functions that resolve names and connect. The linker must allow shadowing.
pub(crate) fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    link_preview2(linker)?;
    match Abi::of(linker.engine()) {
        Abi::Sync => Ok(()),
        Abi::Async => link_preview3(linker),
    }
}

fn link_preview2(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?.func_wrap(
        "resolve-addresses",
        |mut store: StoreContextMut<'_, ComponentState>, (network, name)| {
            guest_result(store.data_mut().resolve_addresses(network, name))
        },
    )?;
    link_start_connect(&mut linker.instance("wasi:sockets/tcp@0.2.12")?)
}

/// Replaces the function that connects in a version of `wasi:sockets/tcp`.
pub(crate) fn link_start_connect(tcp: &mut LinkerInstance<'_, ComponentState>) -> wasmtime::Result<()> {
    type Connect = (Resource<sockets2::tcp::TcpSocket>, Resource<Network>, sockets2::network::IpSocketAddress);
    tcp.func_wrap(
        "[method]tcp-socket.start-connect",
        |mut store: StoreContextMut<'_, ComponentState>, (socket, network, address): Connect| {
            let address = store.data().redirect(address.into());
            guest_result(store.data_mut().sockets().start_connect(socket, network, address.into()))
        },
    )
}

/// Separates the errors that a guest receives from traps.
pub(crate) fn guest_result<T>(result: SocketResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

fn link_preview3(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    type Connect = (Resource<sockets3::types::TcpSocket>, sockets3::types::IpSocketAddress);
    linker.instance("wasi:sockets/ip-name-lookup@0.3.0")?.func_wrap_concurrent(
        "resolve-addresses",
        |store: &Accessor<ComponentState>, (name,): (String,)| {
            Box::pin(async move {
                let name = store.with(|mut store| store.get().resolvable(name));
                let sockets = store.with_getter::<WasiSockets>(ComponentState::sockets);
                Ok((WasiSockets::resolve_addresses(&sockets, name).await?,))
            })
        },
    )?;
    linker.instance("wasi:sockets/types@0.3.0")?.func_wrap_concurrent(
        "[method]tcp-socket.connect",
        |store: &Accessor<ComponentState>, (socket, address): Connect| {
            Box::pin(async move {
                let address = store.with(|mut store| store.get().redirect(address.into()));
                let sockets = store.with_getter::<WasiSockets>(ComponentState::sockets);
                let connected = WasiSockets::connect(&sockets, socket, address.into()).await;
                Ok((connected.map_or_else(|error| error.downcast().map(Err), |()| Ok(Ok(())))?,))
            })
        },
    )
}
