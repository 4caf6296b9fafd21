//! The Wasm engine: inspecting artifacts, compiling them to native code, and the worker that runs it.
//!
//! Reading order: [`inspect`] parses an artifact without compiling it; [`compile`] compiles it in a confined child
//! process; [`cache`] stores the code and proves that this node compiled it; [`engine`] holds the configuration
//! that compiler and workers share; [`worker`] runs code in a process of its own, and [`plugins`] the components that
//! take part in the control plane. The interfaces that guests import are in the crate `wasm-host`.
//!
//! This crate knows no pod, image or registry. It forbids two things: compiling in a process that does anything else,
//! and loading native code that neither this node nor the owner of a trusted key compiled.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod inspect;

pub mod compile;

mod componentize;

mod compose;

pub mod cache;

pub mod engine;

mod linkers;
mod release_candidates;

pub mod plugins;

pub mod rewind;

mod sys;

mod tmp;

pub mod worker;

pub use cache::{Cache, CacheError, Digest, PublicKey, Signer, engine_fingerprint};
pub use compile::{COMPILE_ROLE, CompileError, CompileLimits, child_main, compile};
pub use componentize::{ConversionError, componentize, is_module, mark_as_component};
pub use compose::{ComposeError, MAX_DEPENDENCIES, Part, compose, compose_isolated, imports_of_dependencies};
pub use engine::{Compiler, EngineKind};
pub use inspect::{
    Artifact, InspectError, MissingImport, Unsupported, inspect, leading_imports, missing_imports, named_imports,
    unimplemented_imports, unprovided_imports,
};
pub use rewind::open_page_map;
pub use tmp::{TMP, needs_tmp};
pub use wasm_host::Abi;
pub use wasm_host::interfaces::unimplemented::{is_stubbed, stub_imports};
pub use wasm_primitives::{receive_with_fds, send_with_fds};
pub use wasm_types::{
    AccessKind, AccessList, AccessRecord, AccessReport, BackendSettings, BinaryFormat, EntryPoint, ExitReason,
    GrantSource, Grants, HttpRequestMetrics, LATENCY_BOUNDS, LISTEN_PREFIX, Preopen, Reuse, ReuseError, Secret,
    ServiceEndpoints, ServiceNames, WasmMetrics, WorkerExit, WorkerSpec, default_store,
};
pub use worker::link::{CallAnswer, FromWorker, Link, ToWorker};
pub use worker::{PreloadedEngines, Program, SpinProgram, prepare_mappings};
