//! Generates a component that exports some imports of another one, with functions that deny every call.
//!
//! The types come from the importer, so this works for any interface and version. A function returns an error, an empty
//! list or `none`. Without such a result it traps, and the backtrace names the function.

mod results;

use std::collections::BTreeMap;

use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, DataSection, EntityType, ExportKind, ExportSection, FunctionSection,
    ImportSection, InstructionSink, MemArg, MemArgTarget, MemorySection, MemoryType, Module, NameMap, NameSection,
    TypeSection, ValType,
};
use wit_component::{ComponentEncoder, DecodedWasm, StringEncoding, embed_component_metadata};
use wit_parser::abi::{AbiVariant, FlatTypes, WasmType};
use wit_parser::{
    Function, Handle, InterfaceId, Resolve, Type, TypeDefKind, TypeId, TypeOwner, WorldId, WorldItem, WorldKey,
};

use super::Cause;
use results::{Results, definition};

/// Binary logarithm of the size of a page.
const PAGE_BITS: i32 = 16;

/// Returns the component that denies the imports `denied` of `importer`.
pub(super) fn component(importer: &[u8], denied: &[String]) -> Result<Vec<u8>, Cause> {
    let DecodedWasm::Component(mut resolve, world) = wit_component::decode(importer)? else {
        return Err("it is a WIT package, not a component".into());
    };
    let imports = resolve.worlds[world].imports.clone();
    let exports = imports.into_iter().filter(|(key, _)| denied.contains(&resolve.name_world_key(key))).collect();
    let edited = &mut resolve.worlds[world];
    edited.exports = exports;
    // Interfaces stay, because exports can use their types. The encoder drops the imports that nothing needs.
    edited.imports.retain(|key, item| matches!(key, WorldKey::Interface(_)) || matches!(item, WorldItem::Type { .. }));

    let exports = &resolve.worlds[world].exports;
    let interfaces = exports.iter().filter_map(|(key, item)| match item {
        WorldItem::Interface { id, .. } => Some((*id, resolve.name_world_key(key))),
        _ => None,
    });
    let mut builder = ModuleBuilder {
        resolve: &resolve,
        exported: BTreeMap::from_iter(interfaces),
        results: Results::new(&resolve, world)?,
        world,
        intrinsics: Vec::new(),
        functions: Vec::new(),
    };
    for (key, item) in exports {
        let name = resolve.name_world_key(key);
        builder.results.deny(&name);
        match item {
            WorldItem::Interface { id, .. } => {
                resolve.interfaces[*id].functions.values().for_each(|function| builder.add(Some(&name), function));
            }
            WorldItem::Function(function) => builder.add(None, function),
            WorldItem::Type { .. } => {}
        }
    }

    let mut module = builder.finish()?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    Ok(ComponentEncoder::default().merge_imports_based_on_semver(false).module(&module)?.validate(true).encode()?)
}

/// The core module of the component.
struct ModuleBuilder<'a> {
    resolve: &'a Resolve,
    world: WorldId,
    /// The denied interfaces, with their names. The component defines their resources.
    exported: BTreeMap<InterfaceId, String>,
    results: Results<'a>,
    intrinsics: Vec<Intrinsic>,
    functions: Vec<ExportedFunction>,
}

/// An import that creates or drops a handle.
#[derive(PartialEq)]
struct Intrinsic {
    module: String,
    name: String,
    results: &'static [ValType],
}

struct ExportedFunction {
    name: String,
    params: Vec<ValType>,
    results: Vec<ValType>,
    body: wasm_encoder::Function,
}

