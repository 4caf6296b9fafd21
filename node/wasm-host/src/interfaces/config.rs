//! `wasi:config`: the keys of granted ConfigMaps. Without a grant, the configuration is empty.
//!
//! All drafts have the same functions and types.

use wasm_types::AccessKind;
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower};

use super::HostInterface;
use super::context::HostContext;
use crate::ComponentState;

const LATEST: &[&str] = &["wasi:config/store@0.2.0-rc.1"];
const EARLIER: &[&str] =
    &["wasi:config/store@0.2.0-draft-2024-09-27", "wasi:config/store@0.2.0-draft", "wasi:config/runtime@0.2.0-draft"];

pub(super) const WASI_CONFIG: HostInterface = HostInterface { names: LATEST, link: |linker| link(linker, LATEST) };
pub(super) const EARLIER_DRAFTS: HostInterface = HostInterface { names: EARLIER, link: |linker| link(linker, EARLIER) };

#[derive(ComponentType, Lower)]
#[component(variant)]
#[allow(dead_code, reason = "the type must match the interface, although the values are in memory and no call fails")]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

fn link(linker: &mut Linker<ComponentState>, names: &[&str]) -> wasmtime::Result<()> {
    for name in names {
        let mut interface = linker.instance(name)?;
        interface.func_wrap("get", |store: StoreContextMut<'_, ComponentState>, (key,): (String,)| {
            Ok((Ok::<_, Error>(value(&store.data().host, &key)),))
        })?;
        interface.func_wrap("get-all", |store: StoreContextMut<'_, ComponentState>, (): ()| {
            Ok((Ok::<_, Error>(all_values(&store.data().host)),))
        })?;
    }
    Ok(())
}

/// Returns the value of a key.
pub(super) fn value(host: &HostContext, key: &str) -> Option<String> {
    let value = host.config.get(key);
    host.access.record(AccessKind::Config, key, value.is_some());
    value.cloned()
}

fn all_values(host: &HostContext) -> Vec<(String, String)> {
    let read = |(key, value): (&String, &String)| {
        host.access.record(AccessKind::Config, key, true);
        (key.clone(), value.clone())
    };
    host.config.iter().map(read).collect()
}
