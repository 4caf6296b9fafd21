//! Interfaces that workers provide, so that an image with a missing one is refused before it is compiled.
//!
//! File system, sockets, outgoing HTTP, configuration and secrets are always linked, and calls fail unless granted:
//! guests can handle that. Only an unknown interface cannot be linked.

use std::fmt;

use wasm_host::interfaces;
use wasm_host::interfaces::unimplemented::{belongs_to_application, is_stubbed};
use wasm_types::BinaryFormat;

use super::{Artifact, preview1};
use crate::release_candidates::is_renamed_import;

/// Packages with their interfaces.
type Interfaces = &'static [(&'static str, &'static [&'static str])];

/// Interfaces of `wasi:cli` in both versions.
const CLI: &[&str] = &[
    "environment",
    "exit",
    "stderr",
    "stdin",
    "stdout",
    "terminal-input",
    "terminal-output",
    "terminal-stderr",
    "terminal-stdin",
    "terminal-stdout",
];

/// Interfaces of WASI 0.2 that every worker links. The host's version satisfies any 0.2.x (WASI's rule for versions
/// below 0.3).
const INTERFACES_0_2: Interfaces = &[
    ("wasi:cli", CLI),
    ("wasi:clocks", &["monotonic-clock", "wall-clock"]),
    ("wasi:filesystem", &["preopens", "types"]),
    ("wasi:http", &["outgoing-handler", "types"]),
    ("wasi:io", &["error", "poll", "streams"]),
    ("wasi:random", &["insecure", "insecure-seed", "random"]),
    (
        "wasi:sockets",
        &["instance-network", "ip-name-lookup", "network", "tcp", "tcp-create-socket", "udp", "udp-create-socket"],
    ),
];

/// Interfaces of WASI 0.3 that every worker links, too.
const INTERFACES_0_3: Interfaces = &[
    ("wasi:cli", CLI),
    ("wasi:clocks", &["monotonic-clock", "system-clock"]),
    ("wasi:filesystem", &["preopens", "types"]),
    ("wasi:http", &["client", "handler", "types"]),
    ("wasi:random", &["insecure", "insecure-seed", "random"]),
    ("wasi:sockets", &["ip-name-lookup", "types"]),
];

/// Interfaces of WASI 0.3 that only define types, so there is nothing to link.
const TYPES_0_3: Interfaces = &[("wasi:cli", &["types"]), ("wasi:clocks", &["types"])];

/// All interfaces, by version prefix.
const WASI: [(&str, Interfaces); 3] = [("0.2.", INTERFACES_0_2), ("0.3.", INTERFACES_0_3), ("0.3.", TYPES_0_3)];

/// Prefix of the import through which middleware passes a request on.
pub(crate) const NEXT_HANDLER: &str = "wasi:http/handler@0.3.";

/// Prefix of the interfaces of plugins.
const PLUGIN_INTERFACES: &str = "bireme:";

/// Import that no worker can satisfy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingImport {
    /// Name in the artifact: `example:things/store@1.0.0`, `env::log`.
    pub name: String,
}

impl fmt::Display for MissingImport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Returns the imports that no worker can satisfy, in the artifact's order.
#[must_use]
pub fn missing_imports(artifact: &Artifact) -> Vec<MissingImport> {
    let missing = artifact.imports.iter().filter(|name| !is_linked(artifact.form, name));
    missing.map(|name| MissingImport { name: name.clone() }).collect()
}

/// Returns the imports that only composition can provide, in the artifact's order: the missing ones, and an
/// application's own ones that would link with functions that fail.
#[must_use]
pub fn unprovided_imports(artifact: &Artifact) -> Vec<String> {
    artifact
        .imports
        .iter()
        .filter(|name| !is_linked(artifact.form, name) || belongs_to_application(name))
        .cloned()
        .collect()
}

/// Returns the imports of other hosts' interfaces whose functions only return errors, in the artifact's order.
#[must_use]
pub fn unimplemented_imports(artifact: &Artifact) -> Vec<String> {
    let is_component = artifact.form == BinaryFormat::Component;
    artifact
        .imports
        .iter()
        .filter(|name| is_component && is_stubbed(name) && !is_renamed_import(name) && !belongs_to_application(name))
        .cloned()
        .collect()
}

