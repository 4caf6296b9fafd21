//! Stores the layers of a Spin application that is given as a `spin.toml`, in a directory or in an image.

use std::collections::BTreeMap;
use std::io;

use registry_client::Digest;
use registry_client::manifest::{Descriptor, Manifest, media};
use spin::artifact::WASM_LAYER;
use spin::manifest::{ManifestComponent, Source};
use wasm::Part;

use super::spin_artifact::{Blobs, SpinError};

/// Path at which Spin's shim expects the manifest of an image.
pub(super) const IMAGE_MANIFEST: &str = "/spin.toml";

/// The reason why a binary cannot be loaded.
pub type LoadError = Box<dyn std::error::Error + Send + Sync>;

/// Reads the binary of a component or a dependency.
pub type Loader<'a> = &'a dyn Fn(&Source) -> Result<Vec<u8>, LoadError>;

/// An artifact that is being written.
#[derive(Debug)]
pub struct SpinPackage<'a> {
    blobs: &'a dyn Blobs,
    layers: Vec<Descriptor>,
}

impl<'a> SpinPackage<'a> {
    /// Starts an artifact without layers.
    pub fn new(blobs: &'a dyn Blobs) -> Self {
        Self { blobs, layers: Vec::new() }
    }

    /// Stores each component, with its dependencies composed into it. Returns their digests by ID. `max_size` limits the
    /// bytes of one component and its dependencies together.
    ///
    /// # Errors
    /// The application is not supported, or a binary cannot be loaded.
    pub fn add_components(
        &mut self,
        manifest: &spin::manifest::Manifest,
        load: Loader<'_>,
        max_size: u64,
    ) -> Result<BTreeMap<String, String>, SpinError> {
        // Before any download, so that an unsupported application is refused at once.
        spin::Application::new(&manifest.lock())?;

        let mut digests = BTreeMap::new();
        for (id, component) in &manifest.components {
            let binary = composed(manifest, component, load, max_size);
            let binary = binary.map_err(|cause| SpinError::Load(id.clone(), cause))?;
            digests.insert(id.clone(), self.add(WASM_LAYER, &binary)?.to_string());
        }
        Ok(digests)
    }

    /// Stores a layer, unless the artifact has it.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn add(&mut self, media_type: &str, bytes: &[u8]) -> io::Result<Digest> {
        let layer = self.store(media_type, bytes)?;
        let digest = layer.digest.clone();
        if !self.layers.contains(&layer) {
            self.layers.push(layer);
        }
        Ok(digest)
    }

    /// Stores the image config, and returns the OCI manifest.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn finish(self, config: &[u8]) -> io::Result<Manifest> {
        Ok(Manifest {
            schema_version: 2,
            media_type: Some(media::MANIFEST.to_owned()),
            artifact_type: None,
            config: self.store(media::CONFIG, config)?,
            layers: self.layers,
            annotations: BTreeMap::new(),
        })
    }

    fn store(&self, media_type: &str, bytes: &[u8]) -> io::Result<Descriptor> {
        let (digest, size) = (self.blobs.put(bytes)?, bytes.len() as u64);
        Ok(Descriptor { media_type: media_type.to_owned(), digest, size, platform: None, annotations: BTreeMap::new() })
    }
}

fn composed(
    manifest: &spin::manifest::Manifest,
    component: &ManifestComponent,
    load: Loader<'_>,
    max_size: u64,
) -> Result<Vec<u8>, LoadError> {
    let dependencies = manifest.dependencies(component)?;
    if dependencies.len() > wasm::MAX_DEPENDENCIES {
        return Err(wasm::ComposeError::TooMany.into());
    }
    let root = load(&component.source)?;
    if dependencies.is_empty() {
        return Ok(root);
    }

    let mut binaries = vec![root];
    for (_, source) in &dependencies {
        binaries.push(load(source)?);
        check_composed_size(&binaries, max_size)?;
    }

    let parts = dependencies.iter().zip(&binaries[1..]).map(|((name, _), bytes)| {
        let without_version = name.split('@').next();
        Part { name, bytes, provides: without_version }
    });
    Ok(wasm::compose(Part { name: "the component", bytes: &binaries[0], provides: None }, &parts.collect::<Vec<_>>())?)
}

/// Checks that parts together do not exceed the maximum size of the composed component, which contains them all.
pub(super) fn check_composed_size(parts: &[Vec<u8>], max_size: u64) -> Result<(), SpinError> {
    let size: u64 = parts.iter().map(|part| part.len() as u64).sum();
    if size > max_size { Err(SpinError::PartsTooLarge(max_size)) } else { Ok(()) }
}
