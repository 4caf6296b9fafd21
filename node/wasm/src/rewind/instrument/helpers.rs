//! The two modules that each part gets: a recorder, which its wrappers report to, and a restorer.

use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, EntityType, ExportKind, ExportSection, Function, FunctionSection, GlobalSection,
    GlobalType, ImportSection, InstructionSink, Module, TypeSection, ValType,
};

use super::module::ModuleState;
use ValType::{I32, I64};

/// Bits of the number of a resource type. The recorder has a 64-bit global for each, with one bit for each handle.
pub(super) const TYPE_BITS: u32 = 6;

/// Names under which the recorder, and the built-in functions for a resource type of the restorer's own, are imported.
pub(super) const RECORDER: &str = "recorder";
pub(super) const HANDLES: &str = "handles";

/// Exports of the recorder: a flag, `(handle, type)`, `(handle) -> type`, and a function that returns its argument.
pub(super) const HAS_CALLED: &str = "has-called";
pub(super) const RECORD: &str = "record";
pub(super) const TYPE_OF: &str = "type-of";
pub(super) const IDENTITY: &str = "identity";

/// Names in [`HANDLES`].
pub(super) const NEW: &str = "new";
pub(super) const DROP: &str = "drop";

/// Exports of the restorer.
pub(super) const SAVE: &str = "save";
pub(super) const RESTORE: &str = "restore";

/// A module that is being written. All imports must be added first.
#[derive(Default)]
pub(super) struct ModuleBuilder {
    types: TypeSection,
    imports: ImportSection,
    functions: FunctionSection,
    globals: GlobalSection,
    exports: ExportSection,
    code: CodeSection,
    /// Numbers of functions, globals and memories.
    counts: [u32; 3],
}

impl ModuleBuilder {
    pub(super) fn function_type(&mut self, params: &[ValType], results: &[ValType]) -> u32 {
        self.types.ty().function(params.iter().copied(), results.iter().copied());
        self.types.len() - 1
    }

    /// Imports a function, a global or a memory, and returns its index.
    pub(super) fn import(&mut self, module: &str, name: &str, ty: EntityType) -> u32 {
        self.imports.import(module, name, ty);
        self.next_index(ty)
    }

    /// Imports the recorder, and returns the indexes of [`HAS_CALLED`] and [`RECORD`].
    pub(super) fn import_recorder(&mut self) -> (u32, u32) {
        let record = EntityType::Function(self.function_type(&[I32, I32], &[]));
        (self.import(RECORDER, HAS_CALLED, mutable(I32).into()), self.import(RECORDER, RECORD, record))
    }

    fn next_index(&mut self, ty: EntityType) -> u32 {
        let count = match ty {
            EntityType::Global(_) => &mut self.counts[1],
            EntityType::Memory(_) => &mut self.counts[2],
            _ => &mut self.counts[0],
        };
        *count += 1;
        *count - 1
    }

    /// Defines a mutable global that starts as zero.
    fn global(&mut self, ty: ValType) -> u32 {
        let zero = match ty {
            I32 => ConstExpr::i32_const(0),
            I64 => ConstExpr::i64_const(0),
            ValType::F32 => ConstExpr::f32_const(0.0.into()),
            ValType::F64 => ConstExpr::f64_const(0.0.into()),
            ValType::V128 => ConstExpr::v128_const(0),
            ValType::Ref(reference) => ConstExpr::ref_null(reference.heap_type),
        };
        self.globals.global(mutable(ty), &zero);
        self.next_index(mutable(ty).into())
    }

    /// Defines and exports a function. `write` adds its instructions, without the final `end`.
    pub(super) fn function(
        &mut self,
        name: &str,
        ty: u32,
        locals: &[ValType],
        write: impl FnOnce(&mut InstructionSink),
    ) {
        let mut function = Function::new_with_locals_types(locals.iter().copied());
        write(&mut function.instructions());
        function.instructions().end();
        self.functions.function(ty);
        self.code.function(&function);
        let index = self.next_index(EntityType::Function(ty));
        self.exports.export(name, ExportKind::Func, index);
    }

    pub(super) fn finish(self) -> Module {
        let mut module = Module::new();
        module.section(&self.types).section(&self.imports).section(&self.functions).section(&self.globals);
        module.section(&self.exports).section(&self.code);
        module
    }
}

fn mutable(val_type: ValType) -> GlobalType {
    GlobalType { val_type, mutable: true, shared: false }
}

/// Pushes the number of the bit for the handle in a local. Shifts take it modulo 64.
fn push_bit_number(code: &mut InstructionSink, handle: u32) {
    code.local_get(handle).i32_const(1).i32_sub().i64_extend_i32_u();
}

/// Pushes the bit for the handle in a local.
fn push_bit(code: &mut InstructionSink, handle: u32) {
    push_bit_number(code.i64_const(1), handle);
    code.i64_shl();
}