fn is_linked(form: BinaryFormat, name: &str) -> bool {
    match form {
        BinaryFormat::Module => preview1::is_linked(name),
        // The adapter of a converted module provides these.
        BinaryFormat::Component if name.starts_with(preview1::PREVIEW1) => preview1::is_linked(name),
        BinaryFormat::Component => {
            is_wasi(name) || is_renamed_import(name) || interfaces::is_implemented(name) || is_stubbed(name)
        }
    }
}

/// Whether an interface belongs to WASI 0.3 or a candidate for it. Proposals such as `wasi:otel` have their own versions.
pub(super) fn is_of_wasi_0_3(name: &str) -> bool {
    let Some((package, rest)) = name.split_once('/') else { return false };
    rest.contains("@0.3.") && INTERFACES_0_3.iter().any(|(candidate, _)| *candidate == package)
}

/// Whether plugins have this interface, as containers do.
pub(crate) fn is_host_interface(name: &str) -> bool {
    is_wasi(name) || interfaces::is_prelinked(name)
}

/// Whether workers or plugins define this interface. A plugin's imports tell which version of its world it follows.
pub(super) fn is_own_interface(name: &str) -> bool {
    is_wasi(name) || interfaces::is_implemented(name) || name.starts_with(PLUGIN_INTERFACES)
}

/// Whether `package/interface@version` is one of WASI's own interfaces that workers link.
pub(crate) fn is_wasi(name: &str) -> bool {
    let Some((interface, version)) = name.split_once('@') else { return false };
    let Some((package, interface)) = interface.split_once('/') else { return false };

    WASI.iter().any(|(version_prefix, interfaces)| {
        let version_matches =
            version.strip_prefix(version_prefix).is_some_and(|patch| patch.bytes().all(|b| b.is_ascii_digit()));
        version_matches
            && interfaces.iter().any(|(candidate, members)| *candidate == package && members.contains(&interface))
    })
}

#[cfg(test)]
mod tests {
    use wasm_host::Abi;
    use wasm_host::component_linker;

    use super::*;
    use crate::engine::{EngineKind, config};

    /// Interfaces that other hosts provide.
    const UNSUPPORTED: [&str; 10] = [
        "wasi:cli/run@0.2.0",
        "wasi:clocks/timezone@0.2.0",
        "wasi:config/runtime@0.2.0-draft",
        "wasi:http/incoming-handler@0.2.0",
        "wasi:http/client@0.2.0",
        "wasi:keyvalue/store@0.2.0-draft",
        "wasi:logging/logging",
        "wasi:messaging/producer@0.2.0-draft",
        "wasi:tls/types@0.2.0-draft",
        "wasmcloud:secrets/store@1.0.0",
    ];

    #[test]
    fn each_row_links_the_interfaces_that_it_names_and_no_two_collide() {
        let engine = wasmtime::Engine::new(&config(EngineKind::Worker, Abi::Async)).unwrap();
        let mut linker = component_linker(&engine).unwrap();
        interfaces::add_to_linker(&mut linker, &interfaces::names()).unwrap();

        // Defining a name that is already linked fails.
        for name in interfaces::names() {
            assert!(linker.clone().root().func_wrap(name, |_, (): ()| Ok(())).is_err(), "{name} is not linked");
        }
    }

    #[test]
    fn known_interfaces_are_exactly_the_linked_ones() {
        let engine = wasmtime::Engine::new(&config(EngineKind::Worker, Abi::Async)).unwrap();
        let linker = component_linker(&engine).unwrap();
        // Defining a name that is already linked fails.
        let linked = |name: &str| linker.clone().root().func_wrap(name, |_, (): ()| Ok(())).is_err();
        for (version_prefix, interfaces) in WASI.into_iter().filter(|(_, interfaces)| *interfaces != TYPES_0_3) {
            for (package, interface) in
                interfaces.iter().flat_map(|(package, names)| names.iter().map(move |name| (package, name)))
            {
                let versioned = |patch: u8| format!("{package}/{interface}@{version_prefix}{patch}");
                assert!((0..=u8::MAX).any(|patch| linked(&versioned(patch))), "{} is not linked", versioned(0));
                assert!(is_host_interface(&versioned(0)));
            }
        }
        for name in UNSUPPORTED {
            assert_eq!(is_host_interface(name), linked(name), "{name}");
        }
    }
}
