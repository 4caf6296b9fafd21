//! Modules for Spin 1, whose bindings come from wit-bindgen 0.2.
//!
//! They pass values as the canonical ABI does, but have other names for their functions, and contain no types. They also
//! expect the host to free their results. That is left out, because each instance handles only one request or message.

use std::collections::BTreeSet;

use wasm_encoder::{EntityType, ExportSection, ImportSection, Module, RawSection};
use wasm_host::interfaces::SPIN_1_WIT;
use wasmparser::{Parser, Payload};
use wit_component::StringEncoding;
use wit_parser::Resolve;

use super::Cause;

/// Returns the interface that a module of imports stands for.
pub(super) fn imported_interface(module: &str) -> Option<&'static str> {
    Some(match module {
        "key-value" => "fermyon:spin/key-value",
        "llm" => "fermyon:spin/llm",
        "outbound-mysql" => "fermyon:spin/mysql",
        "outbound-pg" => "fermyon:spin/postgres",
        "outbound-redis" => "fermyon:spin/redis",
        "spin-config" => "fermyon:spin/config",
        "sqlite" => "fermyon:spin/sqlite",
        "wasi-outbound-http" => "fermyon:spin/http",
        _ => return None,
    })
}

/// Returns the current name of a handler.
pub(super) fn export_name(name: &str) -> Option<&'static str> {
    match name {
        "handle-http-request" => Some("fermyon:spin/inbound-http#handle-request"),
        "handle-redis-message" => Some("fermyon:spin/inbound-redis#handle-message"),
        _ => None,
    }
}

/// Renames the imports and exports of a module, and embeds their types.
pub(super) fn modernize(module: &[u8]) -> Result<Vec<u8>, Cause> {
    let mut renamed = Module::new();
    let mut world = BTreeSet::new();

    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(section) => {
                let mut imports = ImportSection::new();
                for import in section.into_imports() {
                    let import = import?;
                    let interface = imported_interface(import.module);
                    let is_request = (import.module, import.name) == ("wasi-outbound-http", "request");
                    let name = if is_request { "send-request" } else { import.name };
                    imports.import(interface.unwrap_or(import.module), name, EntityType::try_from(import.ty)?);
                    world.extend(interface.map(|interface| format!("import {interface};")));
                }
                renamed.section(&imports);
            }
            Payload::ExportSection(section) => {
                let mut exports = ExportSection::new();
                for export in section {
                    let export = export?;
                    let name = export_name(export.name);
                    exports.export(name.unwrap_or(export.name), export.kind.into(), export.index);
                    world.extend(
                        name.and_then(|name| name.split_once('#')).map(|(interface, _)| format!("export {interface};")),
                    );
                }
                renamed.section(&exports);
            }
            other => {
                if let Some((id, range)) = other.as_section() {
                    renamed.section(&RawSection {
                        id,
                        data: module.get(crate::inspect::byte_range(range)).ok_or("the module is cut off")?,
                    });
                }
            }
        }
    }

    embed_world(renamed.finish(), &String::from_iter(world))
}

fn embed_world(mut module: Vec<u8>, items: &str) -> Result<Vec<u8>, Cause> {
    const HEADER: &str = "package fermyon:spin;";
    let mut resolve = Resolve::default();
    resolve.push_str("spin.wit", &format!("{HEADER}{}", SPIN_1_WIT.concat().replace(HEADER, "")))?;
    let package = resolve.push_str("module.wit", &format!("package bireme:spin; world module {{ {items} }}"))?;

    let world = resolve.select_world(&[package], None)?;
    wit_component::embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    Ok(module)
}
