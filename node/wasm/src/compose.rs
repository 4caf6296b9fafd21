//! Composition: one component out of several, in which exports of some satisfy imports of others.

mod denial;
mod isolated;
mod members;

use std_ext::error_chain;
use wac_graph::types::{ItemKind, Package, are_semver_compatible};
use wac_graph::{CompositionGraph, EncodeOptions, NodeId, PackageId};

use crate::inspect::inspect;
pub use isolated::compose_isolated;
pub use members::imports_of_dependencies;

/// Maximum number of dependencies in a composition.
pub const MAX_DEPENDENCIES: usize = 16;

/// Cause of an error, from the library that composes.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A component in a composition.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    /// Name in error messages.
    pub name: &'a str,
    /// The binary.
    pub bytes: &'a [u8],
    /// The only interface or package, without a version, whose imports it may satisfy; by default any.
    pub provides: Option<&'a str>,
}

/// Reason why components cannot be composed.
#[derive(Debug, thiserror::Error)]
pub enum ComposeError {
    /// There are too many dependencies.
    #[error("a component can be composed with at most {MAX_DEPENDENCIES} others")]
    TooMany,
    /// A part is no valid component.
    #[error("cannot compose {name}: {cause}")]
    Invalid {
        /// Name of the part.
        name: String,
        /// The cause.
        cause: Cause,
    },
    /// A dependency satisfies no import.
    #[error("{name} exports nothing that a component before it imports: it exports {exports}")]
    Unused {
        /// Name of the dependency.
        name: String,
        /// Its exports.
        exports: String,
    },
    /// An export has the name of an import, but another type.
    #[error("the export {interface} of {exporter} does not match the import of {importer}: {cause}")]
    Mismatch {
        /// Name of the import.
        interface: String,
        /// Name of the exporting part.
        exporter: String,
        /// Name of the importing part.
        importer: String,
        /// The cause.
        cause: Cause,
    },
    /// Middleware, or the component behind it, lacks the interface that connects them.
    #[error("{name} does not {direction} wasi:http/handler@0.3.0, which middleware needs: build it for WASI 0.3")]
    NoHandler {
        /// Name of the part.
        name: String,
        /// `import` or `export`.
        direction: &'static str,
    },
    /// The imports that a dependency does not inherit cannot be denied.
    #[error("cannot isolate {name} from the capabilities of its component: {}", error_chain(&**cause))]
    Isolate {
        /// Name of the dependency.
        name: String,
        /// The cause.
        cause: Cause,
    },
    /// The parts contradict each other, for example in the types of their remaining imports.
    #[error("cannot compose the components: {0}")]
    Encode(Cause),
}

impl ComposeError {
    fn unused(graph: &CompositionGraph, dependency: &Instance<'_>) -> Self {
        Self::Unused { name: dependency.part.name.to_owned(), exports: export_names(graph, dependency).join(", ") }
    }
}

/// An instance of a part.
#[derive(Clone, Copy)]
struct Instance<'a> {
    part: Part<'a>,
    package: PackageId,
    node: NodeId,
}

/// Composes `root` with its dependencies. The result has the exports of `root`.
///
/// Each import is satisfied by the first later dependency that exports it, so a list of middleware is a chain. All
/// other imports become imports of the result.
///
/// # Errors
/// A part is no component, satisfies no import, or does not match one.
pub fn compose(root: Part<'_>, dependencies: &[Part<'_>]) -> Result<Vec<u8>, ComposeError> {
    if dependencies.len() > MAX_DEPENDENCIES {
        return Err(ComposeError::TooMany);
    }

    let mut graph = CompositionGraph::new();
    let parts = std::iter::once(root).chain(dependencies.iter().copied());
    let instances = parts.map(|part| instantiate(&mut graph, part)).collect::<Result<Vec<_>, _>>()?;

    let mut used = Vec::new();
    for (at, importer) in instances.iter().enumerate() {
        if at > 0 && !used.contains(&importer.node) {
            return Err(ComposeError::unused(&graph, importer));
        }
        used.extend(connect(&mut graph, importer, &instances[at + 1..])?);
    }

    let exports = export_names(&graph, &instances[0]);
    encode(graph, &instances[0], &exports)
}

