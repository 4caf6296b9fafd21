//! Host interfaces beyond WASI's own: one file for each, and the table that lists them.
//!
//! An interface is linked only for a component that imports it, whatever its grants: a call without a grant fails,
//! which guests can handle.

mod access_log;
mod config;
mod context;
mod logging;
mod named_imports;
mod otel;
mod secrets;
pub mod spin_http;
mod tls;
pub mod unimplemented;
mod variables;
mod wasi_2023;

mod key_value;
mod storage;
mod store_files;

mod sql;

mod blobs;

mod llm;

pub mod messaging;

use wasmtime::Engine;
use wasmtime::component::{Component, InstancePre, Linker};

pub use access_log::AccessLog;
pub use context::HostContext;
pub(crate) use context::open_backends;
use named_imports::BackendInterface;
pub use named_imports::selects_backend;

use crate::ComponentState;

/// The WIT files of the unversioned package `fermyon:spin`. Modules for Spin 1 do not contain their types.
pub const SPIN_1_WIT: [&str; 3] = [
    include_str!("../wit/spin-1/spin-1.wit"),
    include_str!("../wit/key-value/deps/spin-key-value-1.wit"),
    include_str!("../wit/messaging/spin-redis-1.wit"),
];

/// Interfaces that are linked together.
pub(crate) struct HostInterface {
    /// Import names, each with the latest version that is implemented.
    names: &'static [&'static str],
    link: fn(&mut Linker<ComponentState>) -> wasmtime::Result<()>,
}

/// Interfaces that every linker has, including that of plugins.
const PRELINKED: [HostInterface; 3] = [config::WASI_CONFIG, logging::WASI_LOGGING, secrets::WASMCLOUD_SECRETS];

/// Interfaces of containers that are linked on demand, so that they cost other containers nothing.
const ON_DEMAND: &[&[HostInterface]] = &[
    wasi_2023::INTERFACES,
    &[config::EARLIER_DRAFTS, logging::UNVERSIONED, secrets::VERSION_2],
    &[variables::SPIN_VARIABLES, variables::SPIN_VARIABLES_3],
    &[spin_http::OUTBOUND],
    tls::INTERFACES,
    key_value::INTERFACES,
    sql::INTERFACES,
    blobs::INTERFACES,
    llm::INTERFACES,
    messaging::INTERFACES,
];

impl HostInterface {
    fn provides(&self, import: &str) -> bool {
        self.names.iter().any(|name| compatibility_key(name) == compatibility_key(import))
    }
}

/// Returns the part of an interface's name that all compatible versions share. A prerelease matches only itself.
fn compatibility_key(name: &str) -> &str {
    let Some((interface, version)) = name.split_once('@').filter(|(_, version)| !version.contains('-')) else {
        return name;
    };
    let parts = if version.starts_with("0.") { 2 } else { 1 };
    let length: usize = version.split('.').take(parts).map(|part| part.len() + 1).sum();
    &name[..interface.len() + length]
}

fn on_demand() -> impl Iterator<Item = &'static HostInterface> {
    ON_DEMAND.iter().copied().flatten()
}

/// Whether every linker has this interface.
pub fn is_prelinked(import: &str) -> bool {
    PRELINKED.iter().any(|interface| interface.provides(import))
}

/// Whether this interface is implemented for containers.
pub fn is_implemented(import: &str) -> bool {
    is_prelinked(import) || otel::provides(import) || on_demand().any(|interface| interface.provides(import))
}

/// Adds the interfaces that every linker has.
pub(crate) fn prelink(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    PRELINKED.iter().try_for_each(|interface| (interface.link)(linker))
}

/// Returns the import names of all interfaces in the table.
pub fn names() -> Vec<&'static str> {
    let prelinked = PRELINKED.iter().map(|interface| interface.names);
    prelinked.chain(on_demand().map(|interface| interface.names)).flatten().copied().collect()
}

/// Adds the on-demand interfaces among `imports`.
pub fn add_to_linker(linker: &mut Linker<ComponentState>, imports: &[&str]) -> wasmtime::Result<()> {
    needed_by(imports).try_for_each(|interface| (interface.link)(linker))
}

fn needed_by(imports: &[&str]) -> impl Iterator<Item = &'static HostInterface> {
    on_demand().filter(|interface| imports.iter().any(|name| interface.provides(name)))
}

/// Whether an engine supports the on-demand interfaces among these imports. One for [`crate::Abi::Sync`] refuses an
/// interface that has an asynchronous function, even if the component imports only its other functions.
pub fn can_link(engine: &Engine, imports: &[String]) -> bool {
    let imports: Vec<&str> = imports.iter().map(String::as_str).collect();
    add_to_linker(&mut Linker::new(engine), &imports).is_ok()
}

/// Links a container's component with `base` and with the further interfaces that it imports.
pub fn link(base: &Linker<ComponentState>, component: &Component) -> wasmtime::Result<InstancePre<ComponentState>> {
    let component_type = component.component_type();
    let imports: Vec<&str> = component_type.imports(base.engine()).map(|(name, _)| name).collect();
    let has_dynamic_types = imports.iter().any(|name| otel::provides(name) || unimplemented::is_stubbed(name));
    let named: Vec<(&str, &BackendInterface)> = component_type
        .imports(base.engine())
        .filter_map(|(label, import)| Some((label, BackendInterface::find(import.implements?)?)))
        .collect();
    if needed_by(&imports).next().is_none() && !has_dynamic_types && named.is_empty() {
        return base.instantiate_pre(component);
    }

    let mut linker = base.clone();
    add_to_linker(&mut linker, &imports)?;
    named.iter().try_for_each(|(label, interface)| interface.link_as(&mut linker, label))?;
    unimplemented::link_imports(&mut linker, &component_type, &otel::provides, otel::link_function)?;
    unimplemented::stub_imports(&mut linker, &component_type, unimplemented::is_stubbed)?;
    linker.instantiate_pre(component)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compatible_versions_share_a_key() {
        assert_eq!(compatibility_key("spin:sqlite/sqlite@3.1.0"), "spin:sqlite/sqlite@3");
        assert_eq!(compatibility_key("wasmcloud:messaging/types@0.2.1"), "wasmcloud:messaging/types@0.2");
        assert_eq!(compatibility_key("wasi:keyvalue/store@0.2.0-draft2"), "wasi:keyvalue/store@0.2.0-draft2");
        assert_eq!(compatibility_key("fermyon:spin/config"), "fermyon:spin/config");
        assert_eq!(compatibility_key("a:b/c@"), "a:b/c@");
    }
}
