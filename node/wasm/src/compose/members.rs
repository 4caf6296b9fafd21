//! The host's interfaces that the parts of a finished composition get.

use std::collections::BTreeSet;

use wasmparser::{
    BinaryReaderError, ComponentAlias, ComponentExternalKind, ComponentInstance, ComponentTypeRef, Parser, Payload,
};

/// An instance of the outermost component.
enum Entry<'a> {
    /// An import with this name.
    Import(&'a str),
    /// An export of the instance with this index.
    ExportOf(usize),
    /// A part, with the names and indices of the instances that it gets.
    Part(Vec<(&'a str, usize)>),
}

/// Returns the imports of a component that its dependencies get. With middleware, that is what any part gets, because the
/// binary does not say which of them is the component itself.
///
/// # Errors
/// The binary is invalid.
pub fn imports_of_dependencies(component: &[u8]) -> Result<BTreeSet<&str>, BinaryReaderError> {
    let (instances, exported) = read_instances(component)?;
    let owner = |mut index: usize| {
        // An instance only refers to earlier ones, unless the binary is invalid.
        while let Some(&Entry::ExportOf(of)) = instances.get(index)
            && of < index
        {
            index = of;
        }
        index
    };
    let import = |index: usize| match instances.get(owner(index)) {
        Some(Entry::Import(name)) => Some(*name),
        _ => None,
    };

    let root = exported.map(owner);
    let mut imports = BTreeSet::new();
    for (index, entry) in instances.iter().enumerate() {
        let Entry::Part(arguments) = entry else { continue };
        let is_middleware =
            arguments.iter().any(|(name, from)| name.starts_with("wasi:http/handler@") && import(*from).is_none());
        if root != Some(index) || is_middleware {
            imports.extend(arguments.iter().filter_map(|(_, from)| import(*from)));
        }
    }
    Ok(imports)
}

/// Reads the instances of the outermost component, and the index of the first one that it exports.
fn read_instances(component: &[u8]) -> Result<(Vec<Entry<'_>>, Option<usize>), BinaryReaderError> {
    let (mut instances, mut exported, mut depth) = (Vec::new(), None, 0_usize);
    for payload in Parser::new(0).parse_all(component) {
        match payload? {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            Payload::ComponentImportSection(section) => {
                for import in section {
                    let import = import?;
                    let is_instance = matches!(import.ty, ComponentTypeRef::Instance(_));
                    instances.extend(is_instance.then_some(Entry::Import(crate::inspect::interface_of(&import))));
                }
            }
            Payload::ComponentAliasSection(section) => {
                for alias in section {
                    if let ComponentAlias::InstanceExport {
                        kind: ComponentExternalKind::Instance,
                        instance_index,
                        ..
                    } = alias?
                    {
                        instances.push(Entry::ExportOf(instance_index as usize));
                    }
                }
            }
            Payload::ComponentInstanceSection(section) => {
                for instance in section {
                    instances.push(Entry::Part(instance_arguments(&instance?)));
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section {
                    let export = export?;
                    if export.kind == ComponentExternalKind::Instance {
                        exported.get_or_insert(export.index as usize);
                        instances.push(Entry::ExportOf(export.index as usize));
                    }
                }
            }
            _ => {}
        }
    }
    Ok((instances, exported))
}

fn instance_arguments<'a>(instance: &ComponentInstance<'a>) -> Vec<(&'a str, usize)> {
    let ComponentInstance::Instantiate { args, .. } = instance else { return Vec::new() };
    let instances = args.iter().filter(|argument| argument.kind == ComponentExternalKind::Instance);
    instances.map(|argument| (argument.name, argument.index as usize)).collect()
}