/// Returns the composition, with these exports of one instance.
fn encode(mut graph: CompositionGraph, instance: &Instance<'_>, exports: &[String]) -> Result<Vec<u8>, ComposeError> {
    for name in exports {
        let export = graph.alias_instance_export(instance.node, name).map_err(|error| encode_error(&error))?;
        graph.export(export, name).map_err(|error| encode_error(&error))?;
    }
    // The compiler validates the result, in its confined process.
    graph.encode(EncodeOptions { validate: false, ..EncodeOptions::default() }).map_err(|error| encode_error(&error))
}

fn instantiate<'a>(graph: &mut CompositionGraph, part: Part<'a>) -> Result<Instance<'a>, ComposeError> {
    let invalid = |cause: Cause| ComposeError::Invalid { name: part.name.to_owned(), cause };
    inspect(part.bytes).map_err(|error| invalid(error.into()))?;
    if crate::is_module(part.bytes) {
        return Err(invalid("it is a core module, not a component".into()));
    }

    let number = graph.packages().count();
    let package = Package::from_bytes(&format!("bireme:part{number}"), None, part.bytes, graph.types_mut());
    let package = package.map_err(|error| invalid(format!("{error:#}").into()))?;
    let package = graph.register_package(package).map_err(|error| invalid(error.into()))?;
    Ok(Instance { part, package, node: graph.instantiate(package) })
}

/// Satisfies the imports of an instance, and returns the exporters that it used.
fn connect(
    graph: &mut CompositionGraph,
    importer: &Instance<'_>,
    exporters: &[Instance<'_>],
) -> Result<Vec<NodeId>, ComposeError> {
    let mut used = Vec::new();
    for import in import_names(graph, importer) {
        let found =
            exporters.iter().find_map(|exporter| Some((exporter, find_export(graph, importer, exporter, &import)?)));
        let Some((exporter, export)) = found else { continue };

        satisfy(graph, importer, &import, exporter, &export)?;
        used.push(exporter.node);
    }
    Ok(used)
}

fn satisfy(
    graph: &mut CompositionGraph,
    importer: &Instance<'_>,
    import: &str,
    exporter: &Instance<'_>,
    export: &str,
) -> Result<(), ComposeError> {
    let mismatch = |error: &dyn std::error::Error| ComposeError::Mismatch {
        interface: import.to_owned(),
        exporter: exporter.part.name.to_owned(),
        importer: importer.part.name.to_owned(),
        cause: error_chain(error).into(),
    };
    let export = graph.alias_instance_export(exporter.node, export).map_err(|error| mismatch(&error))?;
    graph.set_instantiation_argument(importer.node, import, export).map_err(|error| mismatch(&error))
}

/// Returns the name of the export that may satisfy an import.
fn find_export(
    graph: &CompositionGraph,
    importer: &Instance<'_>,
    exporter: &Instance<'_>,
    import: &str,
) -> Option<String> {
    let interface = interface_of(graph, importer, import);
    let may_provide = |name| spin::names_import(name, import) || spin::names_import(name, interface);
    if !exporter.part.provides.is_none_or(may_provide) {
        return None;
    }

    let exports = &graph.types()[graph[exporter.package].ty()].exports;
    let exact = [import, interface].into_iter().find_map(|name| exports.get_key_value(name));
    let compatible = || exports.keys().find(|export| are_semver_compatible(export, interface));
    exact.map(|(name, _)| name).or_else(compatible).cloned()
}

/// Returns the name of an import, or the interface that it implements under a name of its own.
fn interface_of<'a>(graph: &'a CompositionGraph, importer: &Instance<'_>, import: &'a str) -> &'a str {
    match graph.types()[graph[importer.package].ty()].imports.get(import) {
        Some(ItemKind::Instance(id)) if !import.contains(':') => graph.types()[*id].id.as_deref().unwrap_or(import),
        _ => import,
    }
}

