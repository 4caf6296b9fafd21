//! Reads Spin's artifact from a store that has all its layers.

use std::fs::File;
use std::io::{self, Read};

use registry_client::manifest::{Descriptor, Manifest};
use registry_client::{BlobStore, Digest};
use spin::artifact::{APPLICATION_LAYER, BUNDLE_LAYER, WASM_LAYER};
use spin::{Application, FileSink, FileSources, LockedApp};
use std_ext::CollectBTree;
use wasm::{BinaryFormat, EntryPoint};

/// The blobs of an application: a store, or those that the agent gives to the inspector.
pub trait Blobs: std::fmt::Debug {
    /// Opens a blob.
    ///
    /// # Errors
    /// It does not exist or cannot be opened.
    fn open(&self, digest: &Digest) -> io::Result<File>;

    /// Stores bytes under their digest.
    ///
    /// # Errors
    /// They cannot be written.
    fn put(&self, bytes: &[u8]) -> io::Result<Digest>;

    /// Reads a blob.
    ///
    /// # Errors
    /// It does not exist or cannot be read.
    fn read(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(digest)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl Blobs for BlobStore {
    fn open(&self, digest: &Digest) -> io::Result<File> {
        File::open(self.path(digest))
    }

    fn put(&self, bytes: &[u8]) -> io::Result<Digest> {
        BlobStore::put(self, bytes)
    }
}

/// Reasons why a Spin application cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SpinError {
    /// The application is invalid or not supported.
    #[error(transparent)]
    Application(#[from] spin::Error),
    /// The manifest lacks a layer.
    #[error("the artifact has no layer for {0}: push the application again")]
    MissingLayer(String),
    /// The locked application is too large.
    #[error("the description of the application has more than {} bytes", LockedApp::MAX_SIZE)]
    TooLarge,
    /// A component is not valid Wasm.
    #[error("the component {0:?} is invalid")]
    Component(String, #[source] wasm::InspectError),
    /// A component with the WAGI executor is not a command.
    #[error("the component {0:?} has the WAGI executor, but is not a command: remove `executor` from its trigger")]
    NoCommand(String),
    /// A component cannot handle the requests of its trigger.
    #[error(
        "the component {0:?} has an HTTP trigger, but exports none of wasi:http/incoming-handler, wasi:http/handler and \
         fermyon:spin/inbound-http (it exports: {1}): build it with a Spin SDK, or set `executor = {{ type = \"wagi\" }}` \
         for a command"
    )]
    NoHandler(String, String),
    /// The binary of a component or of one of its dependencies is not available.
    #[error("cannot load the component {0}")]
    Load(String, #[source] super::spin_package::LoadError),
    /// A component and its dependencies are too large together.
    #[error(
        "the component and its dependencies have more than {0} bytes together: make them smaller, or raise \
         wasmCompiler.maxArtifactSize"
    )]
    PartsTooLarge(u64),
    /// A source is in a package registry.
    #[error("the source {0} from a package registry is not supported: download it with `wkg get`, and name the file")]
    PackageSource(String),
    /// A file of an image is missing, too large or invalid.
    #[error("cannot read {0} of the image")]
    ImageFile(String, #[source] io::Error),
    /// The store cannot be read or written.
    #[error("cannot use the stored layers")]
    Disk(#[from] io::Error),
}

/// A Spin application whose layers are in a store.
#[derive(Debug)]
pub struct SpinArtifact {
    /// The application.
    pub application: Application,
    /// The binaries of [`Application::sources`], in that order.
    pub binaries: Vec<SpinBinary>,
    /// Digest that identifies its static files; `None` if it has none.
    pub files: Option<Digest>,
    pub(super) locked: LockedApp,
    sources: FileSources<Digest>,
}

/// The binary of one or more components.
#[derive(Debug)]
pub struct SpinBinary {
    /// Its entry in [`Application::sources`].
    pub source: String,
    /// The blob to compile: the source, or a copy of a module that is marked for conversion.
    pub digest: Digest,
    /// Its imports and exports.
    pub artifact: wasm::Artifact,
}

/// Returns the locked application of an artifact, with its layer.
pub(super) fn read_locked<'a>(
    manifest: &'a Manifest,
    blobs: &dyn Blobs,
) -> Result<(&'a Descriptor, LockedApp), SpinError> {
    let layer = manifest.layers.iter().find(|layer| layer.media_type == APPLICATION_LAYER);
    let layer = layer.ok_or_else(|| SpinError::MissingLayer(APPLICATION_LAYER.to_owned()))?;
    if blobs.open(&layer.digest)?.metadata()?.len() > LockedApp::MAX_SIZE {
        return Err(SpinError::TooLarge);
    }
    Ok((layer, LockedApp::parse(&blobs.read(&layer.digest)?)?))
}

impl SpinArtifact {
    /// Reads an application, and inspects its components. Blocks.
    ///
    /// # Errors
    /// The application is invalid or not supported.
    pub fn read(manifest: &Manifest, blobs: &dyn Blobs) -> Result<Self, SpinError> {
        let (layer, locked) = read_locked(manifest, blobs)?;
        let application = Application::new(&locked)?;

        let binaries = application.sources().into_iter().map(|source| inspect(&application, source, manifest, blobs));
        let binaries = binaries.collect::<Result<_, _>>()?;

        // An application reaches only the blobs of its own manifest.
        let digest = |layer: &Descriptor| layer.digest.clone();
        let sources = FileSources {
            layers: manifest.layers.iter().map(|layer| (layer.digest.to_string(), digest(layer))).collect_btree(),
            bundles: manifest.layers.iter().filter(|layer| layer.media_type == BUNDLE_LAYER).map(digest).collect(),
        };
        let has_files = application.components.iter().any(|component| component.has_files);
        let files = has_files.then(|| Digest::of(format!("files of {}", layer.digest).as_bytes()));
        Ok(Self { application, binaries, files, locked, sources })
    }

