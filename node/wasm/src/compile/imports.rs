//! Changes to the imports of a component before it is compiled.

use std::borrow::Cow;
use std::collections::HashSet;

use wasm_encoder::reencode::{ReencodeComponent, RoundtripReencoder};
use wasm_encoder::{Component, ComponentImportSection, RawSection};
use wasm_host::interfaces::selects_backend;
use wasmparser::{ComponentImport, Parser, Payload};
use wasmtime::{Result, bail};

use crate::inspect::byte_range;

/// Gives named imports the names of their interfaces, so that they get the same grants and limits as other imports.
pub(super) fn prepare(bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
    let (mut sections, mut imports) = (Vec::new(), Vec::new());
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(bytes) {
        let payload = payload?;
        let is_outermost = depth == 0;
        match &payload {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if is_outermost => {
                imports.extend(section.clone().into_iter().collect::<wasmparser::Result<Vec<_>>>()?);
            }
            _ => {}
        }
        if is_outermost {
            sections.push(payload);
        }
    }
    if imports.iter().all(|import| interface_to_link(import).is_none()) {
        return Ok(bytes.into());
    }

    let mut names: HashSet<String> = imports.iter().map(|import| import.name.name.to_owned()).collect();
    let mut component = Component::new();
    for payload in sections {
        if let Payload::ComponentImportSection(section) = payload {
            let mut renamed = ComponentImportSection::new();
            for import in section {
                add_import(&mut renamed, &import?, &mut names)?;
            }
            component.section(&renamed);
        } else if let Some((id, range)) = payload.as_section() {
            component.section(&RawSection { id, data: &bytes[byte_range(range)] });
        }
    }
    Ok(component.finish().into())
}

/// Returns the interface of a named import, unless the linker needs its name.
fn interface_to_link<'a>(import: &ComponentImport<'a>) -> Option<&'a str> {
    import.name.implements.filter(|interface| !selects_backend(interface))
}

fn add_import(
    section: &mut ComponentImportSection,
    import: &ComponentImport<'_>,
    names: &mut HashSet<String>,
) -> Result<()> {
    let ty = RoundtripReencoder.component_type_ref(import.ty)?;
    let Some(interface) = interface_to_link(import) else {
        section.import(import.name, ty);
        return Ok(());
    };

    let name = match interface.split_once('@') {
        _ if !names.contains(interface) => interface.to_owned(),
        // Build metadata makes the name unique, and the linker ignores it, though only in a released version.
        Some((_, version)) if !version.contains(['-', '+']) => format!("{interface}+{}", names.len()),
        _ => bail!("{interface} has no released version, so it can be imported under only one name"),
    };
    section.import(name.as_str(), ty);
    names.insert(name);
    Ok(())
}
