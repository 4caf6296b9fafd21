//! Encoding of SPDY/3.1 frames.

use super::ProtocolError;
use super::headers::{self, Headers};

/// Length of a frame's header, in bytes.
pub const HEADER_LENGTH: usize = 8;
/// Longest control frame: a header block and the fields before it.
pub const CONTROL_MAX: usize = headers::BLOCK_MAX + 10;
const VERSION: u16 = 3;
const CONTROL: u32 = 1 << 31;
/// Flag: the sender sends no more on this stream.
const FIN: u8 = 1;
/// Id of the setting with a new stream's window.
const INITIAL_WINDOW_SIZE: u32 = 7;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const SETTINGS: u16 = 4;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;
const WINDOW_UPDATE: u16 = 9;

/// Reset reason: the stream is refused (section 2.6.3).
pub const REFUSED_STREAM: u32 = 3;

/// Header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameHeader {
    /// Data of a stream.
    Data {
        /// Stream.
        stream: u32,
        /// Whether it is the stream's last.
        last: bool,
        /// Bytes that follow.
        length: usize,
    },
    /// A control frame.
    Control {
        /// Frame type.
        kind: u16,
        /// Flags.
        flags: u8,
        /// Bytes that follow.
        length: usize,
    },
}

/// A control frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// Opens a stream.
    SynStream {
        /// Stream.
        stream: u32,
        /// Whether the sender will send no data.
        last: bool,
        /// Headers of the stream.
        headers: Headers,
    },
    /// Accepts a stream.
    SynReply {
        /// Stream.
        stream: u32,
        /// Headers of the reply.
        headers: Headers,
    },
    /// Closes a stream in both directions at once.
    RstStream {
        /// Stream.
        stream: u32,
        /// Reason code.
        reason: u32,
    },
    /// Settings, of which one is used here.
    Settings {
        /// Initial window of new streams.
        window: Option<u32>,
    },
    /// Has to be returned unchanged, unless it answers our own.
    Ping(u32),
    /// The sender accepts no more streams.
    GoAway,
    /// Further headers of a stream.
    Headers {
        /// Stream.
        stream: u32,
        /// Whether the sender sends no more on it.
        last: bool,
        /// The headers.
        headers: Headers,
    },
    /// Allows the receiver to send more.
    WindowUpdate {
        /// Stream, or 0 for the whole connection.
        stream: u32,
        /// Additional bytes.
        more: u32,
    },
}

impl FrameHeader {
    /// Parses a frame's header.
    ///
    /// # Errors
    /// Another version of SPDY, or a frame that is too long.
    pub fn parse(header: [u8; HEADER_LENGTH]) -> Result<Self, ProtocolError> {
        let [a, b, c, d, flags, e, f, g] = header;
        let length = u32::from_be_bytes([0, e, f, g]) as usize;
        let word = u32::from_be_bytes([a, b, c, d]);
        if word & CONTROL == 0 {
            return Ok(Self::Data { stream: word, last: flags & FIN != 0, length });
        }
        if u16::from_be_bytes([a & 0x7f, b]) != VERSION {
            return Err(ProtocolError::UnsupportedVersion);
        }
        if length > CONTROL_MAX {
            return Err(ProtocolError::TooLong);
        }
        Ok(Self::Control { kind: u16::from_be_bytes([c, d]), flags, length })
    }
}

/// Encodes the header of a data frame. `length` is below 2^24.
pub(crate) fn data_header(stream: u32, length: usize, last: bool) -> [u8; HEADER_LENGTH] {
    let [a, b, c, d] = stream.to_be_bytes();
    let [_, e, f, g] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [a, b, c, d, u8::from(last), e, f, g]
}

impl Frame {
    /// Parses a control frame; `None` for types that are not used here.
    ///
    /// # Errors
    /// The frame is too short, lacks a stream id, or has invalid headers.
    pub fn parse(
        kind: u16,
        flags: u8,
        body: &[u8],
        reader: &mut headers::Reader,
    ) -> Result<Option<Self>, ProtocolError> {
        let word = |at: usize| -> Result<u32, ProtocolError> {
            let bytes = body.get(at..).and_then(<[u8]>::first_chunk).ok_or(ProtocolError::TooShort)?;
            Ok(u32::from_be_bytes(*bytes))
        };
        let stream = || {
            word(0)
                .map(|word| word & !CONTROL)
                .and_then(|id| if id == 0 { Err(ProtocolError::InvalidStream) } else { Ok(id) })
        };
        let last = flags & FIN != 0;
        let mut headers = |at: usize| reader.read(body.get(at..).ok_or(ProtocolError::TooShort)?);
        Ok(Some(match kind {
            SYN_STREAM => Self::SynStream { headers: headers(10)?, stream: stream()?, last },
            SYN_REPLY => Self::SynReply { headers: headers(4)?, stream: stream()? },
            HEADERS => Self::Headers { headers: headers(4)?, stream: stream()?, last },
            RST_STREAM => Self::RstStream { stream: stream()?, reason: word(4)? },
            SETTINGS => Self::Settings { window: initial_window(body) },
            PING => Self::Ping(word(0)?),
            GOAWAY => Self::GoAway,
            WINDOW_UPDATE => Self::WindowUpdate { stream: word(0)? & !CONTROL, more: word(4)? & !CONTROL },
            _ => return Ok(None),
        }))
    }

    /// Encodes the frame.
    ///
    /// # Errors
    /// The headers are too long.
    pub fn write(&self, writer: &mut headers::Writer) -> Result<Vec<u8>, ProtocolError> {
        let (kind, last, body) = match self {
            Self::SynStream { stream, last, headers } => {
                // No associated stream, highest priority.
                (SYN_STREAM, *last, [&to_bytes([*stream]), [0; 6].as_slice(), &writer.write(headers)?].concat())
            }
            Self::SynReply { stream, headers } => {
                (SYN_REPLY, false, [to_bytes([*stream]), writer.write(headers)?].concat())
            }
            Self::Headers { stream, last, headers } => {
                (HEADERS, *last, [to_bytes([*stream]), writer.write(headers)?].concat())
            }
            Self::RstStream { stream, reason } => (RST_STREAM, false, to_bytes([*stream, *reason])),
            Self::Settings { window: None } => (SETTINGS, false, to_bytes([0])),
            Self::Settings { window: Some(window) } => (SETTINGS, false, to_bytes([1, INITIAL_WINDOW_SIZE, *window])),
            Self::Ping(id) => (PING, false, to_bytes([*id])),
            Self::GoAway => (GOAWAY, false, to_bytes([0, 0])),
            Self::WindowUpdate { stream, more } => (WINDOW_UPDATE, false, to_bytes([*stream, *more])),
        };
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let first_word = CONTROL | (u32::from(VERSION) << 16) | u32::from(kind);
        let flags = u32::from(if last { FIN } else { 0 }) << 24;
        Ok([to_bytes([first_word, flags | length]), body].concat())
    }
}

fn to_bytes<const N: usize>(words: [u32; N]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

/// Returns the initial window from a list of settings. Each has a byte of flags, an id and a value.
fn initial_window(body: &[u8]) -> Option<u32> {
    let (settings, _) = body.get(4..)?.as_chunks::<8>();
    let mut settings = settings.iter().map(|[_, a, b, c, d @ ..]| (u32::from_be_bytes([0, *a, *b, *c]), d));
    settings.find(|(id, _)| *id == INITIAL_WINDOW_SIZE).map(|(_, value)| u32::from_be_bytes(*value))
}
