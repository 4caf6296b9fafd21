//! Frames: the length of the payload (4 bytes), the kind (1), the number of a message (1), that of its exchange (8), and
//! the payload. Integers are big-endian. Each side numbers the messages that it sends in an exchange, from 0.
//!
//! A frame of an unknown kind is skipped, so later versions can add kinds that the receiver need not understand.

/// Size of a frame without its payload.
pub const HEADER_SIZE: usize = 14;
/// Maximum size of a payload: the proxy's limit for the head of a response, and room for what filters add.
pub const PAYLOAD_MAX: usize = 160 << 10;

/// Bytes that do not follow the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A frame is larger than [`PAYLOAD_MAX`], or has too many fields.
    #[error("a message has too many or too large headers")]
    TooLarge,
    /// A frame cannot be decoded.
    #[error("a frame is malformed")]
    Malformed,
    /// A frame is not allowed in this direction or at this time.
    #[error("a frame is out of place")]
    Unexpected,
    /// The peer ignores flow control.
    #[error("the peer has exceeded a limit of the connection")]
    Overrun,
}

/// The meaning of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A [message](crate::message) with the head of a request. From the proxy, it begins an exchange.
    Request = 1,
    /// A message with the head of a response. From the worker, it is the last message of its exchange.
    Response = 2,
    /// The receiver of a body accepts as many further bytes as the payload says (4 bytes).
    Credit = 3,
    /// A part of a body.
    Data = 4,
    /// The end of a body. A payload has its trailers.
    End = 5,
    /// The sender of a body cannot complete it.
    Abort = 6,
    /// The receiver of a body wants no more of it.
    Stop = 7,
    /// The end of an exchange and of all its bodies.
    Cancel = 8,
    /// The worker is stopping. It serves the exchanges that still arrive, and the proxy closes the connection after them.
    GoAway = 9,
    /// Any other kind.
    Unknown = 0,
}

impl Kind {
    const ALL: [Self; 9] = [
        Self::Request,
        Self::Response,
        Self::Credit,
        Self::Data,
        Self::End,
        Self::Abort,
        Self::Stop,
        Self::Cancel,
        Self::GoAway,
    ];
}

/// Identifies a message and its body among those of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId {
    /// The exchange.
    pub exchange: u64,
    /// The position among the messages of its sender in the exchange.
    pub number: u8,
}

impl MessageId {
    /// Returns the range with all messages of an exchange.
    pub(crate) fn all_of(exchange: u64) -> std::ops::RangeInclusive<Self> {
        Self { exchange, number: 0 }..=Self { exchange, number: u8::MAX }
    }
}

/// A frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Its meaning.
    pub kind: Kind,
    /// The message that it belongs to.
    pub id: MessageId,
    /// Its content.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Reads the first frame; `None` if it is incomplete.
    ///
    /// # Errors
    /// If it is too large.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Self>, ProtocolError> {
        let Some((header, rest)) = bytes.split_first_chunk::<HEADER_SIZE>() else { return Ok(None) };
        let [a, b, c, d, kind, number, exchange @ ..] = *header;
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > PAYLOAD_MAX {
            return Err(ProtocolError::TooLarge);
        }

        let kind = Kind::ALL.into_iter().find(|known| *known as u8 == kind).unwrap_or(Kind::Unknown);
        let id = MessageId { exchange: u64::from_be_bytes(exchange), number };
        Ok(rest.get(..length).map(|payload| Self { kind, id, payload }))
    }

    /// Returns the number of bytes of the encoded frame.
    #[must_use]
    pub fn size(&self) -> usize {
        HEADER_SIZE + self.payload.len()
    }
}

/// Appends a frame whose payload `fill` appends.
///
/// # Errors
/// If `fill` fails or the payload is too large. `output` is then unchanged.
pub fn write(
    output: &mut Vec<u8>,
    kind: Kind,
    id: MessageId,
    fill: impl FnOnce(&mut Vec<u8>) -> Result<(), ProtocolError>,
) -> Result<(), ProtocolError> {
    let start = output.len();
    output.extend_from_slice(&[0, 0, 0, 0, kind as u8, id.number]);
    output.extend_from_slice(&id.exchange.to_be_bytes());

    let length = fill(output).and_then(|()| {
        let length = output.len() - start - HEADER_SIZE;
        u32::try_from(length).ok().filter(|_| length <= PAYLOAD_MAX).ok_or(ProtocolError::TooLarge)
    });
    match length {
        Ok(length) => output[start..start + 4].copy_from_slice(&length.to_be_bytes()),
        Err(_) => output.truncate(start),
    }
    length.map(drop)
}
