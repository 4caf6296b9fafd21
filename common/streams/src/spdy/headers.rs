//! Header blocks: names and values, compressed as one stream for the whole connection.
//!
//! Neither side holds a compressor or decompressor between two blocks; with their windows these take 40 and 260 kB.
//! Earlier blocks of the peer are kept as plain text, which is short. Our own blocks are not compressed: deflate allows
//! stored blocks, and ours hold at most a client's few names.

use flate2::{Decompress, FlushDecompress};

use super::ProtocolError;
use super::dictionary::dictionary;

/// Longest block, before and after compression. Clients send about 60 bytes.
pub const BLOCK_MAX: usize = 16 << 10;
/// Distance that a compressed block may refer back (RFC 1950, window size).
const WINDOW: usize = 32 << 10;
/// Lengths of the zlib header and of the dictionary's checksum after it.
const ZLIB_HEADER_LENGTH: usize = 2;
const CHECKSUM_LENGTH: usize = 4;
/// Header flag: a dictionary is used.
const HAS_DICTIONARY: u8 = 0x20;
/// Zlib header without a dictionary, for the fastest compression.
const ZLIB_HEADER: [u8; ZLIB_HEADER_LENGTH] = [0x78, 0x01];
/// Empty block that makes the decompressor return everything before it.
const SYNC_FLUSH: [u8; 5] = [0, 0, 0, 0xff, 0xff];

/// Lower-case names, and values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(pub Vec<(String, String)>);

impl Headers {
    /// Returns the value of a header, or an empty string.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    fn parse(mut block: &[u8]) -> Result<Self, ProtocolError> {
        let count = take_number(&mut block)?;
        let mut headers = Vec::new();
        for _ in 0..count {
            headers.push((take_text(&mut block)?.to_ascii_lowercase(), take_text(&mut block)?));
        }
        if block.is_empty() { Ok(Self(headers)) } else { Err(ProtocolError::InvalidHeaders) }
    }

    fn write(&self) -> Vec<u8> {
        let number = |length: usize| u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        let mut block = number(self.0.len()).to_vec();
        for text in self.0.iter().flat_map(|(name, value)| [name, value]) {
            block.extend(number(text.len()));
            block.extend(text.as_bytes());
        }
        block
    }
}

/// Removes a number from the front.
fn take_number(block: &mut &[u8]) -> Result<u32, ProtocolError> {
    let (number, rest) = block.split_first_chunk().ok_or(ProtocolError::InvalidHeaders)?;
    *block = rest;
    Ok(u32::from_be_bytes(*number))
}

/// Removes a string with its length from the front.
fn take_text(block: &mut &[u8]) -> Result<String, ProtocolError> {
    let length = usize::try_from(take_number(block)?).map_err(|_| ProtocolError::InvalidHeaders)?;
    let (text, rest) = block.split_at_checked(length).ok_or(ProtocolError::InvalidHeaders)?;
    *block = rest;
    String::from_utf8(text.to_vec()).map_err(|_| ProtocolError::InvalidHeaders)
}

/// Decodes the header blocks of one direction, in order.
#[derive(Debug, Default)]
pub struct Reader {
    /// Text that compressed blocks may refer to; `None` before the first block.
    history: Option<Vec<u8>>,
}

impl Reader {
    /// Decodes the next block.
    ///
    /// # Errors
    /// It is not compressed correctly, or too long.
    pub fn read(&mut self, mut block: &[u8]) -> Result<Headers, ProtocolError> {
        let history = match self.history.take() {
            Some(history) => history,
            None => read_zlib_header(&mut block)?,
        };
        let mut inflate = Decompress::new(false);
        if !history.is_empty() {
            inflate.set_dictionary(&history).map_err(|_| ProtocolError::InvalidCompression)?;
        }
        // One byte more than the limit shows whether the block is too long.
        let mut plain = Vec::with_capacity(BLOCK_MAX + 1);
        inflate
            .decompress_vec(block, &mut plain, FlushDecompress::Sync)
            .map_err(|_| ProtocolError::InvalidCompression)?;
        if plain.len() > BLOCK_MAX || inflate.total_in() != block.len() as u64 {
            return Err(ProtocolError::InvalidCompression);
        }
        let headers = Headers::parse(&plain)?;
        let mut history = history;
        history.extend(plain);
        history.drain(..history.len().saturating_sub(WINDOW));
        self.history = Some(history);
        Ok(headers)
    }
}

