//! The settings, grants, metrics and exit status of a Wasm container, which the agent, the runtime and workers exchange.
//!
//! This crate must not depend on the Wasm engine, so that a change to the engine does not rebuild the agent.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod access_record;
mod exit;
mod grants;
mod metrics;
mod reuse;
mod service_names;
mod spec;

pub use access_record::{AccessList, AccessRecord, AccessReport, LISTEN_PREFIX};
pub use backends::default_store;
pub use exit::{CODE_TRAP, ExitReason, WorkerExit, shortened};
pub use grants::{AccessKind, BackendSettings, GrantSource, Grants};
pub use metrics::{HttpRequestMetrics, LATENCY_BOUNDS, WasmMetrics};
pub use reuse::{Reuse, ReuseError};
pub use service_names::{ServiceEndpoints, ServiceNames};
pub use spec::{BinaryFormat, EntryPoint, FilterCallers, PROBE_HEADER, Preopen, WorkerSpec};
pub use wasm_primitives::Secret;
