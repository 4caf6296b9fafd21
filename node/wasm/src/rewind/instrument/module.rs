//! Exports for the state of a core module.

use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{EntityType, ExportKind, ExportSection, Module, RawSection};
use wasmparser::{FunctionBody, Operator, Payload, Validator};

use super::{EXPORT_PREFIX, InstrumentError, types_of};
use crate::inspect::byte_range;

/// The memories and mutable globals that a module defines, by the names under which it exports them.
pub(super) type ModuleState = Vec<(String, EntityType)>;

/// Copies a module, and adds the exports.
#[derive(Default)]
pub(super) struct ModuleRewriter {
    module: Module,
    state: ModuleState,
    /// `None` once it has been written.
    exports: Option<ExportSection>,
}

impl ModuleRewriter {
    /// Adds a payload that has been validated.
    pub(super) fn add(
        &mut self,
        payload: &Payload,
        bytes: &[u8],
        validator: &Validator,
    ) -> Result<(), InstrumentError> {
        let types = types_of(validator)?;
        match payload {
            Payload::MemorySection(section) => {
                for index in types.memory_count() - section.count()..types.memory_count() {
                    let ty = RoundtripReencoder.memory_type(types.memory_at(index))?;
                    if ty.shared || ty.memory64 {
                        return Err(InstrumentError::Unrestorable("a shared or 64-bit memory"));
                    }
                    self.export(ExportKind::Memory, index, ty.into());
                }
            }
            Payload::GlobalSection(section) => {
                let defined = types.global_count() - section.count()..types.global_count();
                for (index, ty) in defined.map(|index| (index, types.global_at(index))).filter(|(_, ty)| ty.mutable) {
                    if ty.content_type.is_reference_type() {
                        return Err(InstrumentError::Unrestorable("a mutable global with a reference"));
                    }
                    self.export(ExportKind::Global, index, RoundtripReencoder.global_type(ty)?.into());
                }
            }
            Payload::ExportSection(section) => {
                RoundtripReencoder.parse_export_section(self.exports.get_or_insert_default(), section.clone())?;
                self.write_exports();
                return Ok(());
            }
            Payload::StartSection { .. }
            | Payload::ElementSection(_)
            | Payload::DataCountSection { .. }
            | Payload::CodeSectionStart { .. }
            | Payload::DataSection(_) => self.write_exports(),
            Payload::CodeSectionEntry(body) => check_instructions(body)?,
            _ => {}
        }

        if let Some((id, range)) = payload.as_section() {
            self.module.section(&RawSection { id, data: bytes.get(byte_range(range)).unwrap_or_default() });
        }
        Ok(())
    }

    fn export(&mut self, kind: ExportKind, index: u32, ty: EntityType) {
        let name = format!("{EXPORT_PREFIX}{}", self.state.len());
        self.exports.get_or_insert_default().export(&name, kind, index);
        self.state.push((name, ty));
    }

    fn write_exports(&mut self) {
        if let Some(exports) = self.exports.take() {
            self.module.section(&exports);
        }
    }

    pub(super) fn finish(mut self) -> (Module, ModuleState) {
        self.write_exports();
        (self.module, self.state)
    }
}

/// Refuses the instructions that change a table or a segment.
fn check_instructions(body: &FunctionBody) -> Result<(), InstrumentError> {
    for operator in body.get_operators_reader()? {
        match operator? {
            Operator::TableSet { .. }
            | Operator::TableGrow { .. }
            | Operator::TableFill { .. }
            | Operator::TableCopy { .. }
            | Operator::TableInit { .. } => return Err(InstrumentError::Unrestorable("code that changes a table")),
            Operator::ElemDrop { .. } | Operator::DataDrop { .. } => {
                return Err(InstrumentError::Unrestorable("code that drops a segment"));
            }
            _ => {}
        }
    }
    Ok(())
}
