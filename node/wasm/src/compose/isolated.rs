//! The composition of a Spin component with its dependencies and middleware, which get only what they inherit.
//!
//! Generated components satisfy all their other imports. The result needs nothing special from the host that runs it.

use spin::{Composition, Dependency, Inheritance, names_import};
use wac_graph::CompositionGraph;
use wac_graph::types::{ItemKind, Type, Types, are_semver_compatible};
use wasmparser::{ComponentAlias, ComponentExternalKind, ComponentInstance, ComponentTypeRef, Parser, Payload};

use super::{
    Cause, ComposeError, Instance, MAX_DEPENDENCIES, Part, denial, encode, export_names, find_export, import_names,
    instantiate, interface_of, satisfy,
};

/// The interface that middleware exports, and imports from the next handler.
const HANDLER: &str = "wasi:http/handler@0.3.0";

/// An instance of the component, of a dependency or of a middleware.
struct Member<'a> {
    instance: Instance<'a>,
    /// `None` for the component itself.
    dependency: Option<&'a Dependency<Vec<u8>>>,
    /// The imports that other members satisfy.
    connected: Vec<String>,
}

impl Member<'_> {
    fn inherits(&self) -> &Inheritance {
        self.dependency.map_or(&Inheritance::All, |dependency| &dependency.inherits)
    }
}

/// Composes a component of a Spin application. With middleware, the only export is the outermost handler.
///
/// # Errors
/// A part is no component, satisfies no import, does not match one, or cannot be isolated.
pub fn compose_isolated(component: &[u8], composition: &Composition<Vec<u8>>) -> Result<Vec<u8>, ComposeError> {
    if composition.len() > MAX_DEPENDENCIES {
        return Err(ComposeError::TooMany);
    }

    let mut graph = CompositionGraph::new();
    let root = Part { name: "the component", bytes: component, provides: None };
    let mut members =
        vec![Member { instance: instantiate(&mut graph, root)?, dependency: None, connected: Vec::new() }];
    for dependency in composition.dependencies.iter().chain(&composition.middleware) {
        let part =
            Part { name: &dependency.name, bytes: &dependency.source, provides: dependency.name.split('@').next() };
        members.push(Member {
            instance: instantiate(&mut graph, part)?,
            dependency: Some(dependency),
            connected: Vec::new(),
        });
    }

    let (inner, middleware) = members.split_at_mut(1 + composition.dependencies.len());
    connect_dependencies(&mut graph, inner)?;
    let mut entry = inner[0].instance;
    for member in middleware.iter_mut().rev() {
        let import = find_handler(import_names(&graph, &member.instance), &member.instance, "import")?;
        let export = find_handler(export_names(&graph, &entry), &entry, "export")?;
        satisfy(&mut graph, &member.instance, &import, &entry, &export)?;
        member.connected.push(import);
        entry = member.instance;
    }
    members.iter().try_for_each(|member| isolate(&mut graph, member))?;

    // Another entry point would let requests pass the middleware by.
    let mut exports = export_names(&graph, &entry);
    if !composition.middleware.is_empty() {
        exports = vec![find_handler(exports, &entry, "export")?];
    }
    let composed = encode(graph, &entry, &exports)?;
    check_arguments(&composed).map_err(ComposeError::Encode)?;
    Ok(composed)
}

