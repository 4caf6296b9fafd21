//! The separation of a pre-initialized component into its code and its initial memory.
//!
//! Such a component, as componentize-js builds it, is an interpreter with a snapshot of its memory. Its *template* has a
//! placeholder instead of the snapshot, so all programs for the same interpreter and world have the same one.

use wasm_encoder::{ConstExpr, DataCountSection, DataSection, MemorySection, RawSection, Section};
use wasmparser::{DataKind, MemoryType, Operator, Parser, Payload};

use crate::inspect::byte_range;

/// The byte of which a placeholder consists. The compiler would leave zeros out.
pub(crate) const PLACEHOLDER: u8 = 0xA5;

/// Minimum size of an artifact that is worth separating.
pub(crate) const ARTIFACT_MIN: u64 = 1 << 20;

/// The export of a module that Wizer has initialized. Its allocator tolerates a memory that has grown meanwhile.
const RESUME_EXPORT: &str = "wizer.resume";

/// The memory of a template is a multiple of this, so that snapshots of similar sizes share it.
const SIZE_STEP: u64 = 2 << 20;

/// Maximum size of that memory.
const MEMORY_MAX: u64 = 64 << 20;

/// Maximum depth of the nested components in which a snapshot is looked for.
const DEPTH_MAX: usize = 8;

const WASM_PAGE: u64 = 64 << 10;
const HEADER_SIZE: usize = 8;

/// A component without its snapshot, and the initial contents of its memory.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Separated<T> {
    pub(crate) template: T,
    pub(crate) memory: T,
}

impl<'a> Separated<&'a [u8]> {
    /// Reads the result of [`Separated::encode`].
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (rest, length) = bytes.split_last_chunk()?;
        let (template, memory) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
        Some(Self { template, memory })
    }
}

impl Separated<Vec<u8>> {
    /// Separates the first snapshot of a component; `None` if it has none, or is malformed.
    pub(super) fn of(component: &[u8]) -> Option<Self> {
        let mut memory = None;
        let template = Parser::is_component(component).then(|| copy_component(component, 0, &mut memory))??;
        Some(Self { template, memory: memory? })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [&self.template[..], &self.memory, &(self.template.len() as u64).to_le_bytes()].concat()
    }
}

/// Returns the sections of a module or component, without those inside of nested ones.
fn sections(bytes: &[u8]) -> Option<Vec<Payload<'_>>> {
    let (mut sections, mut depth) = (Vec::new(), 0_usize);
    for payload in Parser::new(0).parse_all(bytes) {
        let (payload, is_outermost) = (payload.ok()?, depth == 0);
        match payload {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            _ => {}
        }
        if is_outermost && payload.as_section().is_some() {
            sections.push(payload);
        }
    }
    Some(sections)
}

fn append(output: &mut Vec<u8>, section: &impl Section) {
    output.push(section.id());
    section.encode(output);
}

/// Copies a component, and moves its first snapshot to `memory` unless that has one.
fn copy_component(bytes: &[u8], depth: usize, memory: &mut Option<Vec<u8>>) -> Option<Vec<u8>> {
    let mut output = bytes.get(..HEADER_SIZE)?.to_vec();
    for payload in sections(bytes)? {
        let (id, range) = payload.as_section()?;
        let data = bytes.get(byte_range(range))?;
        let replaced = match payload {
            _ if memory.is_some() => None,
            Payload::ComponentSection { .. } if depth < DEPTH_MAX => copy_component(data, depth + 1, memory),
            Payload::ModuleSection { .. } => separate_module(data).map(|module| {
                *memory = Some(module.memory);
                module.template
            }),
            _ => None,
        };
        append(&mut output, &RawSection { id, data: replaced.as_deref().unwrap_or(data) });
    }
    Some(output)
}

