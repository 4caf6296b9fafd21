//! Decompresses layers. The format is detected from the first bytes, because media types are wrong too often.

use std::io::{self, BufRead, Read};

use zstd::stream::raw::{DParameter, Decoder, Operation};

/// First bytes of gzip (RFC 1952, section 2.3.1).
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// First bytes of a Zstandard frame (RFC 8878, section 3.1.1).
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The same for skippable frames, in which `zstd:chunked` keeps its table. The low half of the first byte varies.
const ZSTD_SKIPPABLE: [u8; 3] = [0x2a, 0x4d, 0x18];
/// Base-2 logarithm of the largest window, 128 MiB. The decoder allocates the window that a frame declares.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// Returns the uncompressed content of a layer.
///
/// # Errors
/// When the first bytes cannot be read.
pub fn decompress<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let start = input.fill_buf()?;
    Ok(if start.starts_with(&GZIP) {
        Box::new(flate2::bufread::MultiGzDecoder::new(input))
    } else if start.starts_with(&ZSTD) || is_skippable(start) {
        let mut decoder = Decoder::new()?;
        decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))?;
        Box::new(ZstdFrames { source: input, decoder, in_frame: false })
    } else {
        Box::new(input)
    })
}

fn is_skippable(frame: &[u8]) -> bool {
    frame.len() > 3 && frame[0] & 0xf0 == 0x50 && frame[1..4] == ZSTD_SKIPPABLE
}

/// Reader of several Zstandard frames.
///
/// The library's own reader also decodes the formats before Zstandard 0.8, which ignore the limit of the window.
struct ZstdFrames<R> {
    source: R,
    decoder: Decoder<'static>,
    in_frame: bool,
}

impl<R: BufRead> ZstdFrames<R> {
    /// Advances to the next frame with content. Returns whether there is one.
    fn find_frame(&mut self) -> io::Result<bool> {
        // The first byte tells the formats apart, and the decoder checks the others.
        while let Some(&first) = self.source.fill_buf()?.first() {
            if first == ZSTD[0] {
                return Ok(true);
            }

            let mut header = Vec::new();
            self.source.by_ref().take(8).read_to_end(&mut header)?;
            let length = header.get(4..).and_then(|length| length.try_into().ok()).filter(|_| is_skippable(&header));
            let length = u32::from_le_bytes(length.ok_or_else(|| invalid("expected the header of a zstd frame"))?);
            io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() && (self.in_frame || self.find_frame()?) {
            let input = self.source.fill_buf()?;
            let is_at_end = input.is_empty();
            let status = self.decoder.run_on_buffers(input, buffer).map_err(invalid)?;
            self.source.consume(status.bytes_read);
            self.in_frame = status.remaining > 0;

            if status.bytes_written > 0 {
                return Ok(status.bytes_written);
            }
            if is_at_end && self.in_frame {
                return Err(invalid("the last zstd frame is truncated"));
            }
        }
        Ok(0)
    }
}

fn invalid(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn read(compressed: impl BufRead) -> Result<Vec<u8>, io::ErrorKind> {
        let mut content = Vec::new();
        decompress(compressed).unwrap().read_to_end(&mut content).map_err(|error| error.kind())?;
        Ok(content)
    }

    fn check(compressed: &[u8], expected: &[u8]) {
        assert_eq!(read(compressed).unwrap(), expected);
    }

    /// Returns a frame of one raw block (RFC 8878, section 3.1.1).
    fn frame(bytes: &[u8]) -> Vec<u8> {
        let length = u8::try_from(bytes.len()).unwrap();
        [&ZSTD[..], &[0x20, length, (length << 3) | 1, 0, 0], bytes].concat()
    }

    fn skippable() -> Vec<u8> {
        [&[0x5e][..], &ZSTD_SKIPPABLE, &[2, 0, 0, 0], b"xx"].concat()
    }

    #[test]
    fn every_compression_is_detected_from_the_first_bytes() {
        let gzip = |bytes: &[u8]| {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(bytes).unwrap();
            gzip.finish().unwrap()
        };
        check(b"plain", b"plain");
        check(b"", b"");
        check(&[gzip(b"one "), gzip(b"two")].concat(), b"one two");
        check(&frame(b"one"), b"one");
        check(&skippable(), b"");
    }

    #[test]
    fn zstd_frames_are_joined_and_skippable_ones_are_left_out() {
        let long = b"a line of a file\n".repeat(20_000);
        let compressed = zstd::encode_all(&long[..], 1).unwrap();
        let frames =
            [skippable(), frame(b"one "), skippable(), frame(b""), compressed, frame(b"two"), skippable()].concat();
        let expected = [b"one ", &long[..], b"two"].concat();
        for capacity in [4, 5, 7, frames.len()] {
            assert!(read(io::BufReader::with_capacity(capacity, &frames[..])).unwrap() == expected, "{capacity}");
        }
    }

    #[test]
    fn truncated_zstd_is_an_error_unless_only_skipped_bytes_are_missing() {
        let after_one = |rest: &[u8]| read(&[&frame(b"one")[..], rest].concat()[..]);
        let (second, skippable) = (frame(b"two"), skippable());
        for rest in (1..second.len()).map(|end| &second[..end]).chain((1..8).map(|end| &skippable[..end])) {
            assert_eq!(after_one(rest), Err(io::ErrorKind::InvalidData), "{rest:?}");
        }
        assert_eq!(after_one(&skippable[..9]).unwrap(), b"one");
    }

    #[test]
    fn only_zstd_frames_may_follow_one() {
        let version_0_7 = [0x27, 0xb5, 0x2f, 0xfd, 0x20, 1, 0x40, 0, 1, b'x', 0xc0, 0, 0];
        for rest in [&version_0_7[..], &[0; 16], b"(not a frame)"] {
            assert_eq!(read(&[&frame(b"one")[..], rest].concat()[..]), Err(io::ErrorKind::InvalidData), "{rest:?}");
        }
    }

    #[test]
    fn a_zstd_window_has_at_most_128_mib() {
        // The descriptor is an exponent above 10, and eighths to add (RFC 8878, section 3.1.1.1.2).
        let with_window = |descriptor: u8| [&ZSTD[..], &[0, descriptor, (1 << 3) | 1, 0, 0], b"x"].concat();
        check(&with_window(17 << 3), b"x");
        let too_large = with_window((17 << 3) | 1);
        assert_eq!(read(&too_large[..]), Err(io::ErrorKind::InvalidData));
        assert_eq!(read(&[frame(b"one"), too_large].concat()[..]), Err(io::ErrorKind::InvalidData));
    }
}
