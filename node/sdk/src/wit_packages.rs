//! The WIT packages of the plugin worlds, as the OCI artifacts that `wkg` and `cargo component` fetch.

use std::fs::File;
use std::path::Path;

use anyhow::Context;
use registry_client::archive::{self, ExportedImage};
use registry_client::image_builder::{WasmComponent, wasm_artifact};
use registry_client::{BlobStore, Digest, RepositoryStore};
use wit_parser::Resolve;

const SOURCES: [&str; 4] = [
    include_str!("../../../wit/admission/admission.wit"),
    include_str!("../../../wit/cloud/cloud.wit"),
    include_str!("../../../wit/controller/controller.wit"),
    include_str!("../../../wit/scheduler/scheduler.wit"),
];

/// A package in WIT's binary format.
struct Package {
    /// `NAMESPACE/NAME`, where package tools look for `NAMESPACE:NAME`.
    repository: String,
    version: String,
    binary: Vec<u8>,
    /// Names of its worlds.
    exports: Vec<String>,
}

impl Package {
    fn encode(source: &str) -> anyhow::Result<Self> {
        let mut resolve = Resolve::default();
        let id = resolve.push_str("package.wit", source)?;
        let package = &resolve.packages[id];

        Ok(Self {
            repository: format!("{}/{}", package.name.namespace, package.name.name),
            version: package.name.version.as_ref().context("a WIT package has no version")?.to_string(),
            binary: wit_component::encode(&resolve, id, false)?,
            exports: package.worlds.keys().map(|world| resolve.id_of_name(id, world)).collect(),
        })
    }

    /// Stores the artifact, and returns the digest of its manifest.
    fn store(&self, blobs: &BlobStore) -> std::io::Result<Digest> {
        wasm_artifact(blobs, &self.binary, Some(WasmComponent { exports: self.exports.clone(), imports: Vec::new() }))
    }
}

/// Adds the packages to a registry. Those of earlier releases stay, and so does a tag that somebody has pushed.
pub fn publish(store: &RepositoryStore) -> anyhow::Result<()> {
    for source in SOURCES {
        let package = Package::encode(source)?;
        if store.resolve_tag(&package.repository.parse()?, &package.version.parse()?)?.is_none() {
            store.publish(&package.repository, &package.version, &package.store(store.blobs())?)?;
        }
    }
    Ok(())
}

/// Writes the packages to an OCI layout archive.
pub(crate) fn write_archive(path: &Path) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
    let blobs = BlobStore::open(scratch.path())?;
    let mut images = Vec::new();
    for source in SOURCES {
        let package = Package::encode(source)?;
        let reference = format!("{}:{}", package.repository, package.version).parse()?;
        images.push(ExportedImage { digest: package.store(&blobs)?, reference: Some(reference) });
    }

    let written = File::create(path).and_then(|file| archive::write(&images, &blobs, file));
    written.with_context(|| format!("cannot write {}", path.display()))
}