impl ModuleBuilder<'_> {
    fn add(&mut self, interface: Option<&str>, function: &Function) {
        let signature = self.resolve.wasm_signature(self.world, AbiVariant::GuestExport, function);
        let mut body = wasm_encoder::Function::new([]);
        let code = &mut body.instructions();
        if !signature.indirect_params {
            self.drop_handles(function, code);
        }

        match function.result.map(|result| (result, definition(self.resolve, result))) {
            Some((result, _)) if signature.retptr => match self.results.add(result) {
                Some(result) => {
                    let has_name = function.params.first().is_some_and(|param| param.ty == Type::String);
                    if let Some(address) = result.name_at.filter(|_| has_name && !signature.indirect_params) {
                        for (local, offset) in [(0, 0), (1, 4)] {
                            code.i32_const(address).local_get(local).i32_store(MemArg {
                                offset,
                                align: 2,
                                target: MemArgTarget::Memory(0),
                                ordering: None,
                            });
                        }
                    }
                    code.i32_const(result.address)
                }
                None => code.unreachable(),
            },
            // An error without a payload.
            Some((_, Some(TypeDefKind::Result(_)))) => code.i32_const(1),
            // A constructor cannot fail, so the methods of its resource do.
            Some((_, Some(TypeDefKind::Handle(Handle::Own(resource))))) => match self.constructor(*resource) {
                Some(constructor) => code.i32_const(0).call(constructor),
                None => code.unreachable(),
            },
            _ => code.unreachable(),
        }
        .end();

        self.functions.push(ExportedFunction {
            name: function.legacy_core_export_name(interface).into_owned(),
            params: signature.params.iter().map(core_type).collect(),
            results: signature.results.iter().map(core_type).collect(),
            body,
        });
    }

    /// Drops the parameters that are handles of the host. A function cannot return while it borrows one, and the writer of a
    /// request's body would wait forever.
    fn drop_handles(&mut self, function: &Function, code: &mut InstructionSink<'_>) {
        let mut storage = [WasmType::I32; Resolve::MAX_FLAT_PARAMS];
        let mut flat = FlatTypes::new(&mut storage);
        for param in &function.params {
            let local = index(flat.to_vec().len());
            self.resolve.push_flat(self.world, &param.ty, &mut flat);

            if let Some(destructor) = self.destructor(param.ty) {
                code.local_get(local).call(destructor);
            } else if let Some(TypeDefKind::Option(handle)) = definition(self.resolve, param.ty)
                && let Some(destructor) = self.destructor(*handle)
            {
                code.local_get(local).if_(BlockType::Empty).local_get(local + 1).call(destructor).end();
            }
        }
    }

    /// Returns the function that drops a value of this type, if it is a handle of an imported resource.
    fn destructor(&mut self, handle: Type) -> Option<u32> {
        let TypeDefKind::Handle(Handle::Own(resource) | Handle::Borrow(resource)) = definition(self.resolve, handle)?
        else {
            return None;
        };
        let (owner, name) = self.resource(*resource).filter(|(owner, _)| !self.exported.contains_key(owner))?;
        let module = self.resolve.id_of(owner)?;
        Some(self.import(Intrinsic { module, name: format!("[resource-drop]{name}"), results: &[] }))
    }

    /// Returns the function that creates a handle, if the component defines the resource.
    fn constructor(&mut self, resource: TypeId) -> Option<u32> {
        let (owner, name) = self.resource(resource)?;
        let module = format!("[export]{}", self.exported.get(&owner)?);
        Some(self.import(Intrinsic { module, name: format!("[resource-new]{name}"), results: &[ValType::I32] }))
    }

    /// Returns the interface that defines a resource, and its name there.
    fn resource(&self, id: TypeId) -> Option<(InterfaceId, String)> {
        let resource = &self.resolve.types[id];
        match (&resource.kind, resource.owner) {
            (TypeDefKind::Type(Type::Id(original)), _) => self.resource(*original),
            (_, TypeOwner::Interface(owner)) => Some((owner, resource.name.clone()?)),
            _ => None,
        }
    }

    fn import(&mut self, intrinsic: Intrinsic) -> u32 {
        index(self.intrinsics.iter().position(|known| *known == intrinsic).unwrap_or_else(|| {
            self.intrinsics.push(intrinsic);
            self.intrinsics.len() - 1
        }))
    }

    fn finish(mut self) -> Result<Vec<u8>, Cause> {
        let data = self.results.finish();
        let size = i32::try_from(data.len())?;
        self.functions.push(allocator(size));

        // Each function has a type of its own, with the same index.
        let (mut types, mut imports) = (TypeSection::new(), ImportSection::new());
        for Intrinsic { module, name, results } in &self.intrinsics {
            imports.import(module, name, EntityType::Function(types.len()));
            types.ty().function([ValType::I32], results.iter().copied());
        }
        let (mut functions, mut exports, mut code) = (FunctionSection::new(), ExportSection::new(), CodeSection::new());
        let mut function_names = NameMap::new();
        for ExportedFunction { name, params, results, body } in self.functions {
            functions.function(types.len());
            exports.export(&name, ExportKind::Func, types.len());
            function_names.append(types.len(), &format!("{name} is not permitted"));
            code.function(&body);
            types.ty().function(params, results);
        }

        let (mut memories, mut segments, mut names) = (MemorySection::new(), DataSection::new(), NameSection::new());
        let minimum = (data.len() as u64 >> PAGE_BITS) + 1;
        memories.memory(MemoryType { minimum, maximum: None, memory64: false, shared: false, page_size_log2: None });
        exports.export("memory", ExportKind::Memory, 0);
        segments.active(0, &ConstExpr::i32_const(0), data);
        names.functions(&function_names);

        let mut module = Module::new();
        module.section(&types).section(&imports).section(&functions).section(&memories).section(&exports);
        module.section(&code).section(&segments).section(&names);
        Ok(module.finish())
    }
}

/// Returns the allocator of arguments. They all overwrite each other at `start`, because a function reads at most one.
fn allocator(start: i32) -> ExportedFunction {
    const SIZE: u32 = 3;
    const MISSING_PAGES: u32 = 4;

    let mut body = wasm_encoder::Function::new([(1, ValType::I32)]);
    let code = &mut body.instructions();
    code.local_get(SIZE).i32_const(start).i32_add().i32_const(PAGE_BITS).i32_shr_u().i32_const(1).i32_add();
    code.memory_size(0).i32_sub().local_tee(MISSING_PAGES).i32_const(0).i32_gt_s();
    code.if_(BlockType::Empty).local_get(MISSING_PAGES).memory_grow(0).drop().end();
    code.i32_const(start).end();
    ExportedFunction {
        name: "cabi_realloc".to_owned(),
        params: vec![ValType::I32; 4],
        results: vec![ValType::I32],
        body,
    }
}

fn core_type(flat: &WasmType) -> ValType {
    match flat {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => ValType::I32,
        WasmType::I64 | WasmType::PointerOrI64 => ValType::I64,
        WasmType::F32 => ValType::F32,
        WasmType::F64 => ValType::F64,
    }
}

/// Converts a position to an index. The validator refuses the module if it is too large.
fn index(position: usize) -> u32 {
    u32::try_from(position).unwrap_or(u32::MAX)
}