/// Satisfies the imports of each member with the later ones, unless that would give it more than it inherits.
fn connect_dependencies(graph: &mut CompositionGraph, members: &mut [Member<'_>]) -> Result<(), ComposeError> {
    let mut used = Vec::new();
    let mut rest = members;
    while let [importer, exporters @ ..] = rest {
        if importer.dependency.is_some() && !used.contains(&importer.instance.node) {
            return Err(ComposeError::unused(graph, &importer.instance));
        }

        for import in import_names(graph, &importer.instance) {
            let mut permitted = exporters.iter().filter(|exporter| importer.inherits().includes(exporter.inherits()));
            let found = permitted
                .find_map(|exporter| Some((exporter.instance, export_for(graph, importer, exporter, &import)?)));
            let Some((exporter, export)) = found else { continue };

            satisfy(graph, &importer.instance, &import, &exporter, &export)?;
            importer.connected.push(import);
            used.push(exporter.node);
        }
        rest = exporters;
    }
    Ok(())
}

/// Returns the export with which a dependency satisfies an import.
fn export_for(graph: &CompositionGraph, importer: &Member<'_>, exporter: &Member<'_>, import: &str) -> Option<String> {
    let Some(Dependency { name, export: Some(export), .. }) = exporter.dependency else {
        return find_export(graph, &importer.instance, &exporter.instance, import);
    };
    let is_named = if name.contains('@') { name == import } else { names_import(name, import) };
    is_named.then(|| export.clone())
}

fn find_handler(names: Vec<String>, of: &Instance<'_>, direction: &'static str) -> Result<String, ComposeError> {
    let found = names.into_iter().find(|name| are_semver_compatible(name, HANDLER));
    found.ok_or_else(|| ComposeError::NoHandler { name: of.part.name.to_owned(), direction })
}

/// Satisfies the remaining imports that a member does not inherit with a component that denies every call.
fn isolate(graph: &mut CompositionGraph, member: &Member<'_>) -> Result<(), ComposeError> {
    if *member.inherits() == Inheritance::All {
        return Ok(());
    }
    let Instance { part, package, .. } = member.instance;
    let failed = |cause| ComposeError::Isolate { name: part.name.to_owned(), cause };

    let types = graph.types();
    let unconnected = types[graph[package].ty()].imports.iter().filter(|(name, _)| !member.connected.contains(name));
    let is_inherited = |name: &str| member.inherits().allows(interface_of(graph, &member.instance, name));
    let denied = unconnected.filter(|(name, kind)| !is_inherited(name) && !is_only_data(types, **kind));
    let denied: Vec<String> = denied.map(|(name, _)| name.clone()).collect();
    if denied.is_empty() {
        return Ok(());
    }

    let bytes = denial::component(part.bytes, &denied).map_err(failed)?;
    let denier = instantiate(graph, Part { name: "the adapter that denies access", bytes: &bytes, provides: None })?;
    denied.iter().try_for_each(|name| satisfy(graph, &member.instance, name, &denier, name))
}

/// Whether an import has nothing to call: it is a type, or an interface with only types of values.
fn is_only_data(types: &Types, kind: ItemKind) -> bool {
    match kind {
        ItemKind::Type(_) => true,
        ItemKind::Instance(id) => types[id].exports.values().all(|item| matches!(item, ItemKind::Type(Type::Value(_)))),
        _ => false,
    }
}

/// Checks that each part gets the host's interfaces under their own names. The encoder confuses imports that share a type,
/// so a dependency could get a denied interface under the name of an allowed one.
fn check_arguments(composed: &[u8]) -> Result<(), Cause> {
    // For each instance, its name if it is an import.
    let mut instances = Vec::new();
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(composed) {
        match payload? {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            Payload::ComponentImportSection(section) => {
                for import in section {
                    let import = import?;
                    instances
                        .extend(matches!(import.ty, ComponentTypeRef::Instance(_)).then_some(Some(import.name.name)));
                }
            }
            Payload::ComponentAliasSection(section) => {
                for alias in section {
                    if let ComponentAlias::InstanceExport { kind: ComponentExternalKind::Instance, .. } = alias? {
                        instances.push(None);
                    }
                }
            }
            Payload::ComponentInstanceSection(section) => {
                for instance in section {
                    check_instance(&instance?, &instances)?;
                    instances.push(None);
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_instance(instance: &ComponentInstance<'_>, instances: &[Option<&str>]) -> Result<(), Cause> {
    let ComponentInstance::Instantiate { args, .. } = instance else { return Ok(()) };
    for argument in args.iter().filter(|argument| argument.kind == ComponentExternalKind::Instance) {
        if let Some(Some(import)) = instances.get(argument.index as usize)
            && import.split('@').next() != argument.name.split('@').next()
        {
            return Err(format!("the imports {} and {import} share a type: give each its own", argument.name).into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
