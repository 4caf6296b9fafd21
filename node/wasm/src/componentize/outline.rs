//! The names in a module, and those of the component that it becomes.

use std::collections::BTreeSet;

use std_ext::CollectBTree;
use wasmparser::{KnownCustom, Parser, Payload};

use super::{MARKER, allocator, spin1};

/// The export that the adapter for commands adds, in some compatible version.
const RUN: &str = "wasi:cli/run@0.2.0";

/// The only entry point that belongs to no interface.
const CRON_HANDLER: &str = "handle-cron-event";

/// The version of Clang in wasi-sdk 19. Before it, `malloc` also used the pages that an adapter had added to the memory.
const SAFE_CLANG: [u32; 3] = [15, 0, 7];

/// The parts of a module that decide whether and how it is converted.
#[derive(Default)]
pub(crate) struct ModuleOutline<'a> {
    imports: Vec<(&'a str, &'a str)>,
    exports: Vec<&'a str>,
    has_types: bool,
    is_marked: bool,
    clang_version: Option<&'a str>,
}

impl<'a> ModuleOutline<'a> {
    pub(crate) fn read(module: &'a [u8]) -> wasmparser::Result<Self> {
        let mut outline = Self::default();
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::ImportSection(section) => {
                    let names = section.into_imports().map(|import| import.map(|import| (import.module, import.name)));
                    outline.imports = names.collect::<Result<_, _>>()?;
                }
                Payload::ExportSection(section) => {
                    let names = section.into_iter().map(|export| export.map(|export| export.name));
                    outline.exports = names.collect::<Result<_, _>>()?;
                }
                Payload::CustomSection(section) => {
                    outline.has_types |= section.name().starts_with("component-type");
                    outline.is_marked |= section.name() == MARKER;
                    if let KnownCustom::Producers(fields) = section.as_known() {
                        let tools = fields.into_iter().map_while(Result::ok).flat_map(|field| field.values);
                        let clang = tools.map_while(Result::ok).find(|tool| tool.name == "clang");
                        outline.clang_version = clang.map(|tool| tool.version);
                    }
                }
                _ => {}
            }
        }
        Ok(outline)
    }

    /// Whether the module is converted before it is compiled. A command that needs only WASI preview 1 is not.
    pub(crate) fn runs_as_component(&self) -> bool {
        let needs_types = !self.is_command() || self.imports.iter().any(|(module, _)| module.contains(':'));
        self.is_marked || self.has_spin1_names() || (self.has_types && needs_types)
    }

    pub(super) fn has_spin1_names(&self) -> bool {
        let imports_one = self.imports.iter().any(|(module, _)| spin1::imported_interface(module).is_some());
        (imports_one && self.exports.contains(&allocator::REALLOC))
            || self.exports.iter().any(|name| spin1::export_name(name).is_some())
    }

    /// Whether `_start` is an entry point. TinyGo exports it from handlers too, where Spin never calls it.
    pub(super) fn is_command(&self) -> bool {
        let replaces_start =
            |name: &str| name.starts_with("fermyon:spin/inbound-") || name.starts_with("wasi:cli/run@0.2.");
        self.exports.contains(&"_start") && !self.exported_interfaces().any(replaces_start)
    }

    /// Returns the version of Clang if the module's `malloc` would overwrite the state of the adapter.
    pub(crate) fn unsafe_clang_version(&self) -> Option<&'a str> {
        // The adapter adds pages only if it cannot ask the module for memory.
        let has_allocator = self.exports.iter().any(|name| ["cabi_realloc", allocator::REALLOC].contains(name));
        let version = self.clang_version.filter(|_| !has_allocator && !self.has_types)?.split([' ', '-']).next()?;
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        ([numbers.next()??, numbers.next()??, numbers.next()??] < SAFE_CLANG).then_some(version)
    }

    /// Returns the imported interfaces, and `module::name` for all other functions.
    pub(crate) fn component_imports(&self) -> Vec<String> {
        let names = self.imports.iter().filter_map(|&(module, name)| match spin1::imported_interface(module) {
            Some(interface) => Some(interface.to_owned()),
            // Built-in functions of the component model.
            None if module.starts_with("[export]") || (module == "$root" && name.starts_with('[')) => None,
            None if module.contains(':') => Some(module.to_owned()),
            None => Some(format!("{module}::{name}")),
        });
        names.collect_btree::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the exported interfaces and entry points.
    pub(crate) fn component_exports(&self) -> Vec<String> {
        let cron = self.exports.contains(&CRON_HANDLER).then_some(CRON_HANDLER);
        let names: BTreeSet<_> =
            self.exported_interfaces().chain(cron).chain(self.is_command().then_some(RUN)).collect_btree();
        names.into_iter().map(str::to_owned).collect()
    }

    /// Reads the interfaces from names such as `[async-lift]wasi:http/handler@0.3.0#handle`.
    fn exported_interfaces(&self) -> impl Iterator<Item = &'a str> {
        let functions = self.exports.iter().filter(|name| !name.starts_with("cabi_post_"));
        functions.filter_map(|name| spin1::export_name(name).unwrap_or(name).split_once('#')?.0.rsplit(']').next())
    }
}