fn import_names(graph: &CompositionGraph, instance: &Instance<'_>) -> Vec<String> {
    graph.types()[graph[instance.package].ty()].imports.keys().cloned().collect()
}

fn export_names(graph: &CompositionGraph, instance: &Instance<'_>) -> Vec<String> {
    graph.types()[graph[instance.package].ty()].exports.keys().cloned().collect()
}

fn encode_error(error: &dyn std::error::Error) -> ComposeError {
    ComposeError::Encode(error_chain(error).into())
}

#[cfg(test)]
mod tests {
    use wasmtime::component::{Component, Linker};
    use wasmtime::{Engine, Store};

    use super::*;

    pub(super) const NEXT: &str = "example:math/next@1.0.0";

    /// Returns a component that exports `get`: ten times the result of its import, if it has one, plus `digit`.
    pub(super) fn component(import: Option<&str>, export: &str, digit: u32) -> Vec<u8> {
        let (outer, inner, call, argument) = match import {
            None => (String::new(), "", "i32.const 0", ""),
            Some(name) => (
                format!(
                    r#"(import "{name}" (instance $next (export "get" (func (result u32)))))
                    (core func $get (canon lower (func $next "get")))"#
                ),
                r#"(import "" "get" (func $get (result i32)))"#,
                "call $get",
                r#"(with "" (instance (export "get" (func $get))))"#,
            ),
        };
        let text = format!(
            r#"(component {outer}
            (core module $m {inner} (func (export "get") (result i32) {call} i32.const 10 i32.mul i32.const {digit} i32.add))
            (core instance $i (instantiate $m {argument}))
            (func $own (result u32) (canon lift (core func $i "get")))
            (instance $out (export "get" (func $own))) (export "{export}" (instance $out)))"#
        );
        wat::parse_str(text).unwrap()
    }

    fn check(parts: &[Vec<u8>]) -> Result<u32, String> {
        let names = ["a", "b", "c"];
        let parts: Vec<_> = parts.iter().zip(names).map(|(bytes, name)| Part { name, bytes, provides: None }).collect();
        Ok(get(&compose(parts[0], &parts[1..]).map_err(|error| error.to_string())?, NEXT))
    }

    /// Calls `get` in an exported interface.
    pub(super) fn get(composed: &[u8], interface: &str) -> u32 {
        let engine = Engine::default();
        let mut store = Store::new(&engine, ());
        let instance =
            Linker::new(&engine).instantiate(&mut store, &Component::new(&engine, composed).unwrap()).unwrap();
        let interface = instance.get_export_index(&mut store, None, interface);
        let get = instance.get_export_index(&mut store, interface.as_ref(), "get").unwrap();
        instance.get_typed_func::<(), (u32,)>(&mut store, get).unwrap().call(&mut store, ()).unwrap().0
    }

    #[test]
    fn dependencies_form_a_chain_in_their_order() {
        let middleware = |digit| component(Some(NEXT), NEXT, digit);
        assert_eq!(check(&[middleware(1), middleware(2), component(None, NEXT, 3)]), Ok(321));
        assert_eq!(check(&[middleware(1), component(None, "example:math/next@1.2.0", 7)]), Ok(71));
    }

    #[test]
    fn unsuitable_dependencies_are_refused_by_name() {
        let error = |dependency: Vec<u8>| check(&[component(Some(NEXT), NEXT, 1), dependency]).unwrap_err();
        assert_eq!(
            error(component(None, "example:math/next@2.0.0", 2)),
            "b exports nothing that a component before it imports: it exports example:math/next@2.0.0"
        );
        assert_eq!(
            error(wat::parse_str("(module)").unwrap()),
            "cannot compose b: it is a core module, not a component"
        );
        let empty =
            error(wat::parse_str(format!(r#"(component (instance $i) (export "{NEXT}" (instance $i)))"#)).unwrap());
        assert!(empty.starts_with(&format!("the export {NEXT} of b does not match the import of a: ")), "{empty}");
        assert!(empty.contains("`get`"), "{empty}");
    }
}
