//! Builds an image by adding a layer to another one, or to none.

use std::io::{self, BufRead, BufWriter, Write};

use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::{manifest, put};
use crate::blobs::{BlobStore, BlobWriter};
use crate::digest::{Digest, Hasher};
use crate::manifest::{Descriptor, media};
use crate::unpack::decompress;

/// Size of the buffer in front of the compressor, in bytes.
const BUFFER_SIZE: usize = 1 << 17;

/// Adds a layer, whose tar stream `write_layer` writes, to the layers and the config of an image. Returns the digest of
/// the new manifest. Blocks.
///
/// # Errors
/// When `write_layer` fails, or the disk cannot be written.
pub fn append_layer(
    blobs: &BlobStore,
    mut layers: Vec<Descriptor>,
    mut config: serde_json::Map<String, Value>,
    write_layer: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Digest> {
    let blob = Hashed { inner: Blob(blobs.writer()?), hasher: Hasher::default() };
    let tar = Hashed { inner: GzEncoder::new(blob, flate2::Compression::fast()), hasher: Hasher::default() };
    let mut tar = BufWriter::with_capacity(BUFFER_SIZE, tar);
    write_layer(&mut tar)?;

    let tar = tar.into_inner().map_err(io::IntoInnerError::into_error)?;
    let Hashed { inner: Blob(blob), hasher } = tar.inner.finish()?;
    let size = blob.length();
    let digest = blob.finish(&hasher.finish())?;

    // The new manifest is OCI's, and registries refuse one with Docker's media types in it.
    for layer in layers.iter_mut().filter(|layer| layer.media_type == media::DOCKER_LAYER_GZIP) {
        media::LAYER_GZIP.clone_into(&mut layer.media_type);
    }
    let media_type = media::LAYER_GZIP.to_owned();
    layers.push(Descriptor { media_type, digest, size, platform: None, annotations: Default::default() });

    let known = config.get("rootfs").and_then(|rootfs| rootfs["diff_ids"].as_array());
    let mut diff_ids = known.cloned().unwrap_or_default();
    diff_ids.push(tar.hasher.finish().as_str().into());
    config.insert("rootfs".to_owned(), json!({"type": "layers", "diff_ids": diff_ids}));
    manifest(blobs, put(blobs, media::CONFIG, &serde_json::to_vec(&config)?)?, layers)
}

/// Copies a tar archive that may be compressed with gzip or Zstandard, and decompresses it.
///
/// # Errors
/// When reading or writing fails.
pub fn copy_uncompressed(archive: impl BufRead, out: &mut dyn Write) -> io::Result<()> {
    io::copy(&mut decompress(archive)?, out).map(drop)
}

/// A writer that computes the digest of what passes through it.
struct Hashed<W> {
    inner: W,
    hasher: Hasher,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

struct Blob(BlobWriter);

impl Write for Blob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
