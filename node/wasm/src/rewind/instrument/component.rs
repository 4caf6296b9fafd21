//! Copies one component, inserts the wrappers before the modules that use them, and appends the restorer.

use std::collections::BTreeSet;
use std::convert::Infallible;

use wasm_encoder::reencode::{self, Reencode, ReencodeComponent, RoundtripReencoder};
use wasm_encoder::{CanonicalFunctionSection, ComponentAliasSection, ComponentTypeSection, ExportKind, RawSection};
use wasmparser::component_types::{
    ComponentAnyTypeId, ComponentDefinedType, ComponentEntityType, ComponentValType, ResourceId,
};
use wasmparser::types::TypesRef;
use wasmparser::{
    CanonicalFunction, CanonicalOption, ComponentAlias, ComponentExternalKind, ComponentInstance,
    ComponentOuterAliasKind, ComponentTypeRef, ExternalKind, Instance, Payload, Validator,
};

use super::helpers::{self, TYPE_BITS};
use super::layout::Layout;
use super::module::{ModuleRewriter, ModuleState};
use super::wrappers::{self, Lowered};
use super::writer::{ComponentWriter, Counts, Scalar};
use super::{Export, InstrumentError, count, types_of};
use crate::inspect::byte_range;

/// Custom section with the names of a component's items, whose indexes change.
const NAME_SECTION: &str = "component-name";

/// A component with its additions.
pub(super) struct Rewritten {
    pub(super) bytes: Vec<u8>,
    /// Number of parts whose functions it exports.
    parts: usize,
}

#[derive(Default)]
pub(super) struct ComponentRewriter {
    writer: ComponentWriter,
    is_outermost: bool,
    /// The original's core modules, instances and functions, with their new indexes.
    modules: Vec<(u32, ModuleState)>,
    instances: Vec<CoreInstance>,
    functions: Vec<(u32, Option<Lowered>)>,
    /// The new index of each instance of a module, and the original index of the module.
    module_instances: Vec<(u32, usize)>,
    /// Number of parts of each nested component.
    components: Vec<usize>,
    /// The index of each instance of those, and its number of parts.
    component_instances: Vec<(u32, usize)>,
    /// The recorder's instance, which exists if this component is a part.
    recorder: Option<u32>,
    /// The resource types whose handles the host can take. Their numbers begin with one.
    resources: Vec<ImportedResource>,
    /// The numbers of the resource types of the handler's parameters.
    arguments: Vec<u32>,
    has_unwrapped_import: bool,
}

enum CoreInstance {
    /// A list of exports. It is written when it is first used, so that one module can wrap the functions of several.
    Delayed(Vec<(String, ExternalKind, u32)>),
    Written(u32),
}

struct ImportedResource {
    id: ResourceId,
    instance: u32,
    name: String,
}

impl Reencode for ComponentRewriter {
    type Error = Infallible;

    fn function_index(&mut self, index: u32) -> Result<u32, reencode::Error> {
        let (index, lowered) = &self.functions[index as usize];
        self.has_unwrapped_import |= lowered.is_some();
        Ok(*index)
    }
}

impl ReencodeComponent for ComponentRewriter {
    fn instance_index(&mut self, index: u32) -> u32 {
        self.write_instances(&[index]);
        match self.instances[index as usize] {
            CoreInstance::Written(index) => index,
            CoreInstance::Delayed(_) => unreachable!("it has just been written"),
        }
    }
}

impl ComponentRewriter {
    pub(super) fn outermost() -> Self {
        Self { is_outermost: true, ..Self::default() }
    }

    pub(super) fn add_module(&mut self, module: ModuleRewriter) {
        let (module, state) = module.finish();
        self.modules.push((self.writer.module(&module), state));
    }

    pub(super) fn add_component(&mut self, nested: &Rewritten) {
        self.writer.component(&nested.bytes);
        self.components.push(nested.parts);
    }

