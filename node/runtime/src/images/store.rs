//! The image store: images of this node and their references.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use file_io::file_tree::remove_tree;
use parking_lot::{Mutex, MutexGuard};
use registry_client::keyed_lock::KeyedLocks;
use registry_client::manifest::ProcessConfig;
use registry_client::repositories::RepositoryError;
use registry_client::signature::SignaturePolicy;
use registry_client::{BlobRecords, BlobStore, Client, ClientConfig, Digest, Reference, RepositoryStore};
use runtime_contract::privileges::Privileges;
use runtime_contract::runfile::{self, RunFileError};
use runtime_contract::{Image, ImageLineage, SandboxKind};
use serde::{Deserialize, Serialize};

use super::code_sharing::{CodeSharing, SharedCode};
use super::compiled_code::Compilations;
use super::layers::LayerStore;
use super::leases::Leases;
use super::local::Origin;
use super::{damaged_blobs, repair};

/// A pulled image that is ready to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    /// The image, as the agent sees it.
    pub image: Image,
    /// Defaults for its processes.
    pub process: ProcessConfig,
    /// Content that is run.
    pub content: ImageContent,
}

/// Content of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageContent {
    /// A root file system.
    Linux {
        /// Layers as the store names them, the lowest first.
        layers: Vec<Digest>,
    },
    /// A Wasm artifact, a blob of the store.
    Wasm {
        /// Digest of the binary.
        digest: Digest,
        /// Binary format.
        form: wasm::BinaryFormat,
        /// Entry point.
        entry: wasm::EntryPoint,
        /// Layers of an image with further files, the lowest first. Absent if release 0.1.0 has stored the image,
        /// which kept only its program.
        #[serde(default)]
        layers: Option<Vec<Digest>>,
    },
    /// A Spin application.
    Spin {
        /// The application.
        application: Box<spin::Application>,
        /// Blobs of its components, in the order of [`spin::Application::sources`].
        binaries: Vec<Digest>,
        /// Layer with a directory for each component that has files.
        files: Option<Digest>,
    },
}

impl ImageContent {
    /// Returns the blobs that are Wasm binaries.
    pub(crate) fn binaries(&self) -> &[Digest] {
        match self {
            Self::Linux { .. } => &[],
            Self::Wasm { digest, .. } => std::slice::from_ref(digest),
            Self::Spin { binaries, .. } => binaries,
        }
    }

    /// Returns the unpacked layers, the lowest first.
    pub fn layers(&self) -> &[Digest] {
        match self {
            Self::Linux { layers } => layers,
            Self::Wasm { layers, .. } => layers.as_deref().unwrap_or_default(),
            Self::Spin { files, .. } => files.as_slice(),
        }
    }
}

