//! Decompresses layers. The format is detected from the first bytes, because media types are wrong too often.

use std::io::{self, BufRead, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// First bytes of gzip (RFC 1952, section 2.3.1).
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// First bytes of a Zstandard frame (RFC 8878, section 3.1.1).
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The same for skippable frames, in which `zstd:chunked` keeps its table. The low half of the first byte varies.
const ZSTD_SKIPPABLE: [u8; 3] = [0x2a, 0x4d, 0x18];

/// Returns the uncompressed content of a layer.
///
/// # Errors
/// When the first bytes cannot be read.
pub fn decompress<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let start = input.fill_buf()?;
    Ok(if start.starts_with(&GZIP) {
        Box::new(flate2::bufread::MultiGzDecoder::new(input))
    } else if start.starts_with(&ZSTD) || (start.len() > 3 && start[0] & 0xf0 == 0x50 && start[1..4] == ZSTD_SKIPPABLE)
    {
        Box::new(ZstdFrames { source: input, decoder: FrameDecoder::new(), in_frame: false })
    } else {
        Box::new(input)
    })
}

/// Reader of several Zstandard frames.
struct ZstdFrames<R> {
    source: R,
    decoder: FrameDecoder,
    in_frame: bool,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            if !self.in_frame {
                if self.source.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                match self.decoder.init(&mut self.source) {
                    Ok(()) => self.in_frame = true,
                    Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                        length, ..
                    })) => {
                        io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                        continue;
                    }
                    Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
                }
            }
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                let block = self.decoder.decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1));
                block.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            }
            let count = self.decoder.read(buffer)?;
            if count > 0 {
                return Ok(count);
            }
            self.in_frame = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn check(compressed: &[u8], expected: &[u8]) {
        let mut content = Vec::new();
        decompress(compressed).unwrap().read_to_end(&mut content).unwrap();
        assert_eq!(content, expected);
    }

    #[test]
    fn every_compression_is_detected_from_the_first_bytes() {
        let gzip = |bytes: &[u8]| {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(bytes).unwrap();
            gzip.finish().unwrap()
        };
        // A frame of one raw block (RFC 8878, section 3.1.1).
        let zstd = |bytes: &[u8]| {
            let length = u8::try_from(bytes.len()).unwrap();
            [&ZSTD[..], &[0x20, length, (length << 3) | 1, 0, 0], bytes].concat()
        };
        let skipped = [&[0x5e][..], &ZSTD_SKIPPABLE, &[2, 0, 0, 0], b"xx"].concat();
        check(b"plain", b"plain");
        check(b"", b"");
        check(&[gzip(b"one "), gzip(b"two")].concat(), b"one two");
        check(
            &[skipped.clone(), zstd(b"one "), skipped.clone(), zstd(b""), zstd(b"two"), skipped].concat(),
            b"one two",
        );
        let broken = zstd(b"one");
        let mut broken = decompress(&broken[..9]).unwrap();
        assert!(broken.read_to_end(&mut Vec::new()).is_err(), "a truncated frame is an error");
    }
}
