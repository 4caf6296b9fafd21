//! Imports images from archives and Wasm binaries.

use std::io::{self, Cursor, Read};
use std::sync::Arc;

use futures::future::BoxFuture;
use registry_client::archive::{Archive, ArchiveError, ArchivedImage, ImageName};
use registry_client::image_builder::{WasmComponent, wasm_artifact};
use registry_client::manifest::PlatformPreference;
use registry_client::reference::NotAReference;
use registry_client::{PullError, PulledImage, Reference};
use runtime_contract::SandboxKind;

use super::local::{Origin, unnamed_reference};
use super::pull::ImageError;
use super::store::{ImageStore, StoredImage};

/// First bytes of a Wasm binary.
const WASM_MAGIC: [u8; 4] = *b"\0asm";

/// Errors of an import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The archive is invalid.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The given name, or one in the archive, is no valid reference.
    #[error(transparent)]
    Name(#[from] NotAReference),
    /// The archive has no full name for its image.
    #[error("{what} does not name its image{tag}: give it a name, as `--name team/app:v1`")]
    Unnamed {
        /// Kind of the source.
        what: &'static str,
        /// Description of the tag, if it has one.
        tag: String,
    },
    /// One name was given for several images.
    #[error("the archive holds {0} images, which cannot all have the name that was given: leave it out")]
    OneName(usize),
    /// The Wasm binary is invalid or too large.
    #[error("the Wasm binary cannot be imported: {0}")]
    Wasm(String),
    /// An image of the archive cannot be used.
    #[error(transparent)]
    Content(#[from] PullError),
    /// The image cannot be prepared.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The source or the store cannot be read or written.
    #[error("cannot read the import")]
    Read(#[source] io::Error),
}

/// Source of the names of imported images.
enum Naming {
    /// The only image gets this name.
    Given(Reference),
    /// The archive must name each image.
    Required,
    /// The archive may name its images.
    Optional,
}

impl Naming {
    fn given(&self) -> Option<&Reference> {
        match self {
            Self::Given(name) => Some(name),
            Self::Required | Self::Optional => None,
        }
    }
}

/// An imported image, whose content is in the store.
struct ImportedImage {
    reference: Reference,
    kind: Option<SandboxKind>,
    pulled: PulledImage,
}

/// A stored image with the name under which it was imported.
type NamedImage = (Reference, Arc<StoredImage>);

impl ImageStore {
    /// Imports the images of an archive, or a Wasm binary, as if they had been pulled under their names.
    ///
    /// # Errors
    /// The source is invalid or cannot be stored. Nothing is imported then.
    pub async fn import(
        self: &Arc<Self>,
        source: impl Read + Send + 'static,
        name: Option<String>,
    ) -> Result<Vec<NamedImage>, ImportError> {
        let name = name.map(|name| name.parse::<Reference>()).transpose()?;
        self.import_as(Box::new(source), name.map_or(Naming::Required, Naming::Given)).await
    }

    /// Imports the images of an archive as `docker load` does: those without a name are kept by their digests.
    ///
    /// # Errors
    /// Same as [`ImageStore::import`].
    pub async fn load(self: &Arc<Self>, source: impl Read + Send + 'static) -> Result<Vec<NamedImage>, ImportError> {
        self.import_as(Box::new(source), Naming::Optional).await
    }

    fn import_as(
        self: &Arc<Self>,
        source: Box<dyn Read + Send>,
        naming: Naming,
    ) -> BoxFuture<'_, Result<Vec<NamedImage>, ImportError>> {
        Box::pin(async move {
            // Prevents garbage collection until each image is recorded.
            let _lock = self.pull_lock.read().await;
            let store = Arc::clone(self);
            let joined = tokio::task::spawn_blocking(move || store.read_images(source, &naming)).await;
            let imported = joined.map_err(|error| ImportError::Read(io::Error::other(error)))??;
            let mut images = Vec::new();
            for ImportedImage { reference, kind, pulled } in imported {
                let image =
                    self.prepare_stored(&reference, &reference.to_string(), kind, &pulled, Origin::Local).await?;
                images.push((reference, image));
            }
            Ok(images)
        })
    }

    fn read_images(&self, mut source: impl Read, naming: &Naming) -> Result<Vec<ImportedImage>, ImportError> {
        let mut head = Vec::new();
        source.by_ref().take(WASM_MAGIC.len() as u64).read_to_end(&mut head).map_err(ImportError::Read)?;
        let is_wasm = head == WASM_MAGIC;
        let source = Cursor::new(head).chain(source);
        if is_wasm { Ok(vec![self.read_wasm(source, naming.given())?]) } else { self.read_archive(source, naming) }
    }

    /// Creates an artifact for a bare binary, so that a new build runs without a registry.
    fn read_wasm(&self, source: impl Read, name: Option<&Reference>) -> Result<ImportedImage, ImportError> {
        let reference = name.ok_or(ImportError::Unnamed { what: "a Wasm binary", tag: String::new() })?;
        let mut bytes = Vec::new();
        let limit = self.compile_limits.input;
        source.take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(ImportError::Read)?;
        if bytes.len() as u64 > limit {
            return Err(ImportError::Wasm(format!(
                "it has more than {limit} bytes: raise wasmCompiler.maxArtifactSize"
            )));
        }
        let binary = self.blobs.put(&bytes).map_err(ImportError::Read)?;
        let artifact = tokio::runtime::Handle::current().block_on(self.inspect(&binary));
        let artifact = artifact.map_err(|error| ImportError::Wasm(std_ext::error_chain(&error)))?;
        let component = (artifact.form == wasm::BinaryFormat::Component)
            .then_some(WasmComponent { exports: artifact.exports, imports: artifact.imports });
        let digest = wasm_artifact(&self.blobs, &bytes, component).map_err(ImportError::Read)?;
        let pulled = PulledImage::from_store(reference, &self.blobs, &digest, PlatformPreference::Wasm)?;
        Ok(ImportedImage { reference: reference.clone(), kind: None, pulled })
    }

    fn read_archive(&self, source: impl Read, naming: &Naming) -> Result<Vec<ImportedImage>, ImportError> {
        let mut archive = Archive::read(source, &self.blobs, &self.scratch)?;
        let entries = archive.images.clone();
        if naming.given().is_some() && entries.len() > 1 {
            return Err(ImportError::OneName(entries.len()));
        }
        // All names are checked before anything is stored.
        let named = entries.iter().map(|entry| Ok((entry, references(entry, naming)?)));
        let named = named.collect::<Result<Vec<(&ArchivedImage, Vec<Reference>)>, ImportError>>()?;
        let mut imported = Vec::new();
        for (entry, references) in named {
            for reference in references {
                let pulled = archive.import(entry, &reference, PlatformPreference::Linux)?;
                let wasm = archive.import(entry, &reference, PlatformPreference::Wasm)?;
                if wasm.digest != pulled.digest {
                    let reference = reference.clone();
                    let kind = Some(SandboxKind::Wasm);
                    imported.push(ImportedImage { reference, kind, pulled: wasm });
                }
                imported.push(ImportedImage { reference, kind: None, pulled });
            }
        }
        Ok(imported)
    }
}

fn references(entry: &ArchivedImage, naming: &Naming) -> Result<Vec<Reference>, ImportError> {
    if let Some(name) = naming.given() {
        return Ok(vec![name.clone()]);
    }
    let unnamed = |tag: String| ImportError::Unnamed { what: "the archive", tag };
    match &entry.name {
        ImageName::References(names) => names.iter().map(|name| Ok(name.parse()?)).collect(),
        _ if matches!(naming, Naming::Optional) => Ok(vec![unnamed_reference(&entry.digest)?]),
        ImageName::Tag(tag) => Err(unnamed(format!(" but for the tag {tag}"))),
        ImageName::None => Err(unnamed(String::new())),
    }
}