    /// Writes the static files to a sink. Blocks.
    ///
    /// # Errors
    /// A file is invalid or missing, or cannot be written.
    pub fn write_files(&self, blobs: &dyn Blobs, sink: &mut dyn FileSink) -> Result<(), SpinError> {
        Ok(spin::write_files(&self.locked, &self.sources, &|digest| blobs.open(digest), sink)?)
    }

    /// Returns the imports and exports of all components together.
    #[must_use]
    pub fn interfaces(&self) -> wasm::Artifact {
        let union = |names: fn(&wasm::Artifact) -> &Vec<String>| {
            let mut all: Vec<_> = self.binaries.iter().flat_map(|binary| names(&binary.artifact)).cloned().collect();
            all.sort_unstable();
            all.dedup();
            all
        };
        let (imports, exports) = (union(|artifact| &artifact.imports), union(|artifact| &artifact.exports));
        wasm::Artifact { form: BinaryFormat::Component, imports, exports, entry: EntryPoint::Http }
    }
}

fn inspect(
    application: &Application,
    source: &str,
    manifest: &Manifest,
    blobs: &dyn Blobs,
) -> Result<SpinBinary, SpinError> {
    let mut ids = application.components.iter().filter(|it| it.source == source).map(|it| it.id.clone());
    let id = ids.clone().next().unwrap_or_default();
    let layer = manifest.layers.iter().find(|layer| layer.media_type == WASM_LAYER && layer.digest.as_str() == source);
    let layer = layer.ok_or_else(|| SpinError::MissingLayer(format!("the component {id:?}")))?;

    let invalid = |error| SpinError::Component(id.clone(), error);
    let mut digest = layer.digest.clone();
    let mut bytes = blobs.read(&digest)?;
    let mut artifact = wasm::inspect(&bytes).map_err(invalid)?;
    if artifact.form == BinaryFormat::Module {
        wasm::mark_as_component(&mut bytes);
        artifact = wasm::inspect(&bytes).map_err(invalid)?;
        digest = blobs.put(&bytes)?;
    }

    ids.try_for_each(|id| check_http_triggers(application, id, &artifact))?;
    Ok(SpinBinary { source: source.to_owned(), digest, artifact })
}

/// Checks that a component has the entry point that its executor calls.
fn check_http_triggers(application: &Application, id: String, artifact: &wasm::Artifact) -> Result<(), SpinError> {
    let mut triggers = application.http.iter().filter(|trigger| trigger.component() == Some(id.as_str()));
    let expected = |is_wagi| if is_wagi { EntryPoint::Command } else { EntryPoint::Http };

    match triggers.find(|trigger| artifact.entry != expected(trigger.wagi.is_some())) {
        None => Ok(()),
        Some(trigger) if trigger.wagi.is_some() => Err(SpinError::NoCommand(id)),
        Some(_) if artifact.exports.is_empty() => Err(SpinError::NoHandler(id, "no interface".to_owned())),
        Some(_) => Err(SpinError::NoHandler(id, artifact.exports.join(", "))),
    }
}
