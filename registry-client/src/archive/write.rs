//! Writes image archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};

use oci_distribution::manifest::ImageIndexEntry;
use serde_json::{Value, json};

use super::image_name::{IMAGE_NAME, REF_NAME};
use super::{BLOBS, DOCKER_INDEX, INDEX, LAYOUT};
use crate::blobs::BlobStore;
use crate::digest::Digest;
use crate::image_index::{image_index, index_entry};
use crate::local::{read_document, referenced_blobs};
use crate::manifest::{Document, Manifest, media};
use crate::reference::Reference;

/// An image to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedImage {
    /// Digest of its manifest, or of the index of its platforms.
    pub digest: Digest,
    /// Its name, if it has one.
    pub reference: Option<Reference>,
}

/// Writes an archive that is an OCI layout and also readable by `docker load`. The same images give the same bytes.
/// Blocks.
///
/// # Errors
/// When the store lacks content, or `out` cannot be written.
pub fn write(images: &[ExportedImage], blobs: &BlobStore, out: impl Write) -> io::Result<()> {
    let mut index = Vec::new();
    let mut docker = Vec::new();
    let mut parts = BTreeSet::new();
    for image in images {
        let bytes = read_document(blobs, &image.digest)?;
        parts.extend(referenced_blobs(blobs, &image.digest)?);
        let Document::Manifest(manifest) = Document::parse(&bytes).map_err(io::Error::other)? else {
            index.push(layout_entry(image, media::INDEX, bytes.len()));
            continue;
        };
        index.push(layout_entry(image, manifest.media_type.as_deref().unwrap_or(media::MANIFEST), bytes.len()));
        if manifest.config.media_type.contains("image") {
            docker.push(docker_entry(image, &manifest));
        }
    }
    let mut tar = tar::Builder::new(out);
    append_file(&mut tar, LAYOUT, br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    // A `Value` sorts its keys, so an archive's checksum does not depend on the order of the library's fields.
    let index = serde_json::to_value(image_index(index))?;
    append_file(&mut tar, INDEX, index.to_string().as_bytes())?;
    if !docker.is_empty() {
        append_file(&mut tar, DOCKER_INDEX, Value::from(docker).to_string().as_bytes())?;
    }
    for folder in ["blobs/", "blobs/sha256/"] {
        let mut header = header(0, 0o755);
        header.set_entry_type(tar::EntryType::Directory);
        tar.append_data(&mut header, folder, io::empty())?;
    }
    for digest in &parts {
        let blob = File::open(blobs.path(digest))?;
        let mut header = header(blob.metadata()?.len(), 0o644);
        tar.append_data(&mut header, format!("{BLOBS}/{}", digest.hex()), blob)?;
    }
    tar.into_inner()?.flush()
}

/// Builds an entry of the OCI layout's index.
fn layout_entry(image: &ExportedImage, media_type: &str, length: usize) -> ImageIndexEntry {
    let annotations = image.reference.as_ref().map(|reference| {
        let mut names = BTreeMap::new();
        names.insert(IMAGE_NAME.to_owned(), reference.to_string());
        names.extend(reference.tag().map(|tag| (REF_NAME.to_owned(), tag.to_owned())));
        names
    });
    ImageIndexEntry { annotations, ..index_entry(media_type, &image.digest, length) }
}

/// Builds an entry of Docker's `manifest.json`.
fn docker_entry(image: &ExportedImage, manifest: &Manifest) -> Value {
    let path = |digest: &Digest| format!("{BLOBS}/{}", digest.hex());
    let tagged = image.reference.as_ref().filter(|reference| reference.digest().is_none());
    json!({
        "Config": path(&manifest.config.digest),
        "RepoTags": tagged.map(ToString::to_string).into_iter().collect::<Vec<_>>(),
        "Layers": manifest.layers.iter().map(|layer| path(&layer.digest)).collect::<Vec<_>>(),
    })
}

fn append_file(tar: &mut tar::Builder<impl Write>, path: &str, bytes: &[u8]) -> io::Result<()> {
    tar.append_data(&mut header(bytes.len() as u64, 0o644), path, bytes)
}

fn header(length: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(length);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}
