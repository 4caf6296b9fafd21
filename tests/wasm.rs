//! WebAssembly containers, their host interfaces, and `bireme wasm`.

mod artifacts;
mod backends;
mod compiled_code;
mod composition;
pub(crate) mod default_store;
mod files;
mod grants;
mod http;
mod probes_and_hooks;
mod resource_limits;
mod rollout;
mod shared_process;
mod spin;
mod spin1;
mod spin_app;
mod spin_image;
mod store_commands;
mod store_upgrade;
pub(crate) mod templates;
mod triggers;
mod wasi;
mod websockets;
