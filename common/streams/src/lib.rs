//! Sessions with processes and connections to ports, in every protocol that Kubernetes clients use, over any upgraded
//! connection.
//!
//! [`Negotiated`] selects the protocol from a request; [`serve_session`] and [`serve_port_forward`] serve it;
//! [`client`] is the client side. Idle streams hold no buffers, and a side that does not read slows the other one down.
//!
//! This crate knows neither pods nor runtimes, and depends on no other crate of ours.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

pub mod channels;
pub mod client;
mod disconnect;
mod exit_status;
mod negotiation;
mod port_forward;
mod serve;
mod session;
mod shared_buffer;
pub mod spdy;
mod stream;
#[cfg(test)]
mod test_client;
mod websocket;

pub use exit_status::SessionKind;
pub use negotiation::{Negotiated, NegotiationError};
pub use port_forward::{ConnectResult, PORTS_MAX, serve_port_forward};
pub use serve::serve_session;
pub use session::{Duplex, ExitFuture, Input, Output, Session, StreamOptions, TerminalSize};
