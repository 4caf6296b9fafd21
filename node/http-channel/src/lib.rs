//! The channel protocol: many HTTP exchanges at once on one connection to a Wasm worker, with the frames of all of them in
//! few system calls.
//!
//! An exchange with a server is [a request and its response](plain). The Ingress proxy and other workers open such a channel
//! once the server has [offered](handshake::offer) it, and keep it in a [`ChannelSlot`].
//!
//! A filter's call of the next handler travels back on the proxy's own connection. The filter therefore needs no network
//! access, and cannot choose where a request goes:
//!
//! ```text
//! proxy ── the client's request ────────> worker
//! proxy <─ the request for the backend ── worker    (or the final response)
//! proxy ── the backend's response ──────> worker
//! proxy <─ the final response ─────────── worker    (or another request)
//! ```
//!
//! A message has a head, and can have the beginning of its body. Its sender keeps the rest until the receiver reads it, and
//! then sends as much as the receiver has given credit for. A worker can also name a body of the proxy that it has not
//! read, so a filter that only looks at headers moves no body. [`frame`] and [`message`] have the encoding.
//!
//! Forbidden here: opening connections and spawning tasks.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic, reason = "tests assert"))]

pub mod frame;
pub mod message;
pub mod handshake;
mod state;
mod body;
mod exchange;
pub mod plain;
mod connection;
mod slot;
#[cfg(test)]
mod tests;

pub use body::{IncomingBody, Probe};
pub use connection::{Connection, ConnectionError, Driver};
pub use exchange::{Content, Exchange, ExchangeError, Received};
pub use message::Head;
pub use slot::ChannelSlot;

/// The request header in which the proxy gives a filter the settings of the route.
pub const SETTINGS: http::HeaderName = http::HeaderName::from_static("bireme-filter-settings");

/// The request header with which the proxy allows a filter's worker to make a [`FinalCall`].
pub const REQUEST_ONLY: http::HeaderName = http::HeaderName::from_static("bireme-filter-request-only");

/// As an extension of a worker's request, makes it the last message of its exchange: the response goes to the client.
#[derive(Clone, Copy, Debug)]
pub struct FinalCall;

/// Maximum number of times that a filter can call the next handler for one request.
pub const CALLS_MAX: usize = 8;
