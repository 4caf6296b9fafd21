//! SPDY/3.1 as far as Kubernetes uses it: a connection on which the client opens streams, from either side.

mod connection;
mod dictionary;
mod flow_control;
pub mod frame;
pub mod headers;

pub(crate) use connection::{Stream, StreamGuard, StreamOpener, client_connection, server_connection};
pub(crate) use flow_control::FlowControl;

/// Violation of the protocol by the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The version is not 3.
    #[error("unsupported SPDY version")]
    UnsupportedVersion,
    /// A control frame is longer than [`frame::CONTROL_MAX`].
    #[error("control frame too long")]
    TooLong,
    /// A control frame ends before it is complete.
    #[error("control frame too short")]
    TooShort,
    /// A stream's id is 0, or not above the previous one.
    #[error("invalid stream id")]
    InvalidStream,
    /// Headers are not compressed correctly, or longer than [`headers::BLOCK_MAX`].
    #[error("header block too long or compressed incorrectly")]
    InvalidCompression,
    /// Lengths inside the headers are inconsistent.
    #[error("malformed header block")]
    InvalidHeaders,
}

impl From<ProtocolError> for std::io::Error {
    fn from(error: ProtocolError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}