pub(super) fn recorder() -> Module {
    let mut module = ModuleBuilder::default();
    let has_called = module.global(I32);
    module.exports.export(HAS_CALLED, ExportKind::Global, has_called);
    let planes: Vec<(i32, u32)> = (0..TYPE_BITS.cast_signed()).map(|bit| (bit, module.global(I64))).collect();

    let (handle, number, mask) = (0, 1, 2);
    let ty = module.function_type(&[I32, I32], &[]);
    module.function(RECORD, ty, &[I64], |code| {
        push_bit(code, handle);
        code.local_set(mask);
        for &(bit, plane) in &planes {
            code.global_get(plane).local_get(mask).i64_or();
            code.global_get(plane).local_get(mask).i64_const(-1).i64_xor().i64_and();
            code.local_get(number).i32_const(1 << bit).i32_and().select().global_set(plane);
        }
    });

    let ty = module.function_type(&[I32], &[I32]);
    module.function(TYPE_OF, ty, &[], |code| {
        code.i32_const(0);
        for &(bit, plane) in &planes {
            push_bit_number(code.global_get(plane), handle);
            code.i64_shr_u().i32_wrap_i64().i32_const(1).i32_and().i32_const(bit).i32_shl().i32_or();
        }
    });
    module.function(IDENTITY, ty, &[], |code| {
        code.local_get(handle);
    });
    module.finish()
}

/// Returns the restorer of core instances, which it imports under their positions. `arguments` has the numbers of the
/// resource types of the first handles of each call.
pub(super) fn restorer<'a>(instances: impl Iterator<Item = &'a ModuleState>, arguments: &[u32]) -> Module {
    let mut module = ModuleBuilder::default();
    let (has_called, record) = module.import_recorder();
    let [new, drop] = [(NEW, &[I32][..]), (DROP, &[])].map(|(name, results)| {
        let ty = module.function_type(&[I32], results);
        module.import(HANDLES, name, EntityType::Function(ty))
    });

    let (mut globals, mut memories) = (Vec::new(), Vec::new());
    for (position, state) in instances.enumerate() {
        for (name, ty) in state {
            let index = module.import(&position.to_string(), name, *ty);
            match ty {
                EntityType::Global(global) => globals.push((index, global.val_type)),
                _ => memories.push(index),
            }
        }
    }
    let copies: Vec<(u32, u32)> = globals.into_iter().map(|(global, ty)| (global, module.global(ty))).collect();
    let record_arguments = |code: &mut InstructionSink| {
        for (handle, number) in (1..).zip(arguments) {
            code.i32_const(handle).i32_const(number.cast_signed()).call(record);
        }
    };

    let (slots, handle, taken, is_pure) = (0, 1, 2, 3);
    let ty = module.function_type(&[I32], &[I32]);
    module.function(SAVE, ty, &[I32; 3], |code| {
        for &(global, copy) in &copies {
            code.global_get(global).global_set(copy);
        }
        record_arguments(code);
        code.global_get(has_called).i32_eqz().local_set(is_pure);

        // Takes free slots for as long as they come in order.
        code.block(BlockType::Empty).loop_(BlockType::Empty).local_get(taken).local_get(slots).i32_eq().br_if(1);
        code.i32_const(0).call(new).local_tee(handle).local_get(taken).i32_const(1).i32_add().i32_eq();
        code.if_(BlockType::Empty).local_get(handle).local_set(taken).br(1).end();
        code.local_get(handle).call(drop).i32_const(0).local_set(is_pure).end().end();

        // Freeing them in reverse leaves the table as it was.
        code.loop_(BlockType::Empty).local_get(taken).if_(BlockType::Empty).local_get(taken).call(drop);
        code.local_get(taken).i32_const(1).i32_sub().local_set(taken).br(1).end().end().local_get(is_pure);
    });

    let bits = 2;
    let ty = module.function_type(&[I32], &[I64]);
    module.function(RESTORE, ty, &[I32, I64], |code| {
        for &(global, copy) in &copies {
            code.global_get(copy).global_set(global);
        }
        // This makes Wasmtime read the size again.
        for &memory in &memories {
            code.i32_const(0).memory_grow(memory).drop();
        }

        // Takes free slots up to the last one, which ends the list unless the guest has used it.
        code.loop_(BlockType::Empty).i32_const(0).call(new).local_tee(handle);
        code.local_get(slots).i32_gt_u().if_(BlockType::Empty).unreachable().end();
        push_bit(code, handle);
        code.local_get(bits).i64_or().local_set(bits);
        code.local_get(handle).local_get(slots).i32_lt_u().br_if(0).end();

        // Frees them in descending order, and inverts the bits.
        code.loop_(BlockType::Empty);
        push_bit(code, handle);
        code.local_get(bits).i64_and().i64_const(0).i64_ne().if_(BlockType::Empty).local_get(handle).call(drop).end();
        push_bit(code, handle);
        code.local_get(bits).i64_xor().local_set(bits);
        code.local_get(handle).i32_const(1).i32_sub().local_tee(handle).br_if(0).end();

        record_arguments(code.local_get(bits).i64_eqz().if_(BlockType::Empty));
        code.end().local_get(bits);
    });
    module.finish()
}
