//! Protobuf bodies as Go programs send them: an envelope with the kind, and in it the kind's message.
//!
//! One reader decodes all kinds by the field numbers of the schema table and returns the value that the object has in
//! JSON. The same numbers convert JSON responses for clients that accept only protobuf.
//!
//! Go writes every field that it does not hold by pointer, even if it is empty. Such empty fields are dropped here, as
//! Go's own JSON encoder does; see [`api::schema::FieldNumber::pointer`].

pub mod encode;
mod envelope;
mod message;
mod response;
mod scalar;
mod schema_union;
mod wire;

pub use envelope::Envelope;
pub use message::{DEPTH_MAX, VALUES_MAX, decode_message};
pub use response::{EncodeError, encode_response, encode_watch_events, has_message};
pub use wire::{DecodeError, DecodeProblem};

#[cfg(test)]
mod tests;
