//! Images with unusual layers, whose archives are written byte by byte.

use registry_client::manifest::media;
use registry_client::{BlobStore, Digest};
use serde_json::{Value, json};

/// Size of a tar block.
const BLOCK: usize = 512;

/// An entry of a layer.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    path: String,
    /// Type flag of `ustar`: `0` is a file, `2` a symbolic link.
    kind: u8,
    target: String,
    content: Vec<u8>,
    mode: u32,
}

impl Entry {
    pub(crate) fn file(path: &str, content: &[u8]) -> Self {
        Self { path: path.into(), kind: b'0', target: String::new(), content: content.into(), mode: 0o755 }
    }

    /// Lets only root read it.
    pub(crate) fn private(self) -> Self {
        Self { mode: 0o600, ..self }
    }

    pub(crate) fn link(path: &str, target: &str) -> Self {
        Self { path: path.into(), kind: b'2', target: target.into(), content: Vec::new(), mode: 0o755 }
    }

    /// Header of GNU tar for a name of `length` bytes; the name must follow.
    pub(crate) fn long_name(length: usize) -> Vec<u8> {
        Self { path: "././@LongLink".into(), kind: b'L', target: String::new(), content: Vec::new(), mode: 0o755 }
            .header(length)
    }

    /// Header and padded content (POSIX.1-1988, ustar).
    fn bytes(&self) -> Vec<u8> {
        let padding = self.content.len().next_multiple_of(BLOCK) - self.content.len();
        [self.header(self.content.len()), self.content.clone(), vec![0; padding]].concat()
    }

    fn header(&self, length: usize) -> Vec<u8> {
        let mut header = vec![0; BLOCK];
        let mut put = |at: usize, bytes: &[u8]| header[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, self.path.as_bytes());
        put(100, format!("{:07o}\0", self.mode).as_bytes());
        put(108, b"0000000\0");
        put(116, b"0000000\0");
        put(124, format!("{length:011o}\0").as_bytes());
        put(136, b"00000000000\0");
        // The checksum field counts as spaces in its own sum.
        put(148, b"        ");
        put(156, &[self.kind]);
        put(157, self.target.as_bytes());
        put(257, b"ustar\x0000");
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        header
    }
}

/// Builds an image of uncompressed layers, the lowest first, and returns the digest of its manifest.
pub(crate) fn image_of(blobs: &BlobStore, layers: &[&[Entry]]) -> Digest {
    let layers: Vec<_> = layers.iter().map(|entries| archive(entries)).collect();
    image(blobs, layers.iter().map(|archive| (archive.clone(), Digest::of(archive))))
}

/// Builds an image of gzip layers, the lowest first, and returns the digest of its manifest.
pub(crate) fn gzip_image_of(blobs: &BlobStore, layers: &[Vec<Entry>]) -> Digest {
    let compress = |entries: &Vec<Entry>| {
        let archive = archive(entries);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut gzip, &archive).unwrap();
        (gzip.finish().unwrap(), Digest::of(&archive))
    };
    image(blobs, layers.iter().map(compress))
}

/// Builds an image of an archive, with further files in a layer above it, and returns the digest of its manifest.
pub(crate) fn image_above(blobs: &BlobStore, below: Vec<u8>, files: &[Entry], process: &Value) -> Digest {
    let layers = [below, archive(files)].map(|archive| {
        let id = Digest::of(&archive);
        (archive, id)
    });
    image_with(blobs, layers.into_iter(), process)
}

/// Returns a tar archive.
pub(crate) fn archive(entries: &[Entry]) -> Vec<u8> {
    let mut archive: Vec<u8> = entries.iter().flat_map(Entry::bytes).collect();
    archive.extend([0; 2 * BLOCK]);
    archive
}

/// Builds an image of one compressed layer, whose diff ID in the config is wrong.
pub(crate) fn image_of_compressed(blobs: &BlobStore, layer: &[u8]) -> Digest {
    image(blobs, [(layer.to_vec(), Digest::of(layer))].into_iter())
}

/// Builds an image of layers and the digests of their uncompressed archives. It runs a shell.
fn image(blobs: &BlobStore, layers: impl Iterator<Item = (Vec<u8>, Digest)>) -> Digest {
    image_with(blobs, layers, &json!({"Cmd": ["/bin/sh"]}))
}

fn image_with(blobs: &BlobStore, layers: impl Iterator<Item = (Vec<u8>, Digest)>, process: &Value) -> Digest {
    let store = |(layer, id): (Vec<u8>, Digest)| {
        let media_type = if layer.starts_with(&[0x1f, 0x8b]) { media::LAYER_GZIP } else { media::LAYER };
        let digest = blobs.put(&layer).unwrap();
        (json!({"mediaType": media_type, "digest": digest.as_str(), "size": layer.len()}), id)
    };
    let (layers, ids): (Vec<_>, Vec<_>) = layers.map(store).unzip();
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": process,
        "rootfs": {"type": "layers", "diff_ids": ids.iter().map(Digest::as_str).collect::<Vec<_>>()},
    });
    let config = config.to_string();
    let config_digest = blobs.put(config.as_bytes()).unwrap();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media::MANIFEST,
        "config": {"mediaType": media::CONFIG, "digest": config_digest.as_str(), "size": config.len()},
        "layers": layers,
    });
    blobs.put(manifest.to_string().as_bytes()).unwrap()
}
