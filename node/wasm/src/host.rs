//! Host interfaces beyond WASI's own: one file for each, and the table that lists them.
//!
//! An interface is linked only for a component that imports it, whatever its grants: a call without a grant fails,
//! which guests can handle.

mod access_log;
mod config;
mod context;
mod logging;
mod secrets;
pub(crate) mod unimplemented;
mod variables;

mod key_value;
mod storage;

mod sql;

mod blobs;

pub(crate) mod messaging;

use wasmtime::Engine;
use wasmtime::component::{Component, InstancePre, Linker};

pub(crate) use access_log::AccessLog;
pub(crate) use context::{HostContext, open_backends};

use crate::worker::ComponentState;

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
    &[config::EARLIER_DRAFTS, logging::UNVERSIONED, secrets::VERSION_2],
    &[variables::SPIN_VARIABLES, variables::SPIN_VARIABLES_3],
    key_value::INTERFACES,
    sql::INTERFACES,
    blobs::INTERFACES,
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
pub(crate) fn is_prelinked(import: &str) -> bool {
    PRELINKED.iter().any(|interface| interface.provides(import))
}

/// Whether this interface is implemented for containers.
pub(crate) fn is_implemented(import: &str) -> bool {
    is_prelinked(import) || on_demand().any(|interface| interface.provides(import))
}

/// Adds the interfaces that every linker has.
pub(crate) fn prelink(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    PRELINKED.iter().try_for_each(|interface| (interface.link)(linker))
}

/// Whether an engine supports the on-demand interfaces among these imports. One for [`crate::Abi::Sync`] refuses an
/// interface that has an asynchronous function, even if the component imports only its other functions.
pub(crate) fn can_link(engine: &Engine, imports: &[String]) -> bool {
    let mut needed = on_demand().filter(|interface| imports.iter().any(|name| interface.provides(name)));
    needed.all(|interface| (interface.link)(&mut Linker::new(engine)).is_ok())
}

/// Links a container's component with `base` and with the further interfaces that it imports.
pub(crate) fn link(
    base: &Linker<ComponentState>,
    component: &Component,
) -> wasmtime::Result<InstancePre<ComponentState>> {
    let component_type = component.component_type();
    let imports = || component_type.imports(base.engine()).map(|(name, _)| name);
    let needed: Vec<_> = on_demand().filter(|interface| imports().any(|name| interface.provides(name))).collect();
    if needed.is_empty() && !imports().any(unimplemented::is_stubbed) {
        return base.instantiate_pre(component);
    }

    let mut linker = base.clone();
    needed.iter().try_for_each(|interface| (interface.link)(&mut linker))?;
    unimplemented::stub_imports(&mut linker, &component_type, unimplemented::is_stubbed)?;
    linker.instantiate_pre(component)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Abi, EngineKind, config};
    use crate::worker::component_linker;

    #[test]
    fn compatible_versions_share_a_key() {
        assert_eq!(compatibility_key("spin:sqlite/sqlite@3.1.0"), "spin:sqlite/sqlite@3");
        assert_eq!(compatibility_key("wasmcloud:messaging/types@0.2.1"), "wasmcloud:messaging/types@0.2");
        assert_eq!(compatibility_key("wasi:keyvalue/store@0.2.0-draft2"), "wasi:keyvalue/store@0.2.0-draft2");
        assert_eq!(compatibility_key("fermyon:spin/config"), "fermyon:spin/config");
        assert_eq!(compatibility_key("a:b/c@"), "a:b/c@");
    }

    #[test]
    fn each_row_links_the_interfaces_that_it_names_and_no_two_collide() {
        let engine = Engine::new(&config(EngineKind::Single, Abi::Async)).unwrap();
        let mut linker = component_linker(&engine).unwrap();
        for interface in on_demand() {
            (interface.link)(&mut linker).unwrap();
        }

        // Defining a name that is already linked fails.
        for name in PRELINKED.iter().chain(ON_DEMAND.iter().copied().flatten()).flat_map(|interface| interface.names) {
            assert!(linker.clone().root().func_wrap(name, |_, (): ()| Ok(())).is_err(), "{name} is not linked");
        }
    }
}
