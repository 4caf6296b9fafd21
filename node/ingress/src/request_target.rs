//! Percent-encodes the bytes of an HTTP/1 request target that nginx accepts and [`http::Uri`] cannot hold, such as the
//! quotes of `?filter={"a":1}`, before hyper parses the request.
//!
//! Changing a byte of a body would shift the boundaries of requests, so this module never interprets a header. It stops
//! at the end of each head, and hyper, which has then parsed the head, tells it the length of the body. Without that
//! length, it changes nothing for the rest of the connection.

use bytes::{Buf, Bytes};
use percent_encoding::percent_encode_byte;
use tokio::io::ReadBuf;

/// The position of the next byte in a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// Before a request, where empty lines are allowed.
    #[default]
    Start,
    Method,
    TargetStart,
    /// In a target that begins with a slash, with the number of bytes that are left of a UTF-8 character.
    Target {
        is_query: bool,
        continuation: u32,
    },
    /// In the rest of a line of the head.
    Line,
    /// In a line of the head that is empty so far.
    LineStart,
    HeadEnd,
    /// In a body, with the number of bytes that are left.
    Body(u64),
    /// Anywhere in a chunked body or another protocol, or after one.
    Unknown,
}

impl Position {
    /// Advances over the bytes that stay as they are, and returns their number. Stops at the end of a head, and before a
    /// byte that must be encoded.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let mut rest = bytes;
        while let Some(&byte) = rest.first() {
            let (next, length) = match (*self, byte) {
                (Self::HeadEnd, _) => break,
                (Self::Unknown, _) => (Self::Unknown, rest.len()),
                (Self::Body(left), _) => {
                    let length = usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()));
                    (Self::in_body(left - length as u64), length)
                }
                (Self::Start, b'\r' | b'\n') | (Self::LineStart, b'\r') => (*self, 1),
                (Self::LineStart, b'\n') => (Self::HeadEnd, 1),
                (Self::Method, b' ') => (Self::TargetStart, 1),
                (Self::Start | Self::Method, b'!'..=b'~') => (Self::Method, 1),
                (Self::TargetStart, b'/') => (Self::Target { is_query: false, continuation: 0 }, 1),
                (Self::Target { is_query, continuation }, b'!'..) => {
                    match Self::in_target(is_query, continuation, rest) {
                        Some(next) => (next, 1),
                        None => break,
                    }
                }
                _ => memchr::memchr(b'\n', rest).map_or((Self::Line, rest.len()), |end| (Self::LineStart, end + 1)),
            };
            *self = next;
            rest = &rest[length..];
        }
        bytes.len() - rest.len()
    }

    fn in_body(left: u64) -> Self {
        if left == 0 { Self::Start } else { Self::Body(left) }
    }

    /// The position after the first of these bytes of a target; `None` if that byte must be encoded.
    fn in_target(is_query: bool, continuation: u32, bytes: &[u8]) -> Option<Self> {
        let byte = *bytes.first()?;
        let continuation = match byte {
            b'<' | b'>' => return None,
            b'"' if is_query => return None,
            b'`' if !is_query => return None,
            ..0x80 => 0,
            _ if continuation > 0 => continuation - 1,
            _ => match str::from_utf8(&bytes[..bytes.len().min(char::MAX.len_utf8())]) {
                Err(error) if error.valid_up_to() == 0 && error.error_len().is_some() => return None,
                _ => byte.leading_ones() - 1,
            },
        };
        Some(Self::Target { is_query: is_query || byte == b'?', continuation })
    }
}

/// Encodes the request targets in the bytes of one connection.
#[derive(Debug, Default)]
pub struct TargetEncoder {
    position: Position,
    /// The rest of an encoded byte.
    encoded: &'static [u8],
    /// Bytes that were received, but not passed on yet.
    held: Bytes,
}

impl TargetEncoder {
    /// Whether the end of a head has been passed on, so that [`TargetEncoder::resume`] must be called.
    #[must_use]
    pub fn is_at_head_end(&self) -> bool {
        self.position == Position::HeadEnd
    }