    /// Adds a payload that has been validated, so that its indexes are in range.
    pub(super) fn add(
        &mut self,
        payload: &Payload,
        bytes: &[u8],
        validator: &Validator,
    ) -> Result<(), InstrumentError> {
        let types = types_of(validator)?;
        match payload {
            Payload::InstanceSection(section) => {
                for instance in section.clone() {
                    self.add_core_instance(instance?);
                }
                return Ok(());
            }
            Payload::ComponentCanonicalSection(section) => {
                return section.clone().into_iter().try_for_each(|function| self.add_canonical(function?, types));
            }
            Payload::ComponentAliasSection(section) => {
                return section.clone().into_iter().try_for_each(|alias| self.add_alias(alias?));
            }
            Payload::ComponentTypeSection(section) => {
                for ty in section.clone() {
                    self.add_type(ty?)?;
                }
                return Ok(());
            }
            Payload::ComponentImportSection(section) => {
                let imports = section.clone().into_iter().map(|import| import.map(|import| import.ty));
                self.add_imports(&imports.collect::<Result<Vec<_>, _>>()?, types)?;
            }
            Payload::ComponentExportSection(section) => {
                section.clone().into_iter().try_for_each(|export| check_kind(export?.kind))?;
            }
            Payload::ComponentInstanceSection(section) => {
                for (index, instance) in (types.component_instance_count() - section.count()..).zip(section.clone()) {
                    self.add_component_instance(index, &instance?)?;
                }
            }
            Payload::ComponentStartSection { .. } => return Err(InstrumentError::Unrestorable("a start function")),
            Payload::CustomSection(section) if section.name() == NAME_SECTION => return Ok(()),
            _ => {}
        }

        if let Some((id, range)) = payload.as_section() {
            self.writer.section(&RawSection { id, data: bytes.get(byte_range(range)).unwrap_or_default() });
        }
        Ok(())
    }

    fn add_type(&mut self, ty: wasmparser::ComponentType) -> Result<(), InstrumentError> {
        let mut section = ComponentTypeSection::new();
        // Only a destructor is an index that changes. Other types have index spaces of their own.
        if matches!(ty, wasmparser::ComponentType::Resource { .. }) {
            self.parse_component_type(section.ty(), ty)?;
        } else {
            RoundtripReencoder.parse_component_type(section.ty(), ty)?;
        }
        self.writer.section(&section);
        Ok(())
    }

    fn add_imports(&mut self, imports: &[ComponentTypeRef], types: TypesRef) -> Result<(), InstrumentError> {
        imports.iter().try_for_each(|import| check_kind(import.kind()))?;
        if !self.is_outermost {
            return Ok(());
        }

        let instances = count(imports.iter().filter(|import| matches!(import, ComponentTypeRef::Instance(_))).count());
        for instance in types.component_instance_count() - instances..types.component_instance_count() {
            for (name, item) in &types[types.component_instance_at(instance)].exports {
                if let ComponentEntityType::Type { created: ComponentAnyTypeId::Resource(id), .. } = item.ty
                    && type_number(&self.resources, id.resource()) == 0
                    && self.resources.len() + 1 < 1 << TYPE_BITS
                {
                    self.resources.push(ImportedResource { id: id.resource(), instance, name: name.clone() });
                }
            }
        }
        Ok(())
    }

    fn add_component_instance(&mut self, index: u32, instance: &ComponentInstance) -> Result<(), InstrumentError> {
        match instance {
            ComponentInstance::Instantiate { component_index, args } => {
                self.component_instances.push((index, self.components[*component_index as usize]));
                args.iter().try_for_each(|argument| check_kind(argument.kind))
            }
            ComponentInstance::FromExports(exports) => exports.iter().try_for_each(|export| check_kind(export.kind)),
        }
    }

    fn add_alias(&mut self, alias: ComponentAlias) -> Result<(), InstrumentError> {
        match alias {
            ComponentAlias::CoreInstanceExport { kind, instance_index, name } => {
                let instance = self.instance_index(instance_index);
                let kind = RoundtripReencoder.export_kind(kind)?;
                self.functions.extend(self.writer.core_alias(instance, name, kind).map(|index| (index, None)));
                return Ok(());
            }
            ComponentAlias::InstanceExport { kind, .. } => check_kind(kind)?,
            ComponentAlias::Outer {
                kind: ComponentOuterAliasKind::CoreType | ComponentOuterAliasKind::Type, ..
            } => {}
            ComponentAlias::Outer { .. } => check_kind(ComponentExternalKind::Component)?,
        }
        self.writer.section(ComponentAliasSection::new().alias(RoundtripReencoder.component_alias(alias)?));
        Ok(())
    }

    fn add_canonical(&mut self, function: CanonicalFunction, types: TypesRef) -> Result<(), InstrumentError> {
        self.recorder();
        let lowered = match &function {
            CanonicalFunction::Lower { func_index, options } => Some(self.lowered(*func_index, options, types)?),
            CanonicalFunction::Lift { type_index, .. } => {
                self.find_arguments(types.component_any_type_at(*type_index), types);
                None
            }
            built_in if is_stateless(built_in) => None,
            _ => return Err(InstrumentError::Unrestorable("threads or backpressure")),
        };

        let is_core_function = !matches!(function, CanonicalFunction::Lift { .. });
        let mut section = CanonicalFunctionSection::new();
        self.parse_component_canonical(&mut section, function)?;
        if is_core_function {
            self.functions.push((self.writer.core_function(&section), lowered));
        } else {
            self.writer.section(&section);
        }
        Ok(())
    }

