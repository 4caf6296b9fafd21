//! Writes the sections of a component, and counts the items that are added between those of the original.

use wasm_encoder::{
    Alias, CanonicalFunctionSection, Component, ComponentAliasSection, ComponentExportKind, ComponentExportSection,
    ComponentSection, ComponentSectionId, ComponentTypeSection, ComponentValType, ExportKind, InstanceSection, Module,
    ModuleArg, ModuleSection, RawSection, ValType,
};

pub(super) use wasm_encoder::PrimitiveValType as Scalar;

use super::Export;

#[derive(Default)]
pub(super) struct ComponentWriter {
    component: Component,
    modules: u32,
    core_instances: u32,
    core_functions: u32,
}

/// The numbers of types and functions. Those are only appended, so the original's keep their indexes.
pub(super) struct Counts {
    pub(super) types: u32,
    pub(super) functions: u32,
}

/// Counts an item, and returns its index.
fn next(count: &mut u32) -> u32 {
    *count += 1;
    *count - 1
}

impl ComponentWriter {
    /// Adds a section that defines no core module, instance or function.
    pub(super) fn section(&mut self, section: &impl ComponentSection) {
        self.component.section(section);
    }

    pub(super) fn component(&mut self, bytes: &[u8]) {
        self.section(&RawSection { id: ComponentSectionId::Component.into(), data: bytes });
    }

    pub(super) fn module(&mut self, module: &Module) -> u32 {
        self.section(&ModuleSection(module));
        next(&mut self.modules)
    }

    pub(super) fn instantiate<S: AsRef<str>>(&mut self, module: u32, args: impl IntoIterator<Item = (S, u32)>) -> u32 {
        let args: Vec<_> = args.into_iter().map(|(name, instance)| (name, ModuleArg::Instance(instance))).collect();
        self.section(InstanceSection::new().instantiate(module, args));
        next(&mut self.core_instances)
    }

    /// Adds a core instance that only has these exports.
    pub(super) fn bundle<S: AsRef<str>>(&mut self, exports: impl IntoIterator<Item = (S, ExportKind, u32)>) -> u32 {
        self.section(InstanceSection::new().export_items(Vec::from_iter(exports)));
        next(&mut self.core_instances)
    }

    /// Adds a section with one core function.
    pub(super) fn core_function(&mut self, section: &impl ComponentSection) -> u32 {
        self.section(section);
        next(&mut self.core_functions)
    }

    /// Adds an alias, and returns its index if it is a function.
    pub(super) fn core_alias(&mut self, instance: u32, name: &str, kind: ExportKind) -> Option<u32> {
        if kind == ExportKind::Func {
            return Some(self.core_export(instance, name));
        }
        self.section(ComponentAliasSection::new().alias(Alias::CoreInstanceExport { instance, kind, name }));
        None
    }

    /// Returns a function of a core instance.
    pub(super) fn core_export(&mut self, instance: u32, name: &str) -> u32 {
        let alias = Alias::CoreInstanceExport { instance, kind: ExportKind::Func, name };
        self.core_function(ComponentAliasSection::new().alias(alias))
    }

    /// Defines a resource type, and returns the core functions that create and drop its handles.
    pub(super) fn private_resource(&mut self, counts: &mut Counts) -> [u32; 2] {
        self.section(ComponentTypeSection::new().resource(ValType::I32, None));
        let resource = next(&mut counts.types);
        [
            self.core_function(CanonicalFunctionSection::new().resource_new(resource)),
            self.core_function(CanonicalFunctionSection::new().resource_drop(resource)),
        ]
    }

    /// Returns the type of the owned handles of an instance's resource.
    pub(super) fn own_type(&mut self, instance: u32, name: &str, counts: &mut Counts) -> ComponentValType {
        let alias = Alias::InstanceExport { instance, kind: ComponentExportKind::Type, name };
        self.section(ComponentAliasSection::new().alias(alias));
        let mut section = ComponentTypeSection::new();
        section.defined_type().own(next(&mut counts.types));
        self.section(&section);
        ComponentValType::Type(next(&mut counts.types))
    }

    /// Lifts and exports a core function that takes a number.
    pub(super) fn export(&mut self, name: Export, function: u32, result: ComponentValType, counts: &mut Counts) {
        let mut section = ComponentTypeSection::new();
        section.function().params([("value", Scalar::U32)]).result(Some(result));
        self.section(&section);
        self.section(CanonicalFunctionSection::new().lift(function, next(&mut counts.types), []));
        self.export_last(name, counts);
    }

    /// Exports a function of an instance.
    pub(super) fn export_from(&mut self, instance: u32, inner: Export, name: Export, counts: &mut Counts) {
        let alias = Alias::InstanceExport { instance, kind: ComponentExportKind::Func, name: &inner.to_string() };
        self.section(ComponentAliasSection::new().alias(alias));
        self.export_last(name, counts);
    }

    /// Exports the function that has just been added. The export is a further one.
    fn export_last(&mut self, name: Export, counts: &mut Counts) {
        let (name, function) = (name.to_string(), next(&mut counts.functions));
        self.section(ComponentExportSection::new().export(name.as_str(), ComponentExportKind::Func, function, None));
        next(&mut counts.functions);
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.component.finish()
    }
}