/// Removes the zlib header, and returns the text that the first block may refer to.
fn read_zlib_header(block: &mut &[u8]) -> Result<Vec<u8>, ProtocolError> {
    let ([method, flags], rest) =
        block.split_first_chunk::<ZLIB_HEADER_LENGTH>().ok_or(ProtocolError::InvalidCompression)?;
    // Method 8 is deflate, and the header as a number is a multiple of 31.
    if method & 0xf != 8 || u16::from_be_bytes([*method, *flags]) % 31 != 0 {
        return Err(ProtocolError::InvalidCompression);
    }
    *block = rest;
    if flags & HAS_DICTIONARY == 0 {
        return Ok(Vec::new());
    }
    *block = rest.get(CHECKSUM_LENGTH..).ok_or(ProtocolError::InvalidCompression)?;
    Ok(dictionary())
}

/// Encodes the header blocks of one direction, in order.
#[derive(Debug, Default)]
pub struct Writer {
    started: bool,
}

impl Writer {
    /// Encodes the next block.
    ///
    /// # Errors
    /// It is too long.
    pub fn write(&mut self, headers: &Headers) -> Result<Vec<u8>, ProtocolError> {
        let plain = headers.write();
        let length = u16::try_from(plain.len()).ok().filter(|length| usize::from(*length) <= BLOCK_MAX);
        let length = length.ok_or(ProtocolError::InvalidHeaders)?;
        let mut block = if std::mem::replace(&mut self.started, true) { Vec::new() } else { ZLIB_HEADER.to_vec() };
        block.push(0);
        block.extend(length.to_le_bytes());
        block.extend((!length).to_le_bytes());
        block.extend(plain);
        block.extend(SYNC_FLUSH);
        Ok(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_block_can_refer_to_earlier_ones() {
        // Sent by kubectl 1.20 and 1.37 for `exec`.
        let blocks = [
            ("78f9e3c6a7c26260606004a7b392a2d4c45c6851c29a0a0a6800000000ffff", "error"),
            ("c22ac5565c92925f5a02000000ffff", "stdout"),
            ("c229975a5404000000ffff", "stderr"),
        ];
        let mut reader = Reader::default();
        for (block, kind) in blocks {
            let block: Vec<u8> =
                (0..block.len()).step_by(2).map(|at| u8::from_str_radix(&block[at..at + 2], 16).unwrap()).collect();
            let headers = reader.read(&block).unwrap();
            assert_eq!(headers, Headers(vec![("streamtype".to_owned(), kind.to_owned())]));
        }
    }

    #[test]
    fn any_zlib_can_read_our_header_blocks() {
        let headers = Headers(vec![("port".to_owned(), "80".to_owned()), ("x".to_owned(), String::new())]);
        let mut writer = Writer::default();
        let mut reader = Reader::default();
        let mut zlib = Decompress::new(true);
        for _ in 0..2 {
            let block = writer.write(&headers).unwrap();
            assert_eq!(reader.read(&block).unwrap(), headers);
            let mut plain = Vec::with_capacity(100);
            zlib.decompress_vec(&block, &mut plain, FlushDecompress::Sync).unwrap();
            assert_eq!(Headers::parse(&plain).unwrap(), headers);
        }
    }

    #[test]
    fn a_header_block_that_decompresses_beyond_the_limit_is_refused() {
        let mut deflate = flate2::Compress::new(flate2::Compression::best(), true);
        let mut bomb = Vec::with_capacity(BLOCK_MAX);
        deflate.compress_vec(&vec![0; 10 << 20], &mut bomb, flate2::FlushCompress::Sync).unwrap();
        assert_eq!(Reader::default().read(&bomb), Err(ProtocolError::InvalidCompression));
    }
}
