//! Interfaces that the SDKs of Spin and wasmCloud import and that are not implemented.
//!
//! Some SDKs import their whole world, so these interfaces must link. Their types come from the component itself. A
//! call returns an error that names the function, or traps with that message if the function has no such error.

use wasmtime::component::types::{self, ComponentFunc, ComponentItem};
use wasmtime::component::{Linker, LinkerInstance, ResourceType, Type, Val};

/// Prefixes of the names of such interfaces.
const PACKAGES: [&str; 9] = [
    "fermyon:spin/",
    "spin:",
    "wasmcloud:",
    "wasi:blobstore/",
    "wasi:config/",
    "wasi:keyvalue/",
    "wasi:messaging/",
    "wasi:nn/",
    "wasi:tls/",
];

/// The packages that wasmCloud's hosts provide. Its templates put the packages of applications into the same namespace.
const WASMCLOUD_PACKAGES: [&str; 8] =
    ["blobstore", "bus", "host", "keyvalue", "messaging", "postgres", "runtime", "secrets"];

/// Suffix of the release candidate of WASI 0.3, which Spin's world imports in addition to the release. The compiler
/// renames its implemented interfaces.
const RELEASE_CANDIDATE: &str = "@0.3.0-rc-2026-03-15";

/// Defines a function, given the name of its interface, its own name and its type.
type LinkFunction<T> = fn(&mut LinkerInstance<'_, T>, &str, &str, &ComponentFunc) -> wasmtime::Result<()>;

/// Resource of an interface that is not implemented. None is ever created.
struct NoResource;

/// Whether an import is linked although it is not implemented.
pub fn is_stubbed(import: &str) -> bool {
    let is_candidate = import.starts_with("wasi:") && import.ends_with(RELEASE_CANDIDATE);
    (is_candidate || PACKAGES.iter().any(|prefix| import.starts_with(prefix))) && !super::is_implemented(import)
}

/// Whether an import has wasmCloud's namespace, but is an application's own interface, which composition provides.
pub fn belongs_to_application(import: &str) -> bool {
    let package = import.strip_prefix("wasmcloud:").and_then(|name| name.split_once('/'));
    package.is_some_and(|(package, _)| !WASMCLOUD_PACKAGES.contains(&package))
}

/// Links those imports of a component that `is_stubbed` selects with functions that fail.
///
/// # Errors
/// The linker already has one of these functions.
pub fn stub_imports<T>(
    linker: &mut Linker<T>,
    component: &types::Component,
    is_stubbed: impl Fn(&str) -> bool,
) -> wasmtime::Result<()> {
    link_imports(linker, component, &is_stubbed, link_stub)
}

/// Links the selected imports of a component with the types that the component gives them.
pub(super) fn link_imports<T>(
    linker: &mut Linker<T>,
    component: &types::Component,
    is_selected: &dyn Fn(&str) -> bool,
    link_function: LinkFunction<T>,
) -> wasmtime::Result<()> {
    let engine = linker.engine().clone();
    let mut resources = Vec::new();
    for (interface, import) in component.imports(&engine) {
        let ComponentItem::ComponentInstance(instance) = import.ty else { continue };
        let mut stubs = if is_selected(interface) { Some(linker.instance(interface)?) } else { None };
        for (name, export) in instance.exports(&engine) {
            match (export.ty, &mut stubs) {
                // A resource belongs to the first interface that has it; later ones only refer to it.
                (ComponentItem::Resource(resource), stubs) if !resources.contains(&resource) => {
                    resources.push(resource);
                    if let Some(stubs) = stubs {
                        stubs.resource(name, ResourceType::host::<NoResource>(), |_, _| Ok(()))?;
                    }
                }
                (ComponentItem::ComponentFunc(function), Some(stubs)) => {
                    link_function(stubs, interface, name, &function)?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn link_stub<T>(
    stubs: &mut LinkerInstance<'_, T>,
    interface: &str,
    name: &str,
    function: &ComponentFunc,
) -> wasmtime::Result<()> {
    let message = message(interface, name);
    if function.async_() {
        stubs.func_new_concurrent(name, move |_, function, _, results| {
            Box::pin(std::future::ready(fail(&function, &message, results)))
        })
    } else {
        stubs.func_new(name, move |_, function, _, results| fail(&function, &message, results))
    }
}

pub(super) fn message(interface: &str, function: &str) -> String {
    format!("{interface}#{function} is not implemented by Bireme")
}

/// Makes a call return its error with this message, or trap if it has no error that can hold one.
pub(super) fn fail(function: &ComponentFunc, message: &str, results: &mut [Val]) -> wasmtime::Result<()> {
    let error = match function.results().next() {
        Some(Type::Result(result)) => result.err().and_then(|error| error_value(&error, message)),
        _ => None,
    };
    match (error, results) {
        (Some(error), [result]) => {
            *result = Val::Result(Err(Some(Box::new(error))));
            Ok(())
        }
        _ => Err(wasmtime::format_err!("{message}")),
    }
}

/// Returns a value of an error type that contains the message.
fn error_value(error: &Type, message: &str) -> Option<Val> {
    match error {
        Type::String => Some(Val::String(message.to_owned())),
        Type::Option(option) => Some(Val::Option(Some(Box::new(error_value(&option.ty(), message)?)))),
        Type::Variant(variant) => {
            // By convention, the last case is the most general one: `other`, `io`, `internal-error`.
            let cases = variant.cases().filter_map(|case| Some((case.name, error_value(&case.ty?, message)?)));
            let (name, value) =
                cases.max_by_key(|(name, _)| name.starts_with("other") || name.starts_with("runtime"))?;
            Some(Val::Variant(name.to_owned(), Some(Box::new(value))))
        }
        _ => None,
    }
}
