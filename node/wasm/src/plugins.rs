//! Plugins of the control plane: components of the worlds in `wit/`.
//!
//! They run in a child process that holds no key and no file. [`child_main`] is that process, and [`protocol`] its
//! messages. The parent finds out with [`world_of`] which world a component has, compiles it as any other artifact, and
//! sends the child the code.

mod bindings;
mod call;
mod child;
mod cloud_call;
mod cluster;
mod confine;
mod frames;
mod http;
mod loaded;
mod objects;
pub mod protocol;
mod server_network;
mod state;
mod world;

pub use bindings::{admission, cloud, controller, scheduler};
pub use child::{CHILD_ROLE, child_main};
pub use frames::{FrameError, FrameReader, encode_frame, read_frame};
use state::PluginState;
pub use wasm_host::outgoing::{AllowedHosts, HostPatternError};
pub use world::{World, WorldError, world_of};
