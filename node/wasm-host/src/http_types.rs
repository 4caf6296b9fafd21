//! Functions of `wasi:http/types` in which Bireme accepts more than Wasmtime.
//!
//! - An authority can begin with `USER:PASSWORD@`, as WASI allows. It is moved to a header before the request is sent.
//! - A request can be dropped before its headers, because a garbage collector drops them in any order.

use http::uri::Authority;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource};
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::bindings::http::types::HostIncomingRequest;
use wasmtime_wasi_http::p2::types::HostOutgoingRequest;
use wasmtime_wasi_http::p3::Request;

use crate::outgoing::target::port;
use crate::{Abi, ComponentState};

/// Replaces the functions in a linker that allows shadowing.
pub(crate) fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    replace_in_preview2(&mut linker.instance("wasi:http/types@0.2.12")?)?;
    if Abi::of(linker.engine()) == Abi::Async {
        let set = setter(|request: &mut Request, authority| request.authority = authority);
        linker.instance("wasi:http/types@0.3.0")?.func_wrap("[method]request.set-authority", set)?;
    }
    Ok(())
}

/// Replaces the functions in an instance with the types of WASI 0.2.
pub(crate) fn replace_in_preview2(types: &mut LinkerInstance<'_, ComponentState>) -> wasmtime::Result<()> {
    types.func_wrap(
        "[method]outgoing-request.set-authority",
        setter(|request: &mut HostOutgoingRequest, authority| request.authority = authority.map(|it| it.to_string())),
    )?;
    types.func_wrap("[method]incoming-request.headers", |mut store, (request,)| {
        let state = store.data_mut();
        let child = HostIncomingRequest::headers(&mut state.http(), request)?;
        let headers = state.table.delete(child)?;
        Ok((state.table.push(headers)?,))
    })
}

type Parameters<R> = (Resource<R>, Option<String>);
type Outcome = wasmtime::Result<(Result<(), ()>,)>;

fn setter<R: 'static>(
    set: fn(&mut R, Option<Authority>),
) -> impl Fn(StoreContextMut<'_, ComponentState>, Parameters<R>) -> Outcome {
    move |mut store, (request, text)| {
        // Spin's SDKs write a relative URL with only a port.
        let needs_host = !store.data().is_spin_component();
        let request = store.data_mut().table.get_mut(&request)?;
        let authority = text.map(|text| parse(&text, needs_host).ok_or(())).transpose();
        Ok((authority.map(|authority| set(request, authority)),))
    }
}

fn parse(text: &str, needs_host: bool) -> Option<Authority> {
    let authority: Authority = text.parse().ok()?;
    (!(needs_host && authority.host().is_empty()) && port(&authority).is_ok()).then_some(authority)
}