/// Errors of the image store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A directory cannot be created.
    #[error("open the image store {}", dir.display())]
    Open {
        /// The directory.
        dir: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The index cannot be read or written.
    #[error(transparent)]
    Index(#[from] RunFileError),
    /// Unused content cannot be removed.
    #[error("remove unused images from {}", dir.display())]
    Sweep {
        /// The directory.
        dir: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The registry's directory cannot be used.
    #[error(transparent)]
    Repositories(#[from] RepositoryError),
    /// The cache of compiled code cannot be opened.
    #[error(transparent)]
    Cache(#[from] wasm::CacheError),
}

/// Suffix of the index keys of images that were pulled for the Wasm sandbox.
pub(super) const WASM_KEY_SUFFIX: &str = " for wasi/wasm";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    /// By [`Image::id`].
    pub(super) images: BTreeMap<String, Arc<StoredImage>>,
    /// Normalized references, with the [`Image::id`] of their images.
    pub(super) references: BTreeMap<String, String>,
    /// Components that were composed of the artifacts of these images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) compositions: Vec<super::composition::Composition>,
    /// Whether the images have their volumes, which release 0.1.0 did not store.
    #[serde(default)]
    pub(super) has_volumes: bool,
    /// Whether Spin applications have their `ai_models`, which release 0.1.2 did not store.
    #[serde(default)]
    pub(super) has_ai_models: bool,
    /// The references that no registry has given, so that their images cannot be pulled again. Absent if a release
    /// before 0.1.2 wrote the index.
    #[serde(default)]
    pub(super) local_references: Option<BTreeSet<String>>,
    /// Verified signatures, by the digest of the manifest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) provenance: BTreeMap<String, super::signatures::Provenance>,
    /// The lineage of the images that are not independent, by [`Image::id`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) lineage: BTreeMap<String, ImageLineage>,
    /// `registry/repository@sha256:…` of the index, for those of `references` that name multi-platform images.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) repo_digests: BTreeMap<String, String>,
}

/// The images of a node.
#[derive(Debug)]
pub struct ImageStore {
    pub(super) blobs: Arc<BlobStore>,
    pub(super) records: Arc<BlobRecords>,
    pub(super) layers: Arc<LayerStore>,
    pub(super) client: Client,
    pub(super) exe: PathBuf,
    pub(super) privileges: Privileges,
    pub(super) cache: Arc<wasm::Cache>,
    pub(super) shared: Option<SharedCode>,
    pub(super) compile_limits: wasm::CompileLimits,
    pub(super) compilations: Compilations,
    /// Limits the number of inspector processes.
    pub(super) inspectors: tokio::sync::Semaphore,
    pub(super) source_ranges: super::SourceRanges,
    /// Held while the artifacts with these digests are composed.
    pub(super) composition_locks: KeyedLocks<Vec<Digest>>,
    pub(super) signatures: SignaturePolicy,
    /// Read lock for work on content without a lease, write lock for garbage collection.
    pub(super) pull_lock: tokio::sync::RwLock<()>,
    /// Repositories of the built-in registry, whether it is served or not.
    pub(super) repositories: Arc<RepositoryStore>,
    /// Directory for archives during an import.
    pub(super) scratch: PathBuf,
    /// Layers of adopted containers whose images the index lacks. They are kept until the next start.
    pub(super) unindexed_layers: OnceLock<Vec<PathBuf>>,
    pub(super) leases: Arc<Leases>,
    index_file: PathBuf,
    index: Mutex<Index>,
    /// Digest of the index that this process has last written durably.
    saved_index: Mutex<Option<Digest>>,
}

impl ImageStore {
    /// Opens the store in `dir`, with compiled code in `compiled`. `exe` runs the roles that compile and unpack.
    /// Without root it keeps only artifacts, because only root can set the owners of files in a root file system.
    /// `sharing` configures the sharing of compiled code with other nodes.
    ///
    /// # Errors
    /// A directory or the index cannot be used.
    pub fn open(
        dir: &Path,
        compiled: &Path,
        exe: &Path,
        registry: ClientConfig,
        privileges: Privileges,
        sharing: Option<CodeSharing>,
    ) -> Result<ImageStore, StoreError> {
        let open = |source| StoreError::Open { dir: dir.to_owned(), source };
        let index_file = dir.join("index.json");
        let client = Client::new(registry).caching_manifests(dir.join("manifests"));
        let cache = Arc::new(repair::open_cache(compiled)?);
        let shared = sharing.map(|sharing| SharedCode::open(sharing, client.clone(), compiled)).transpose()?;
        let blobs = Arc::new(BlobStore::open(&dir.join("blobs")).map_err(open)?);
        let repositories = Arc::new(RepositoryStore::open(&dir.join("registry"), Arc::clone(&blobs))?);

        damaged_blobs::remove_damaged_blobs(&blobs).map_err(open)?;
        damaged_blobs::remove_damaged_links(&dir.join("registry"), &repositories).map_err(open)?;
        let records = Arc::new(BlobRecords::open(dir.join("records")).map_err(open)?);
        records.retain(|name| blobs.dir().join(name).exists()).map_err(open)?;
        let has_blobs = std::fs::read_dir(blobs.dir()).map_err(open)?.next().is_some();
        let mut index = repair::read_index(&index_file, has_blobs)?;
        index.migrate(&blobs, &client);

        let scratch = dir.join("import");
        // Left by an import that was killed.
        remove_tree(&scratch).map_err(open)?;
        Ok(ImageStore {
            repositories,
            blobs,
            scratch,
            layers: Arc::new(LayerStore::open(&dir.join("layers"), Arc::clone(&records)).map_err(open)?),
            client: client.recording_sources(Arc::clone(&records)),
            records,
            exe: exe.to_owned(),
            privileges,
            cache,
            shared,
            compile_limits: wasm::CompileLimits::default(),
            compilations: Compilations::default(),
            inspectors: tokio::sync::Semaphore::new(super::inspector::MAX_INSPECTORS),
            source_ranges: super::SourceRanges::default(),
            composition_locks: KeyedLocks::default(),
            signatures: SignaturePolicy::default(),
            pull_lock: tokio::sync::RwLock::default(),
            unindexed_layers: OnceLock::new(),
            leases: Arc::default(),
            index: Mutex::new(index),
            saved_index: Mutex::default(),
            index_file,
        })
    }

    /// Returns the image for a reference or an [`Image::id`].
    pub fn get(&self, reference: &str) -> Option<Arc<StoredImage>> {
        let index = self.lock_index();
        if let Some(image) = index.images.get(reference) {
            return Some(Arc::clone(image));
        }
        let normalized = reference.parse::<Reference>().ok()?.to_string();
        let id = index.id_for(&normalized).unwrap_or(&normalized);
        index.images.get(id).cloned()
    }

    /// Returns the image that was pulled under this reference for a kind of sandbox, or any if `kind` is `None`.
    pub fn get_for_kind(&self, reference: &str, kind: Option<SandboxKind>) -> Option<Arc<StoredImage>> {
        let pulled_for_kind = || {
            let index = self.lock_index();
            let id = index.id_for(&key(&reference.parse().ok()?, kind))?;
            index.images.get(id).cloned()
        };
        match kind {
            Some(SandboxKind::Wasm) => pulled_for_kind()
                .or_else(|| self.get(reference).filter(|stored| stored.image.kind == SandboxKind::Wasm)),
            Some(SandboxKind::Linux) | None => self.get(reference),
        }
    }

    /// Lists all images.
    pub fn list(&self) -> Vec<Arc<StoredImage>> {
        self.lock_index().images.values().cloned().collect()
    }

    /// Repositories of the built-in registry.
    pub fn repositories(&self) -> &Arc<RepositoryStore> {
        &self.repositories
    }

    /// Returns the directories of unpacked layers, as overlayfs mounts them. It refuses the same directory twice, so of a
    /// repeated layer only the topmost is left: it hides or replaces all that the lower ones contribute.
    pub fn layer_paths(&self, layers: &[Digest]) -> Vec<PathBuf> {
        let topmost = layers.iter().enumerate().filter(|(at, layer)| !layers[at + 1..].contains(layer));
        topmost.map(|(_, layer)| self.layers.path(layer)).collect()
    }

    /// Records an image under a reference, which may have named an index at a registry.
    pub(super) fn record(
        &self,
        reference: &Reference,
        kind: Option<SandboxKind>,
        image: StoredImage,
        origin: Origin,
        index_digest: Option<&Digest>,
    ) -> Result<Arc<StoredImage>, StoreError> {
        let image = Arc::new(image);
        self.update_index(|index| {
            index.set_lineage(&image, origin);
            index.images.insert(image.image.id.clone(), Arc::clone(&image));
            index.references.insert(key(reference, kind), image.image.id.clone());
            index.set_origin(key(reference, kind), origin);
            index.set_repo_digest(reference, kind, index_digest);
        })?;
        Ok(image)
    }

    /// Removes all images from the index whose ids are not in `used`. Returns the remaining images.
    pub(super) fn retain_images(&self, used: &BTreeSet<String>) -> Result<Vec<Arc<StoredImage>>, StoreError> {
        self.update_index(|index| {
            index.images.retain(|id, _| used.contains(id));
            index.references.retain(|_, id| used.contains(id));
            index.images.values().cloned().collect()
        })
    }

    /// Runs `read` on the index.
    pub(super) fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.lock_index())
    }

    /// Changes the index and writes it durably.
    pub(super) fn update_index<T>(&self, change: impl FnOnce(&mut Index) -> T) -> Result<T, StoreError> {
        let mut index = self.lock_index();
        let outcome = change(&mut index);

        // A pod with `imagePullPolicy: Always` records the same image at each start, and need not wait for the disk.
        let digest = serde_json::to_vec(&*index).ok().map(|text| Digest::of(&text));
        let mut saved = self.saved_index.lock();
        if saved.take().is_none_or(|saved| Some(saved) != digest) {
            runfile::write_durably(&self.index_file, &*index)?;
        }
        *saved = digest;
        Ok(outcome)
    }

    fn lock_index(&self) -> MutexGuard<'_, Index> {
        // Each change of the index is one step, so a panic leaves it consistent.
        self.index.lock()
    }
}

/// Key of an image in the index. An image for several platforms can have two.
pub(super) fn key(reference: &Reference, kind: Option<SandboxKind>) -> String {
    match kind {
        Some(SandboxKind::Wasm) => format!("{reference}{WASM_KEY_SUFFIX}"),
        Some(SandboxKind::Linux) | None => reference.to_string(),
    }
}

/// Errors of getting compiled code.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    /// The digest is no valid key for the cache.
    #[error(transparent)]
    Digest(#[from] wasm::cache::DigestError),
    /// Compiling or caching failed.
    #[error(transparent)]
    Cache(#[from] wasm::CacheError),
    /// The node is shutting down.
    #[error("compiling was cancelled")]
    Cancelled(#[from] tokio::task::JoinError),
}