    /// Continues after a head whose body has this length, if that is known.
    pub fn resume(&mut self, body_length: Option<u64>) {
        self.position = body_length.map_or(Position::Unknown, Position::in_body);
    }

    /// Whether everything that was received has been passed on.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.encoded.is_empty()
    }

    /// Takes back those new bytes of a buffer, from `start` on, that cannot stay there. Usually there are none.
    pub fn receive(&mut self, buffer: &mut ReadBuf<'_>, start: usize) {
        let end = start + self.position.advance(&buffer.filled()[start..]);
        if end < buffer.filled().len() {
            self.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
        }
    }

    /// Passes on the bytes that were taken back, up to the end of a head.
    pub fn fill(&mut self, buffer: &mut ReadBuf<'_>) {
        while !self.is_empty() && !self.is_at_head_end() && buffer.remaining() > 0 {
            if let Some((first, rest)) = self.encoded.split_first() {
                buffer.put_slice(&[*first]);
                self.encoded = rest;
                continue;
            }

            let available = self.held.len().min(buffer.remaining());
            let unchanged = self.position.advance(&self.held[..available]);
            buffer.put_slice(&self.held[..unchanged]);
            self.held.advance(unchanged);
            if unchanged < available && !self.is_at_head_end() {
                self.encoded = percent_encode_byte(self.held.get_u8()).as_bytes();
            }
        }
        if self.held.is_empty() {
            // Frees the memory.
            self.held = Bytes::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that hyper gets if it reads `size` at a time, and finds bodies of these lengths.
    fn encode(mut input: &[u8], size: usize, lengths: &[Option<u64>]) -> Vec<u8> {
        let (mut encoder, mut lengths, mut output) = (TargetEncoder::default(), lengths.iter(), Vec::new());
        while !input.is_empty() || !encoder.is_empty() {
            if encoder.is_at_head_end() {
                encoder.resume(*lengths.next().unwrap());
            }
            let mut memory = vec![0; size];
            let mut buffer = ReadBuf::new(&mut memory);
            if encoder.is_empty() {
                buffer.put_slice(input.split_off(..size.min(input.len())).unwrap());
                encoder.receive(&mut buffer, 0);
            }
            encoder.fill(&mut buffer);
            assert!(!buffer.filled().is_empty(), "an empty read is the end of a connection");
            output.extend(buffer.filled());
        }
        output
    }

    #[test]
    fn only_targets_change_however_the_bytes_arrive() {
        let (odd, encoded) = ("GET /<\"`é>?<\"`€> HTTP/1.1", "GET /%3C\"%60é%3E?%3C%22`€%3E HTTP/1.1");
        let body = format!("{odd}\r\n\r\n");
        let connection = |line: &str| {
            let others = "G<T http://a/< HTTP/1.1\r\n\r\n";
            format!("\r\n{line}\r\na: /<\r\n\r\n{body}{line}\nb: \"\n\n{others}{line}\r\n\r\n{body}{body}")
        };
        let lengths = [Some(body.len() as u64), Some(0), Some(0), None];
        for size in 1..300 {
            let output = encode(connection(odd).as_bytes(), size, &lengths);
            assert_eq!(String::from_utf8(output).unwrap(), connection(encoded), "reads of {size} bytes");
        }
    }

    #[test]
    fn exactly_the_visible_bytes_that_a_uri_cannot_hold_are_encoded() {
        for byte in (b'!'..=u8::MAX).filter(|byte| *byte != 0x7f) {
            for prefix in [&b"/a"[..], b"/?a"] {
                let target = [prefix, &[byte, b'z']].concat();
                let output = encode(&[b"GET ", &target[..]].concat(), 100, &[]);
                assert!(http::Uri::try_from(&output[4..]).is_ok(), "{byte:#x}");
                assert_eq!(output[4..] == target, http::Uri::try_from(&target[..]).is_ok(), "{byte:#x}");
            }
        }
    }
}
