//! Makes the allocator of a Spin 1 module usable in a component.
//!
//! Older toolchains wrap every export in calls of libc's constructors and destructors, which read the environment and
//! flush files. A component traps if it calls the host while the host allocates in it. `malloc` needs neither, and the
//! handler's own wrapper still runs both.

use std::ops::Range;

use wasmparser::{FunctionBody, Operator, Parser, Payload, TypeRef};

/// The export with which the host allocates.
pub(super) const REALLOC: &str = "canonical_abi_realloc";

/// Opcode of `nop`.
const NOP: u8 = 0x01;

/// Overwrites the allocator's calls of constructors and destructors.
pub(super) fn remove_constructor_calls(module: &mut [u8]) -> wasmparser::Result<()> {
    for call in constructor_calls(module)? {
        module[call].fill(NOP);
    }
    Ok(())
}

/// Finds the calls by their signature, which has neither parameters nor results: optimized modules have no names.
fn constructor_calls(module: &[u8]) -> wasmparser::Result<Vec<Range<usize>>> {
    let mut types = Vec::new();
    let mut function_types = Vec::new();
    let mut allocator = None;
    let mut next_function = 0;

    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::TypeSection(section) => types = section.into_iter_err_on_gc_types().collect::<Result<_, _>>()?,
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    if let TypeRef::Func(index) = import?.ty {
                        function_types.push(index);
                        next_function += 1;
                    }
                }
            }
            Payload::FunctionSection(section) => function_types.extend(section.into_iter().map_while(Result::ok)),
            Payload::ExportSection(section) => {
                allocator = section.into_iter().map_while(Result::ok).find(|export| export.name == REALLOC);
            }
            Payload::CodeSectionEntry(body) if allocator.is_some_and(|export| export.index == next_function) => {
                return outermost_calls(&body, |function| {
                    let signature = function_types.get(function as usize).and_then(|index| types.get(*index as usize));
                    signature.is_some_and(|it| it.params().is_empty() && it.results().is_empty())
                });
            }
            Payload::CodeSectionEntry(_) => next_function += 1,
            _ => {}
        }
    }
    Ok(Vec::new())
}

/// Returns the positions of the calls of selected functions that are outside all blocks.
fn outermost_calls(
    body: &FunctionBody<'_>,
    is_selected: impl Fn(u32) -> bool,
) -> wasmparser::Result<Vec<Range<usize>>> {
    let mut operators = body.get_operators_reader()?;
    let mut calls = Vec::new();
    let mut depth = 0_usize;

    while !operators.eof() {
        let start = operators.original_position();
        match operators.read()? {
            Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } => depth += 1,
            Operator::End => depth = depth.saturating_sub(1),
            Operator::Call { function_index } if depth == 0 && is_selected(function_index) => {
                calls.push(crate::inspect::byte_range(start..operators.original_position()));
            }
            _ => {}
        }
    }
    Ok(calls)
}
