//! Builds an image by adding a layer to another one, or to none.

use std::io::{self, BufRead, BufWriter, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};

use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{manifest, put};
use crate::blobs::{BlobStore, BlobWriter};
use crate::digest::{Digest, Hasher};
use crate::manifest::{Descriptor, media};
use crate::unpack::decompress;

/// Size of the buffer in front of the compressor, in bytes.
const BUFFER_SIZE: usize = 1 << 17;
/// Maximum number of buffers that wait for the compressor.
const QUEUED_BUFFERS_MAX: usize = 128;

/// A layer as a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PackedLayer {
    /// The blob.
    pub blob: Descriptor,
    /// Digest of its uncompressed content.
    pub diff_id: Digest,
}

/// Compresses and stores the tar stream that `write_layer` writes. Also returns the length of that stream. Blocks.
///
/// # Errors
/// When `write_layer` fails, or the disk cannot be written.
pub fn pack_layer(
    blobs: &BlobStore,
    write_layer: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<(PackedLayer, u64)> {
    let (blob, (sender, receiver)) = (blobs.writer()?, mpsc::sync_channel(QUEUED_BUFFERS_MAX));
    let (tar, compressed) = std::thread::scope(|scope| {
        let compressing = scope.spawn(move || compress(&receiver, blob));
        (hash_stream(Queue(sender), write_layer), compressing.join())
    });

    // An error of the compressor, such as a full disk, also breaks the queue.
    let blob = compressed.map_err(|_| io::Error::other("the thread that compresses has panicked"))??;
    let (diff_id, length) = tar?;
    let (size, digest) = (blob.length(), blob.store()?);

    let media_type = media::LAYER_GZIP.to_owned();
    let blob = Descriptor { media_type, digest, size, platform: None, annotations: Default::default() };
    Ok((PackedLayer { blob, diff_id }, length))
}

/// Returns the digest and the length of the tar stream that `write_layer` writes, without storing it. Blocks.
///
/// # Errors
/// When `write_layer` fails.
pub fn hash_layer(write_layer: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<(Digest, u64)> {
    hash_stream(io::sink(), write_layer)
}

fn hash_stream(out: impl Write, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<(Digest, u64)> {
    let mut stream = BufWriter::with_capacity(BUFFER_SIZE, Hashed::new(out));
    write(&mut stream)?;
    let stream = stream.into_inner().map_err(io::IntoInnerError::into_error)?;
    Ok((stream.hasher.finish(), stream.length))
}

fn compress(queue: &Receiver<Message>, blob: BlobWriter) -> io::Result<BlobWriter> {
    let mut encoder = GzEncoder::new(Blob(blob), flate2::Compression::fast());
    for message in queue {
        match message {
            Message::Write(bytes) => encoder.write_all(&bytes)?,
            Message::Flush => encoder.flush()?,
        }
    }
    Ok(encoder.finish()?.0)
}

/// Prepares layers for an OCI manifest, which registries refuse if it has Docker's media types in it.
pub fn use_oci_media_types(layers: &mut [Descriptor]) {
    for layer in layers.iter_mut().filter(|layer| layer.media_type == media::DOCKER_LAYER_GZIP) {
        media::LAYER_GZIP.clone_into(&mut layer.media_type);
    }
}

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
    let (layer, _) = pack_layer(blobs, write_layer)?;
    layers.push(layer.blob);
    use_oci_media_types(&mut layers);

    let known = config.get("rootfs").and_then(|rootfs| rootfs["diff_ids"].as_array());
    let mut diff_ids = known.cloned().unwrap_or_default();
    diff_ids.push(layer.diff_id.as_str().into());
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
    length: u64,
}

impl<W> Hashed<W> {
    fn new(inner: W) -> Self {
        Self { inner, hasher: Hasher::default(), length: 0 }
    }
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        self.length += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A call to the compressor. Flushes are passed on, because they are a part of the blob's digest.
enum Message {
    Write(Vec<u8>),
    Flush,
}

/// A writer to the thread that compresses.
struct Queue(SyncSender<Message>);

impl Queue {
    fn send(&self, message: Message) -> io::Result<()> {
        self.0.send(message).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Queue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(BUFFER_SIZE);
        self.send(Message::Write(bytes[..count].to_vec())).map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send(Message::Flush)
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
