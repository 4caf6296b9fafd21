//! Modules whose functions call imports of the component, and report that and the new handles to the recorder.
//!
//! The recorded type of a handle is only a hint, which Wasmtime checks when the host takes the handle.

use wasm_encoder::{
    BlockType, EntityType, FuncType, InstructionSink, MemArg, MemArgTarget, MemoryType, Module, ValType,
};
use wasmparser::component_types::ResourceId;

use super::count;
use super::helpers::ModuleBuilder;
use super::layout::{Contents, HandleLocation};

/// Name under which the wrapped functions and their memories are imported.
pub(super) const WRAPPED: &str = "wrapped";

/// Maximum depth of the lists whose handles are recorded.
const MAX_LIST_DEPTH: usize = 1;

/// A function that the component has lowered.
#[derive(Debug)]
pub(super) struct Lowered {
    pub(super) ty: FuncType,
    /// The places of handles in its result.
    pub(super) places: Vec<HandleLocation>,
    /// The component's index of the memory that has the result, at the address in the last parameter. Without one, the
    /// function returns a handle or has no places.
    pub(super) memory: Option<u32>,
}

/// Returns the name of a function, in the imports and exports of the wrappers.
pub(super) fn function_name(position: usize) -> String {
    position.to_string()
}

/// Returns the name under which the wrappers import a memory of the component.
pub(super) fn memory_name(index: u32) -> String {
    format!("memory{index}")
}

/// Returns the wrappers of functions. `memories` has all their memories, and `type_number` numbers resource types.
pub(super) fn wrappers(functions: &[Lowered], memories: &[u32], type_number: &dyn Fn(ResourceId) -> u32) -> Module {
    let mut module = ModuleBuilder::default();
    let (has_called, record) = module.import_recorder();
    for &memory in memories {
        let ty = MemoryType { minimum: 0, maximum: None, memory64: false, shared: false, page_size_log2: None };
        module.import(WRAPPED, &memory_name(memory), ty.into());
    }
    let import = |(position, function): (usize, &Lowered)| {
        let ty = module.function_type(function.ty.params(), function.ty.results());
        (ty, module.import(WRAPPED, &function_name(position), EntityType::Function(ty)))
    };
    let imports: Vec<(u32, u32)> = functions.iter().enumerate().map(import).collect();

    for (position, (function, (ty, import))) in functions.iter().zip(imports).enumerate() {
        let params = count(function.ty.params().len());
        module.function(&function_name(position), ty, &[ValType::I32; 2 * MAX_LIST_DEPTH], |code| {
            code.i32_const(1).global_set(has_called);
            for param in 0..params {
                code.local_get(param);
            }
            code.call(import);

            let memory = memories.iter().position(|memory| Some(*memory) == function.memory);
            if let Some(memory) = memory {
                let mut recording = Recording { code, memory: count(memory), record, type_number };
                recording.add(&function.places, params - 1, 0, MAX_LIST_DEPTH);
            } else if let [HandleLocation { contents: Contents::Handle(resource), .. }] = function.places[..] {
                code.local_tee(params).i32_const(type_number(resource).cast_signed()).call(record).local_get(params);
            }
        });
    }
    module.finish()
}

/// Writes the instructions that record the handles of a value in memory.
struct Recording<'a, 'b> {
    code: &'a mut InstructionSink<'b>,
    memory: u32,
    record: u32,
    type_number: &'a dyn Fn(ResourceId) -> u32,
}

impl Recording<'_, '_> {
    /// Adds the places at `start` from the address in the local `base`. Each level of lists uses the next two locals.
    fn add(&mut self, places: &[HandleLocation], base: u32, start: u32, list_depth: usize) {
        for HandleLocation { offset, contents } in places {
            let offset = start + offset;
            let at =
                MemArg { offset: offset.into(), align: 0, target: MemArgTarget::Memory(self.memory), ordering: None };
            match contents {
                Contents::Handle(resource) => {
                    let number = (self.type_number)(*resource).cast_signed();
                    self.code.local_get(base).i32_load(at).i32_const(number).call(self.record);
                }
                Contents::Case { bytes, case, places } => {
                    let code = self.code.local_get(base);
                    let code = match bytes {
                        1 => code.i32_load8_u(at),
                        2 => code.i32_load16_u(at),
                        _ => code.i32_load(at),
                    };
                    code.i32_const(case.cast_signed()).i32_eq().if_(BlockType::Empty);
                    self.add(places, base, offset, list_depth);
                    self.code.end();
                }
                Contents::List { stride, places } if list_depth > 0 => {
                    let (remaining, element) = (base + 1, base + 2);
                    self.code.local_get(base).i32_load(at).local_set(element);
                    self.code.local_get(base).i32_load(MemArg { offset: at.offset + 4, ..at }).local_tee(remaining);
                    self.code.if_(BlockType::Empty).loop_(BlockType::Empty);
                    self.add(places, element, 0, list_depth - 1);
                    self.code.local_get(element).i32_const(stride.cast_signed()).i32_add().local_set(element);
                    self.code.local_get(remaining).i32_const(1).i32_sub().local_tee(remaining).br_if(0).end().end();
                }
                Contents::List { .. } => {}
            }
        }
    }
}