fn separate_module(bytes: &[u8]) -> Option<Separated<Vec<u8>>> {
    let sections = sections(bytes)?;
    let original = snapshot_memory(&sections)?;
    let size = original.initial.checked_mul(WASM_PAGE).filter(|size| *size <= MEMORY_MAX)?;
    let rounded = size.next_multiple_of(SIZE_STEP);
    let (mut template, mut memory) = (bytes.get(..HEADER_SIZE)?.to_vec(), vec![0; usize::try_from(size).ok()?]);

    for payload in sections {
        match payload {
            Payload::MemorySection(_) => {
                let ty = wasm_encoder::MemoryType::from(MemoryType { initial: rounded / WASM_PAGE, ..original });
                append(&mut template, MemorySection::new().memory(ty));
            }
            Payload::DataCountSection { .. } => append(&mut template, &DataCountSection { count: 1 }),
            Payload::DataSection(segments) => {
                for segment in segments {
                    let segment = segment.ok()?;
                    let start = offset_of(&segment.kind)?;
                    memory.get_mut(start..)?.get_mut(..segment.data.len())?.copy_from_slice(segment.data);
                }
                let placeholder = vec![PLACEHOLDER; usize::try_from(rounded).ok()?];
                append(&mut template, DataSection::new().active(0, &ConstExpr::i32_const(0), placeholder));
            }
            payload => {
                let (id, range) = payload.as_section()?;
                append(&mut template, &RawSection { id, data: bytes.get(byte_range(range))? });
            }
        }
    }
    memory.resize(usize::try_from(rounded).ok()?, 0);
    Some(Separated { template, memory })
}

/// Returns the only memory of a pre-initialized module, if that is an ordinary one that can grow.
fn snapshot_memory(sections: &[Payload<'_>]) -> Option<MemoryType> {
    let (mut memories, mut is_snapshot, mut has_data) = (Vec::new(), false, false);
    for payload in sections {
        match payload {
            Payload::ImportSection(imports) => {
                for import in imports.clone().into_imports() {
                    (!matches!(import.ok()?.ty, wasmparser::TypeRef::Memory(_))).then_some(())?;
                }
            }
            Payload::MemorySection(section) => memories = section.clone().into_iter().collect::<Result<_, _>>().ok()?,
            Payload::ExportSection(exports) => {
                is_snapshot = exports.clone().into_iter().flatten().any(|export| export.name == RESUME_EXPORT);
            }
            Payload::DataSection(_) => has_data = true,
            _ => {}
        }
    }
    let [memory] = memories[..] else { return None };
    let is_ordinary = !memory.memory64 && !memory.shared && memory.page_size_log2.is_none() && memory.maximum.is_none();
    (is_snapshot && has_data && is_ordinary).then_some(memory)
}

/// Returns the constant offset of an active segment.
fn offset_of(kind: &DataKind<'_>) -> Option<usize> {
    let DataKind::Active { memory_index: 0, offset_expr } = kind else { return None };
    let mut operators = offset_expr.get_operators_reader();
    match (operators.read().ok()?, operators.read().ok()?) {
        (Operator::I32Const { value }, Operator::End) => usize::try_from(value.cast_unsigned()).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn separate(memory: &str, data: &str) -> Option<Separated<Vec<u8>>> {
        let module = format!(r#"(core module (memory {memory}) (func (export "wizer.resume")) {data})"#);
        Separated::of(&wat::parse_str(format!("(component (core module) (component {module}))")).unwrap())
    }

    #[test]
    fn snapshots_of_similar_sizes_have_the_same_template() {
        let first = separate("3", r#"(data (i32.const 5) "abc") (data (i32.const 6) "d")"#).unwrap();
        let second = separate("32", r#"(data (i32.const 2000000) "e")"#).unwrap();
        wasmparser::validate(&first.template).unwrap();
        assert!(first.template == second.template);
        assert_eq!((&first.memory[4..9], first.memory.len()), (&b"\0adc\0"[..], 2 << 20));
        assert!(separate("33", r#"(data (i32.const 5) "abc")"#).unwrap().template != first.template);
    }

    #[test]
    fn other_memories_and_segments_are_left_alone() {
        for (memory, data) in [
            ("1", r#"(data "passive")"#),
            ("1", r#"(data (i32.const 65535) "beyond")"#),
            ("1", r#"(data (i32.add (i32.const 1) (i32.const 1)) "computed")"#),
            ("1 1", r#"(data (i32.const 0) "a")"#),
            ("i64 1", r#"(data (i64.const 0) "a")"#),
            ("1025", r#"(data (i32.const 0) "a")"#),
            ("1", r#"(memory 1) (data (i32.const 0) "a")"#),
            ("1", ""),
        ] {
            assert!(separate(memory, data).is_none(), "{memory} {data}");
        }
    }
}
