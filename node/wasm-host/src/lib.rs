//! The host side of a Wasm guest: the state of its store, and every interface that it can import.
//!
//! [`StoreFactory`] creates stores that enforce a container's grants and limits. [`component_linker`] provides WASI, and the
//! table in [`interfaces`] lists all other interfaces.
//!
//! This crate must not compile or load code, or decide when a guest runs: the crate `wasm` does that. Most of the machine
//! code here is wasmtime's glue for host functions. A unit test that creates a linker would compile all of it a second time,
//! so such tests belong in `wasm`.

#![allow(
    missing_debug_implementations,
    reason = "most types contain WASI contexts or connections, which have no Debug"
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod body_buffer;
mod environment;
pub mod files;
pub mod interfaces;
mod http_types;
mod linker;
pub mod memory_budget;
pub mod metrics;
pub mod outgoing;
pub mod output;
mod listen_scope;
mod service_sockets;
mod socket_permissions;
mod spin_grants;
mod state;
pub mod tracing;
pub mod wagi;

pub use linker::{Abi, add_preview0, component_linker, module_linker};
pub use spin_grants::ComponentGrants;
pub use state::{ComponentState, MAX_RESOURCES, ModuleState, StoreFactory};
