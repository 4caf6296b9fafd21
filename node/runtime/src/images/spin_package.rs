//! Stores the layers of a Spin application that is given as a `spin.toml`, in a directory or in an image.

use std::collections::BTreeMap;
use std::io;

use registry_client::Digest;
use registry_client::manifest::{Descriptor, Manifest, media};
use spin::Composition;
use spin::artifact::WASM_LAYER;
use spin::manifest::Source;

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

    /// Stores each component, composed with its dependencies and middleware. Returns their digests by ID. `max_size`
    /// limits the bytes of one component and its dependencies together.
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
            let composition = manifest.composition(component).map_err(LoadError::from);
            let binary = composition.and_then(|composition| composed(&component.source, composition, load, max_size));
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

/// Loads a component, and composes it with its dependencies and middleware if it has any.
pub(super) fn composed<S>(
    component: &S,
    composition: Composition<S>,
    load: &dyn Fn(&S) -> Result<Vec<u8>, LoadError>,
    max_size: u64,
) -> Result<Vec<u8>, LoadError> {
    if composition.len() > wasm::MAX_DEPENDENCIES {
        return Err(wasm::ComposeError::TooMany.into());
    }
    let component = load(component)?;
    if composition.is_empty() {
        return Ok(component);
    }

    let mut size = component.len() as u64;
    let binaries = composition.try_map(|source| {
        let bytes = load(&source)?;
        size += bytes.len() as u64;
        if size > max_size { Err(LoadError::from(SpinError::PartsTooLarge(max_size))) } else { Ok(bytes) }
    })?;
    Ok(wasm::compose_isolated(&into_component(component)?, &binaries.try_map(into_component)?)?)
}

/// Converts a module, which compilers for `wasip1` produce, to a component. A component is returned unchanged.
///
/// # Errors
/// The binary is invalid or not supported.
pub fn into_component(mut bytes: Vec<u8>) -> Result<Vec<u8>, LoadError> {
    // The mark makes the inspection refuse a module that cannot be converted safely.
    if wasm::inspect(&bytes)?.form == wasm::BinaryFormat::Module {
        wasm::mark_as_component(&mut bytes);
        wasm::inspect(&bytes)?;
    }
    Ok(wasm::componentize(bytes)?)
}

/// Checks that parts together do not exceed the maximum size of the composed component, which contains them all.
pub(super) fn check_composed_size(parts: &[Vec<u8>], max_size: u64) -> Result<(), SpinError> {
    let size: u64 = parts.iter().map(|part| part.len() as u64).sum();
    if size > max_size { Err(SpinError::PartsTooLarge(max_size)) } else { Ok(()) }
}
