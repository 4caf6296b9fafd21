//! Valid artifacts that workers do not run. They are refused by name, before anything is compiled.

use wasm_types::BinaryFormat;
use wasmparser::{Payload, TypeRef};

use super::Artifact;
use crate::release_candidates::released_name;

/// Import with which a module starts a thread.
const THREAD_SPAWN: &str = "wasi::thread-spawn";

/// Prefix of the handlers of Spin 1, in a module that should have embedded types.
const SPIN_1_HANDLERS: &[&str] = &["fermyon:spin/inbound-"];

/// Prefixes of the exports that are entry points, for servers and then for commands.
const ENTRY_POINTS: [&[&str]; 2] = [&["wasi:http/incoming-handler@", "wasi:http/handler@"], &["wasi:cli/run@"]];

/// Feature of an artifact that workers do not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// Shared memory, or the import that starts a thread.
    #[error(
        "the artifact uses threads (shared memory), which are not supported: build it for a target without threads, \
         such as wasm32-wasip2, or with the cooperative threads of WASI 0.3"
    )]
    Threads,
    /// This handler, in a module without embedded types.
    #[error(
        "the module exports {0}, but its `component-type` section is missing: build it without stripping custom sections"
    )]
    MissingTypes(String),
    /// A command of a Spin application that was built with this version of Clang.
    #[error(
        "the module was built with Clang {0}, whose wasi-libc corrupts the memory of a component: rebuild it with \
         wasi-sdk 19 or later, or with a current Rust or TinyGo"
    )]
    OldLibc(String),
    /// This entry point of a release candidate of WASI that Spin does not run either.
    #[error(
        "the component's entry point {0} belongs to a release candidate of WASI that is not supported: rebuild it \
         with an SDK for the released WASI 0.2 or 0.3"
    )]
    ReleaseCandidate(String),
}

/// Whether a section defines or imports a shared memory.
pub(super) fn has_shared_memory(payload: &Payload<'_>) -> wasmparser::Result<bool> {
    let mut found = false;
    match payload {
        Payload::MemorySection(section) => {
            for memory in section.clone() {
                found |= memory?.shared;
            }
        }
        Payload::ImportSection(section) => {
            for import in section.clone().into_imports() {
                found |= matches!(import?.ty, TypeRef::Memory(memory) if memory.shared);
            }
        }
        _ => {}
    }
    Ok(found)
}

/// Checks the names of the imports and exports.
pub(super) fn check_names(artifact: &Artifact) -> Result<(), Unsupported> {
    let exports = |prefixes: &'static [&'static str]| {
        artifact.exports.iter().filter(move |name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
    };

    if artifact.form == BinaryFormat::Module {
        if artifact.imports.iter().any(|name| name == THREAD_SPAWN) {
            return Err(Unsupported::Threads);
        }
        // Some have an empty `_start` too, and would look like commands that succeed.
        return exports(SPIN_1_HANDLERS).next().map_or(Ok(()), |name| Err(Unsupported::MissingTypes(name.clone())));
    }

    for prefixes in ENTRY_POINTS {
        if let Some(first) = exports(prefixes).next() {
            let is_supported = exports(prefixes).any(|name| !name.contains("-rc") || released_name(name).is_some());
            return if is_supported { Ok(()) } else { Err(Unsupported::ReleaseCandidate(first.clone())) };
        }
    }
    Ok(())
}
