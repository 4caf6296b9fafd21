//! The small types and system calls that both the Wasm engine and the control plane need to run a guest in another
//! process: the digest of its code, its secrets and allowed hosts, the channel for its output, and descriptor passing.
//!
//! This crate does not depend on the engine.

mod allowed_hosts;
mod digest;
mod secret;
mod stdio_channel;
mod sys;

pub use allowed_hosts::{AllowedHosts, HostPatternError};
pub use digest::{Digest, DigestError};
pub use secret::Secret;
pub use stdio_channel::{StdioChannel, StdioPacket};
pub use sys::{receive_with_fds, register_output, send_with_fds};
