//! Replaces the `:authority` of HTTP/2 requests.
//!
//! A Go client that dials a socket by its path sends that path as the authority. Go servers accept it, so most plugins
//! do this, but the `h2` crate resets such a stream. Header blocks are therefore rewritten before it reads them.

use std::io;

use bytes::Bytes;
use futures::{StreamExt, stream};
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

/// Sizes, frame types and flags of RFC 9113.
const PREFACE_SIZE: usize = 24;
const FRAME_HEADER_SIZE: usize = 9;
const PRIORITY_SIZE: usize = 5;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Maximum size of a frame's payload and of a header block: the protocol's default.
const PAYLOAD_MAX: usize = 16_384;
/// Maximum size of the client's compression table: the protocol's default.
const TABLE_MAX: usize = 4096;

/// Returns what a client sends, with a valid authority in each request.
pub(crate) fn replace(client: impl AsyncRead + Send + Unpin + 'static) -> impl AsyncRead + Send + Unpin {
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(TABLE_MAX);

    let chunks = stream::try_unfold((client, decoder, true), |(mut client, mut decoder, is_first)| async move {
        let chunk =
            if is_first { read(&mut client, PREFACE_SIZE).await } else { next_frame(&mut client, &mut decoder).await };
        match chunk {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            chunk => Ok::<_, io::Error>(Some((Bytes::from(chunk?), (client, decoder, false)))),
        }
    });
    StreamReader::new(chunks.fuse().boxed())
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid HTTP/2 request: {problem}"))
}

async fn read(client: &mut (impl AsyncRead + Unpin), length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    client.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// An HTTP/2 frame.
struct Frame {
    kind: u8,
    flags: u8,
    stream: [u8; 4],
    payload: Vec<u8>,
}

impl Frame {
    async fn read(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut header = [0; FRAME_HEADER_SIZE];
        client.read_exact(&mut header).await?;
        let [high, middle, low, kind, flags, stream @ ..] = header;

        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if length > PAYLOAD_MAX {
            return Err(invalid("a frame is too large"));
        }
        Ok(Self { kind, flags, stream, payload: read(client, length).await? })
    }

    fn to_bytes(&self) -> Vec<u8> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        [&[high, middle, low, self.kind, self.flags][..], &self.stream, &self.payload].concat()
    }

    /// Returns the payload of a `HEADERS` frame without its padding and priority.
    fn header_fragment(&self) -> Option<&[u8]> {
        let (padding, rest) = match self.flags & PADDED {
            0 => (&0, self.payload.as_slice()),
            _ => self.payload.split_first()?,
        };
        let start = if self.flags & PRIORITY == 0 { 0 } else { PRIORITY_SIZE };
        rest.get(start..rest.len().checked_sub(usize::from(*padding))?)
    }
}

/// Reads the next frame. A header block becomes one frame, however many it had.
async fn next_frame(client: &mut (impl AsyncRead + Unpin), decoder: &mut Decoder<'_>) -> io::Result<Vec<u8>> {
    let frame = Frame::read(client).await?;
    if frame.kind != HEADERS {
        return Ok(frame.to_bytes());
    }

    let mut block = frame.header_fragment().ok_or_else(|| invalid("too much padding"))?.to_vec();
    let mut flags = frame.flags;
    while flags & END_HEADERS == 0 {
        let next = Frame::read(client).await?;
        if next.kind != CONTINUATION || block.len() > PAYLOAD_MAX {
            return Err(invalid("a header block is interrupted or too large"));
        }
        block.extend(next.payload);
        flags = next.flags;
    }

    let flags = frame.flags & END_STREAM | END_HEADERS;
    Ok(Frame { flags, payload: rewrite(&block, decoder)?, ..frame }.to_bytes())
}

/// Encodes the headers of a block as literals, so that the server's compression table stays empty (RFC 7541, 6.2.2).
fn rewrite(block: &[u8], decoder: &mut Decoder<'_>) -> io::Result<Vec<u8>> {
    let mut literals = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        if literals.len() > PAYLOAD_MAX {
            return;
        }
        literals.push(0);
        for text in [&*name, if *name == *b":authority" { b"localhost" } else { &*value }] {
            literals.extend(encode_integer(text.len(), 7));
            literals.extend(text);
        }
    });

    decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    if literals.len() > PAYLOAD_MAX { Err(invalid("the headers are too large")) } else { Ok(literals) }
}

#[cfg(test)]
mod tests {
    use loona_hpack::Encoder;

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        Frame { kind, flags, stream: [0, 0, 0, 1], payload: payload.to_vec() }.to_bytes()
    }

    async fn replaced(frames: &[Vec<u8>]) -> io::Result<Vec<u8>> {
        let mut output = Vec::new();
        replace(io::Cursor::new([vec![0; PREFACE_SIZE], frames.concat()].concat())).read_to_end(&mut output).await?;
        Ok(output.split_off(PREFACE_SIZE))
    }

    #[tokio::test]
    async fn a_socket_path_becomes_a_valid_authority_in_plain_padded_and_continued_blocks() {
        let headers = [(&b":authority"[..], &b"/var/lib/kubelet/kubelet.sock"[..]), (b"user-agent", b"grpc-go")];
        let block = Encoder::new().encode(headers);
        let padded = [&[2][..], &[0; PRIORITY_SIZE], &block[..4], &[0, 0]].concat();
        let sent = [
            frame(HEADERS, END_HEADERS, &block),
            frame(0, END_STREAM, b"data"),
            frame(HEADERS, PADDED | PRIORITY | END_STREAM, &padded),
            frame(CONTINUATION, END_HEADERS, &block[4..]),
        ];

        let literals = b"\0\x0a:authority\x09localhost\0\x0auser-agent\x07grpc-go";
        let expected = [
            frame(HEADERS, END_HEADERS, literals),
            sent[1].clone(),
            frame(HEADERS, END_HEADERS | END_STREAM, literals),
        ];
        assert_eq!(replaced(&sent).await.unwrap(), expected.concat());
    }

    #[tokio::test]
    async fn damaged_and_oversized_blocks_end_the_connection() {
        for sent in [
            vec![frame(HEADERS, END_HEADERS | PADDED, &[9, 0])],
            vec![frame(HEADERS, END_HEADERS, &[0xff, 0x7f])],
            vec![frame(HEADERS, END_HEADERS, &[0x90; 2000])],
            vec![frame(HEADERS, 0, &[]), frame(0, 0, &[])],
            vec![frame(0, 0, &[0; PAYLOAD_MAX + 1])],
        ] {
            assert_eq!(replaced(&sent).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