    /// Describes the next core function.
    fn lowered(&self, function: u32, options: &[CanonicalOption], types: TypesRef) -> Result<Lowered, InstrumentError> {
        let ty = types[types.core_function_at(count(self.functions.len()))].unwrap_func();
        // An asynchronous call can store its result after it has returned.
        let is_recorded = self.is_outermost && !options.contains(&CanonicalOption::Async);
        let result = types[types.component_function_at(function)].result.filter(|_| is_recorded);
        let places = result.map(|result| Layout::of(result, types).places).unwrap_or_default();
        let memory = options.iter().find_map(|option| match option {
            CanonicalOption::Memory(memory) if !places.is_empty() && ty.results().is_empty() => Some(*memory),
            _ => None,
        });
        Ok(Lowered { ty: RoundtripReencoder.func_type(ty.clone())?, places, memory })
    }

    /// Takes the first lifted function whose parameters are all owned handles for the handler.
    fn find_arguments(&mut self, ty: ComponentAnyTypeId, types: TypesRef) {
        let (ComponentAnyTypeId::Func(function), []) = (ty, &self.arguments[..]) else { return };
        let number = |(_, ty): &(_, ComponentValType)| match ty {
            ComponentValType::Type(id) if let ComponentDefinedType::Own(resource) = &types[*id] => {
                Some(type_number(&self.resources, resource.resource()))
            }
            _ => None,
        };
        self.arguments = types[function].params.iter().map(number).collect::<Option<_>>().unwrap_or_default();
    }

    fn add_core_instance(&mut self, instance: Instance) {
        self.recorder();
        let instance = match instance {
            Instance::FromExports(exports) => {
                CoreInstance::Delayed(exports.iter().map(|it| (it.name.to_owned(), it.kind, it.index)).collect())
            }
            Instance::Instantiate { module_index, args } => {
                self.write_instances(&args.iter().map(|argument| argument.index).collect::<Vec<_>>());
                let args: Vec<_> = args.iter().map(|it| (it.name, self.instance_index(it.index))).collect();
                let index = self.writer.instantiate(self.modules[module_index as usize].0, args);
                self.module_instances.push((index, module_index as usize));
                CoreInstance::Written(index)
            }
        };
        self.instances.push(instance);
    }

    /// Writes those of the original's instances that are delayed, with wrappers in the place of lowered functions.
    fn write_instances(&mut self, instances: &[u32]) {
        let delayed = instances.iter().filter_map(|index| match &self.instances[*index as usize] {
            CoreInstance::Delayed(exports) => Some(exports),
            CoreInstance::Written(_) => None,
        });
        let functions = delayed.flatten().filter(|(_, kind, _)| *kind == ExternalKind::Func);
        self.wrap(&functions.map(|(_, _, index)| *index as usize).collect());

        for instance in instances.iter().map(|index| *index as usize) {
            let CoreInstance::Delayed(exports) = &self.instances[instance] else { continue };
            let exports = exports.iter().map(|(name, kind, index)| match kind {
                ExternalKind::Func => (name.as_str(), ExportKind::Func, self.functions[*index as usize].0),
                other => (name.as_str(), ExportKind::from(*other), *index),
            });
            self.instances[instance] = CoreInstance::Written(self.writer.bundle(exports));
        }
    }

    /// Replaces those of the original's functions that are lowered by wrappers.
    fn wrap(&mut self, functions: &BTreeSet<usize>) {
        let take = |original: &usize| Some((*original, self.functions[*original].1.take()?));
        let (originals, lowered): (Vec<usize>, Vec<Lowered>) = functions.iter().filter_map(take).unzip();
        if lowered.is_empty() {
            return;
        }

        let memories = Vec::from_iter(lowered.iter().filter_map(|function| function.memory).collect::<BTreeSet<_>>());
        let module =
            self.writer.module(&wrappers::wrappers(&lowered, &memories, &|id| type_number(&self.resources, id)));
        let function = |(position, original): (usize, &usize)| {
            (wrappers::function_name(position), ExportKind::Func, self.functions[*original].0)
        };
        let memory = |index: &u32| (wrappers::memory_name(*index), ExportKind::Memory, *index);
        let wrapped = self.writer.bundle(originals.iter().enumerate().map(function).chain(memories.iter().map(memory)));

        let arguments = [(helpers::RECORDER, self.recorder()), (wrappers::WRAPPED, wrapped)];
        let instance = self.writer.instantiate(module, arguments);
        for (position, original) in originals.into_iter().enumerate() {
            self.functions[original].0 = self.writer.core_export(instance, &wrappers::function_name(position));
        }
    }

    fn recorder(&mut self) -> u32 {
        *self.recorder.get_or_insert_with(|| {
            let module = self.writer.module(&helpers::recorder());
            self.writer.instantiate(module, Vec::<(&str, u32)>::new())
        })
    }

    /// Appends the restorer and the exports. `validator` has not seen the component's end yet.
    pub(super) fn finish(mut self, validator: &Validator) -> Result<Rewritten, InstrumentError> {
        if self.has_unwrapped_import {
            return Err(InstrumentError::Unrestorable("an import that the engine calls"));
        }
        let types = types_of(validator)?;
        let mut counts = Counts { types: types.component_type_count(), functions: types.component_function_count() };

        let mut parts = 0;
        if let Some(recorder) = self.recorder {
            self.export_restorer(recorder, &mut counts);
            self.export_takers(recorder, &mut counts);
            parts += 1;
        }
        for (instance, nested_parts) in self.component_instances {
            for nested in 0..nested_parts {
                for export in [Export::Save, Export::Restore] {
                    self.writer.export_from(instance, export(nested), export(parts), &mut counts);
                }
                parts += 1;
            }
        }
        Ok(Rewritten { bytes: self.writer.finish(), parts })
    }

    fn export_restorer(&mut self, recorder: u32, counts: &mut Counts) {
        let states = self.module_instances.iter().map(|(_, module)| &self.modules[*module].1);
        let module = self.writer.module(&helpers::restorer(states, &self.arguments));
        let [new, drop] = self.writer.private_resource(counts);
        let handles =
            self.writer.bundle([(helpers::NEW, ExportKind::Func, new), (helpers::DROP, ExportKind::Func, drop)]);

        let instances = self.module_instances.iter().enumerate().map(|(at, (index, _))| (at.to_string(), *index));
        let others = [(helpers::RECORDER.to_owned(), recorder), (helpers::HANDLES.to_owned(), handles)];
        let restorer = self.writer.instantiate(module, instances.chain(others));

        let [save, restore] = [helpers::SAVE, helpers::RESTORE].map(|name| self.writer.core_export(restorer, name));
        self.writer.export(Export::Save(0), save, Scalar::Bool.into(), counts);
        self.writer.export(Export::Restore(0), restore, Scalar::U64.into(), counts);
    }

    fn export_takers(&mut self, recorder: u32, counts: &mut Counts) {
        if self.resources.is_empty() {
            return;
        }
        let [type_of, identity] = [helpers::TYPE_OF, helpers::IDENTITY].map(|it| self.writer.core_export(recorder, it));
        self.writer.export(Export::TypeOf, type_of, Scalar::U32.into(), counts);
        for (number, resource) in (1..).zip(&self.resources) {
            let own = self.writer.own_type(resource.instance, &resource.name, counts);
            self.writer.export(Export::Take(number), identity, own, counts);
        }
    }
}

fn type_number(resources: &[ImportedResource], id: ResourceId) -> u32 {
    resources.iter().position(|resource| resource.id == id).map_or(0, |position| count(position) + 1)
}

/// Refuses modules and components as values. The types of their imports would hide the added exports.
fn check_kind(kind: ComponentExternalKind) -> Result<(), InstrumentError> {
    match kind {
        ComponentExternalKind::Module | ComponentExternalKind::Component => {
            Err(InstrumentError::Unrestorable("a module or component that it passes on"))
        }
        _ => Ok(()),
    }
}

/// Whether a built-in function changes nothing that outlasts a task, apart from handles.
fn is_stateless(function: &CanonicalFunction) -> bool {
    use CanonicalFunction as F;

    matches!(
        function,
        F::ResourceNew { .. }
            | F::ResourceDrop { .. }
            | F::ResourceRep { .. }
            | F::TaskReturn { .. }
            | F::TaskCancel
            | F::ContextGet { .. }
            | F::ContextSet { .. }
            | F::ThreadYield
            | F::SubtaskDrop
            | F::SubtaskCancel { .. }
            | F::StreamNew { .. }
            | F::StreamRead { .. }
            | F::StreamWrite { .. }
            | F::StreamForward { .. }
            | F::StreamCancelRead { .. }
            | F::StreamCancelWrite { .. }
            | F::StreamDropReadable { .. }
            | F::StreamDropWritable { .. }
            | F::FutureNew { .. }
            | F::FutureRead { .. }
            | F::FutureWrite { .. }
            | F::FutureForward { .. }
            | F::FutureCancelRead { .. }
            | F::FutureCancelWrite { .. }
            | F::FutureDropReadable { .. }
            | F::FutureDropWritable { .. }
            | F::WaitableSetNew
            | F::WaitableSetWait { .. }
            | F::WaitableSetPoll { .. }
            | F::WaitableSetDrop
            | F::WaitableJoin
    )
}
