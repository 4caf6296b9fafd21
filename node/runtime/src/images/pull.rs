//! Pulls images: from a reference to something that can be started.

mod download;
mod spin_application;
mod spin_image;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use registry_client::manifest::{Descriptor, ImageConfig, Manifest, PlatformPreference, ProcessConfig};
use registry_client::progress::Meter;
use registry_client::signature::SignatureError;
use registry_client::{Credentials, Digest, PullError, PulledImage, Reference, ResolvedImage, ReusePolicy};
use runtime_contract::privileges::Privileges;
use runtime_contract::{Image, SandboxKind};
use tokio::sync::mpsc;

use super::detect::{self, ManifestKind, UnsupportedManifest};
use super::entrypoint;
use super::inspector::InspectorError;
use super::layers::LayerError;
use super::local::Origin;
use super::store::{CodeError, ImageContent, ImageStore, Index, StoreError, StoredImage};

/// Layers of one image that are fetched or unpacked at the same time.
const PARALLEL_LAYERS: usize = 6;

/// Errors of a pull.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The reference is invalid.
    #[error(transparent)]
    Name(#[from] registry_client::reference::NotAReference),
    /// The registry, the network or the disk failed.
    #[error(transparent)]
    Pull(#[from] PullError),
    /// The image lacks a required signature.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The kind of image is not supported.
    #[error("{reference}: {refusal}")]
    Refused {
        /// The requested reference.
        reference: String,
        /// The reason.
        #[source]
        refusal: UnsupportedManifest,
    },
    /// The image has a root file system, and this node runs only Wasm artifacts.
    #[error(
        "{reference}: a Linux image needs root, and this node runs without: run `bireme up` as root or with --rootless, or use an image \
         that is a Wasm artifact"
    )]
    NeedsRoot {
        /// The requested reference.
        reference: String,
    },
    /// The config is no valid image config.
    #[error("{reference}: the image's config cannot be read")]
    Config {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// The config has a different number of layers than the manifest.
    #[error("{reference}: the manifest has {layers} layers, the image's config {diff_ids}: the image is damaged")]
    LayerCount {
        /// The requested reference.
        reference: String,
        /// Number of layers in the manifest.
        layers: usize,
        /// Number of diff ids in the config.
        diff_ids: usize,
    },
    /// A layer cannot be unpacked.
    #[error("{reference}: a layer is not usable")]
    Layer {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: LayerError,
    },
    /// The artifact cannot be inspected.
    #[error("{reference}: {source}")]
    Artifact {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: InspectorError,
    },
    /// The artifact exceeds the node's size limit.
    #[error("{reference}: {source}")]
    TooLarge {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: wasm::CompileError,
    },
    /// The Spin application is invalid or not supported.
    #[error("{reference}: the Spin application cannot be run")]
    Spin {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: InspectorError,
    },
    /// The image's platform is Wasm, but its entrypoint is missing or something else.
    #[error("{reference}: the image's platform is Wasm, but its entrypoint {entrypoint:?} is not a Wasm binary")]
    Entrypoint {
        /// The requested reference.
        reference: String,
        /// The program.
        entrypoint: Option<PathBuf>,
    },
    /// The artifact cannot be compiled.
    #[error("{reference}: the Wasm artifact cannot be compiled")]
    Compile {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: CodeError,
    },
    /// A file of the store cannot be read or written.
    #[error("{reference}: read or write the image store")]
    Disk {
        /// The requested reference.
        reference: String,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The index cannot be updated.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ImageError {
    /// Returns `waiting.reason` for the error, as the kubelet names it.
    pub fn reason(&self) -> &'static str {
        match self {
            ImageError::Name(_) => "InvalidImageName",
            ImageError::Pull(PullError::Unreachable { .. })
            | ImageError::Signature(SignatureError::Unavailable(PullError::Unreachable { .. })) => {
                "RegistryUnavailable"
            }
            _ => "ErrImagePull",
        }
    }
}

/// The user for whom an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requester {
    /// Somebody who may have only what their credentials give access to.
    Tenant,
    /// A user of the Docker API or the builder.
    Administrator,
    /// A Docker service with a login.
    ServiceLogin,
}

impl ImageStore {
    /// Pulls an image: fetches and verifies it, detects its kind, unpacks or compiles it, and records it. Of an image
    /// for several platforms, the variant for `kind` is used. Content that the node has already is reused only if this pull
    /// could have fetched it.
    ///
    /// # Errors
    /// A step failed. Fetched blobs stay for the next attempt.
    pub fn pull<'a>(
        self: &'a Arc<Self>,
        reference: &'a str,
        kind: Option<SandboxKind>,
        credentials: Option<&'a Credentials>,
        progress: Option<mpsc::Sender<registry_client::Progress>>,
    ) -> BoxFuture<'a, Result<Arc<StoredImage>, ImageError>> {
        self.pull_as(reference, kind, credentials, progress, Requester::Tenant)
    }

    /// Pulls an image for a user who can read all images of the node, and may therefore reuse any content.
    ///
    /// # Errors
    /// Same as [`ImageStore::pull`].
    pub fn pull_for_administrator<'a>(
        self: &'a Arc<Self>,
        reference: &'a str,
        kind: Option<SandboxKind>,
        credentials: Option<&'a Credentials>,
        progress: Option<mpsc::Sender<registry_client::Progress>>,
    ) -> BoxFuture<'a, Result<Arc<StoredImage>, ImageError>> {
        self.pull_as(reference, kind, credentials, progress, Requester::Administrator)
    }

    /// Pulls an image for a Docker service. Other pods do not gain access to it through the service's login.
    ///
    /// # Errors
    /// Same as [`ImageStore::pull`].
    pub fn pull_for_service<'a>(
        self: &'a Arc<Self>,
        reference: &'a str,
        kind: Option<SandboxKind>,
        credentials: Option<&'a Credentials>,
        progress: Option<mpsc::Sender<registry_client::Progress>>,
    ) -> BoxFuture<'a, Result<Arc<StoredImage>, ImageError>> {
        let requester = if credentials.is_some() { Requester::ServiceLogin } else { Requester::Administrator };
        self.pull_as(reference, kind, credentials, progress, requester)
    }

    fn pull_as<'a>(
        self: &'a Arc<Self>,
        reference: &'a str,
        kind: Option<SandboxKind>,
        credentials: Option<&'a Credentials>,
        progress: Option<mpsc::Sender<registry_client::Progress>>,
        requester: Requester,
    ) -> BoxFuture<'a, Result<Arc<StoredImage>, ImageError>> {
        Box::pin(async move {
            let parsed: Reference = reference.parse()?;
            if reference == runtime_contract::STORE_IMAGE {
                let _lock = self.pull_lock.read().await;
                return self.prepare_built_in(&parsed, reference, kind).await;
            }

            if requester == Requester::Tenant {
                self.repositories.authorize_pull(&parsed, credentials.or(self.client.login_for(&parsed))).await?;
            }
            let verified = self.verify_signature(&parsed, credentials).await?;
            // The tag may have moved since the signature was verified.
            let source = verified.as_ref().map_or_else(|| parsed.clone(), |verified| parsed.pinned(&verified.digest));
            let stored = self.pull_from(&source, reference, kind, credentials, progress, requester).await?;
            if let Some(verified) = verified {
                self.record_signer(&stored, &verified.key)?;
            }
            Ok(stored)
        })
    }

    /// Pulls the image that `source` names, and records it under `reference`. While it waits for the registry, leases
    /// protect its content, so that garbage collection can continue.
    async fn pull_from(
        self: &Arc<Self>,
        source: &Reference,
        reference: &str,
        kind: Option<SandboxKind>,
        credentials: Option<&Credentials>,
        progress: Option<mpsc::Sender<registry_client::Progress>>,
        requester: Requester,
    ) -> Result<Arc<StoredImage>, ImageError> {
        let origin = if requester == Requester::ServiceLogin { Origin::ServiceLogin } else { Origin::Registry };
        let reuse = if requester == Requester::Tenant { ReusePolicy::Proven } else { ReusePolicy::Any };
        let parsed: Reference = reference.parse()?;
        let preferred =
            if kind == Some(SandboxKind::Wasm) { PlatformPreference::Wasm } else { PlatformPreference::Linux };
        let lock = self.pull_lock.read().await;
        if let Some(pulled) = self.repositories.find_image(source, preferred) {
            return self.prepare_stored(&parsed, reference, kind, &pulled?, Origin::Registry).await;
        }
        drop(lock);

        let resolved = self.client.preferring(preferred).reusing(reuse).resolve(source, credentials).await?;
        let id = image_id(&parsed, &resolved.digest);
        let index = resolved.index.as_ref();
        let source = Some((&resolved, resolved.meter(progress)));
        let mut job = PullJob { store: self, reference, id, manifest: &resolved.manifest, source, reuse };
        let _blobs = job.lease_blobs(&resolved).await;
        // An image with this id is no proof of access: it may be a copy that was tagged or imported under this name.
        let is_known = self.get(&job.id).is_some();
        if is_known && reuse == ReusePolicy::Proven {
            job.fetch_blobs(&resolved).await?;
            job.source = None;
        }

        let lock = self.pull_lock.read().await;
        if is_known && let Some(existing) = self.find_runnable(&job.id).await {
            let image = Image { reference: reference.to_owned(), ..existing.image.clone() };
            return Ok(self.record(
                &parsed,
                kind,
                StoredImage { image, ..StoredImage::clone(&existing) },
                origin,
                index,
            )?);
        }
        drop(lock);

        let _layers = job.download(&resolved).await?;
        job.source = None;
        let _lock = self.pull_lock.read().await;
        Ok(self.record(&parsed, kind, job.prepare().await?, origin, index)?)
    }

    /// Prepares an image whose content is in the store, and records it. The caller holds `pull_lock`, which prevents
    /// garbage collection.
    pub(super) fn prepare_stored<'a>(
        self: &'a Arc<Self>,
        parsed: &'a Reference,
        reference: &'a str,
        kind: Option<SandboxKind>,
        pulled: &'a PulledImage,
        origin: Origin,
    ) -> BoxFuture<'a, Result<Arc<StoredImage>, ImageError>> {
        Box::pin(async move {
            let id = image_id(parsed, &pulled.digest);
            // Tenants may be able to push to the built-in registry.
            let reuse = if origin == Origin::Local { ReusePolicy::Any } else { ReusePolicy::Proven };
            let job = PullJob { store: self, reference, id, manifest: &pulled.manifest, source: None, reuse };
            let image = job.prepare().await?;
            // No registry is known to have the index of an imported archive.
            let index = pulled.index.as_ref().filter(|_| !matches!(origin, Origin::Local));
            Ok(self.record(parsed, kind, image, origin, index)?)
        })
    }

    /// Prepares a recorded image again from its blobs. Returns whether they are all here.
    pub(super) async fn prepare_again(self: &Arc<Self>, stored: &StoredImage) -> Result<bool, ImageError> {
        // Prevents garbage collection meanwhile.
        let _lock = self.pull_lock.read().await;
        let id = &stored.image.id;
        let Ok(complete) = self.find_complete(id) else { return Ok(false) };

        let reference = &stored.image.reference;
        let (manifest, reuse) = (&complete.manifest, ReusePolicy::Any);
        let job = PullJob { store: self, reference, id: id.clone(), manifest, source: None, reuse };
        let image = job.prepare().await?;
        self.update_index(|index: &mut Index| index.images.get_mut(id).map(|current| *current = Arc::new(image)))?;
        Ok(true)
    }

    /// Returns an image if all its blobs and layers, or its artifact and compiled code, are here.
    async fn find_runnable(&self, id: &str) -> Option<Arc<StoredImage>> {
        let image = self.get(id)?;
        let is_complete = match &image.content {
            ImageContent::Linux { .. } => self.find_complete(id).is_ok(),
            ImageContent::Wasm { digest, layers, .. } => {
                layers.is_some() && !self.artifacts_without_code().contains(digest)
            }
            ImageContent::Spin { binaries, .. } => {
                self.find_complete(id).is_ok() && !self.artifacts_without_code().iter().any(|it| binaries.contains(it))
            }
        };
        (is_complete && self.is_intact(&image).await).then_some(image)
    }
}

pub(super) fn image_id(reference: &Reference, manifest: &Digest) -> String {
    format!("{}/{}@{manifest}", reference.registry(), reference.repository())
}

/// An image that is being prepared.
struct PullJob<'a> {
    store: &'a Arc<ImageStore>,
    reference: &'a str,
    id: String,
    manifest: &'a Manifest,
    /// The registry's image and the progress of its download; `None` if the content is in the store already.
    source: Option<(&'a ResolvedImage, Meter)>,
    reuse: ReusePolicy,
}

impl PullJob<'_> {
    /// Prepares the image from its blobs in the store. The caller holds `pull_lock`.
    async fn prepare(&self) -> Result<StoredImage, ImageError> {
        let manifest = self.manifest;
        let config = self.config(manifest)?;
        match self.detect(&config)? {
            ManifestKind::Artifact(layer) => self.prepare_artifact(config.config, layer.digest, Vec::new()).await,
            ManifestKind::Spin => Box::pin(self.prepare_spin(config.config)).await,
            kind @ (ManifestKind::WasmImage | ManifestKind::Image) => {
                let layers = self.unpack(manifest, &config).await?;
                let paths = self.store.layer_paths(&layers);
                match self.read_wasm_entrypoint(&config.config, &paths)? {
                    Some((bytes, has_other_files)) => {
                        let digest = self.store.blobs.put(&bytes).map_err(|source| self.disk_error(source))?;
                        drop(bytes);
                        let layers = if has_other_files { layers } else { Vec::new() };
                        self.prepare_artifact(config.config, digest, layers).await
                    }
                    None if spin_image::is_spin_image(&kind, &config.config, &paths) => {
                        Box::pin(self.prepare_spin_image(config.config, paths)).await
                    }
                    None if kind == ManifestKind::WasmImage => {
                        let entrypoint = entrypoint::program(&config.config);
                        Err(ImageError::Entrypoint { reference: self.reference.to_owned(), entrypoint })
                    }
                    None => Ok(self.linux_image(manifest, config.config, layers)),
                }
            }
        }
    }

    /// Returns the kind of the image, if this node can run it.
    fn detect(&self, config: &ImageConfig) -> Result<ManifestKind, ImageError> {
        let refused = |refusal| ImageError::Refused { reference: self.reference.to_owned(), refusal };
        let kind = detect::detect(self.manifest, config).map_err(refused)?;
        match &kind {
            ManifestKind::Artifact(layer) => self.check_size(layer.size)?,
            ManifestKind::WasmImage | ManifestKind::Image if self.store.privileges == Privileges::None => {
                return Err(ImageError::NeedsRoot { reference: self.reference.to_owned() });
            }
            ManifestKind::Spin => self.check_spin_size()?,
            ManifestKind::WasmImage | ManifestKind::Image => {}
        }
        Ok(kind)
    }

    async fn fetch(&self, blob: &Descriptor) -> Result<(), ImageError> {
        let Some((image, meter)) = &self.source else { return Ok(()) };
        Ok(image.fetch(blob, &self.store.blobs, meter).await?)
    }

    /// Reads the image config. Artifacts have configs of other types, which are ignored.
    fn config(&self, manifest: &Manifest) -> Result<ImageConfig, ImageError> {
        let kind = manifest.config.media_type.as_str();
        if !kind.contains("image") {
            return Ok(ImageConfig::default());
        }
        let bytes = self.store.blobs.read(&manifest.config.digest).map_err(|source| self.disk_error(source))?;
        serde_json::from_slice(&bytes)
            .map_err(|source| ImageError::Config { reference: self.reference.to_owned(), source })
    }

    /// Fetches and unpacks all layers. Returns them as the store names them.
    async fn unpack(&self, manifest: &Manifest, config: &ImageConfig) -> Result<Vec<Digest>, ImageError> {
        let diff_ids = &config.rootfs.diff_ids;
        if diff_ids.len() != manifest.layers.len() {
            return Err(ImageError::LayerCount {
                reference: self.reference.to_owned(),
                layers: manifest.layers.len(),
                diff_ids: diff_ids.len(),
            });
        }
        // Futures that are collected beforehand let the compiler see that the whole pull is `Send`.
        let jobs: Vec<_> = (0..diff_ids.len())
            .map(|at| async move {
                self.fetch(&manifest.layers[at]).await?;
                let lower = (at == 0).then(Vec::new);
                Ok::<_, ImageError>((at, self.unpack_layer(&manifest.layers[at], &diff_ids[..=at], lower).await?))
            })
            .collect();
        let stream = futures::stream::iter(jobs).buffer_unordered(PARALLEL_LAYERS);
        let mut unpacked: Vec<(usize, Option<Digest>)> = stream.try_collect().await?;
        unpacked.sort_unstable_by_key(|(at, _)| *at);
        let mut layers = Vec::new();
        for (at, layer) in unpacked {
            layers.extend(match layer {
                Some(layer) => Some(layer),
                // It leaves out directories that it shares with the layers below, which are here now.
                None => {
                    let lower = self.store.layer_paths(&layers);
                    self.unpack_layer(&manifest.layers[at], &diff_ids[..=at], Some(lower)).await?
                }
            });
        }
        Ok(layers)
    }

    /// Unpacks a fetched layer, as [`super::layers::LayerStore::ensure_unpacked`] does.
    async fn unpack_layer(
        &self,
        layer: &Descriptor,
        diff_ids: &[Digest],
        lower: Option<Vec<PathBuf>>,
    ) -> Result<Option<Digest>, ImageError> {
        let blob = self.store.blobs.path(&layer.digest);
        let unpacked =
            self.store.layers.ensure_unpacked(&self.store.exe, blob, layer, diff_ids, lower, self.reuse).await;
        unpacked.map_err(|source| ImageError::Layer { reference: self.reference.to_owned(), source })
    }

    /// Reads the image's program if it is Wasm, and returns whether the image contains other files.
    fn read_wasm_entrypoint(
        &self,
        process: &ProcessConfig,
        layers: &[PathBuf],
    ) -> Result<Option<(Vec<u8>, bool)>, ImageError> {
        let Some(program) = entrypoint::program(process) else { return Ok(None) };
        let disk_error = |source| self.disk_error(source);
        let Some(mut file) = entrypoint::open_in_layers(layers, &program).map_err(disk_error)? else { return Ok(None) };
        if !entrypoint::is_wasm(&mut file).map_err(disk_error)? {
            return Ok(None);
        }

        self.check_size(file.metadata().map_err(disk_error)?.len())?;
        let mut bytes = Vec::new();
        let _length = std::io::Read::read_to_end(&mut file, &mut bytes).map_err(disk_error)?;
        Ok(Some((bytes, entrypoint::has_other_files(layers, &program).map_err(disk_error)?)))
    }

    /// Checks the size of a Wasm binary before it is read into memory.
    fn check_size(&self, size: u64) -> Result<(), ImageError> {
        let checked = self.store.compile_limits.check_size(size);
        checked.map_err(|source| ImageError::TooLarge { reference: self.reference.to_owned(), source })
    }

    async fn prepare_artifact(
        &self,
        process: ProcessConfig,
        digest: Digest,
        layers: Vec<Digest>,
    ) -> Result<StoredImage, ImageError> {
        let reference = self.reference.to_owned();
        let artifact = Box::pin(self.store.inspect(&digest)).await;
        let artifact = artifact.map_err(|source| ImageError::Artifact { reference: reference.clone(), source })?;
        // A library, or an artifact with missing imports, can only be part of a composition, which is compiled as a whole.
        if artifact.entry != wasm::EntryPoint::Reactor && wasm::missing_imports(&artifact).is_empty() {
            let compiled = self.store.compiled_code(&digest, Some(self.reference)).await;
            compiled.map_err(|source| ImageError::Compile { reference, source })?;
        }
        let content = ImageContent::Wasm { digest, form: artifact.form, entry: artifact.entry, layers: Some(layers) };
        let image = Image {
            kind: SandboxKind::Wasm,
            imports: artifact.imports,
            exports: artifact.exports,
            ..self.image(self.manifest, &process)
        };
        Ok(StoredImage { image, process, content })
    }

    fn linux_image(&self, manifest: &Manifest, process: ProcessConfig, layers: Vec<Digest>) -> StoredImage {
        let image = self.image(manifest, &process);
        StoredImage { image, process, content: ImageContent::Linux { layers } }
    }

    fn image(&self, manifest: &Manifest, process: &ProcessConfig) -> Image {
        Image {
            id: self.id.clone(),
            reference: self.reference.to_owned(),
            kind: SandboxKind::Linux,
            size: manifest.config.size + manifest.layers.iter().map(|layer| layer.size).sum::<u64>(),
            user: process.user.clone().filter(|user| !user.is_empty()),
            imports: Vec::new(),
            exports: Vec::new(),
            uses_stores: false,
        }
    }

    fn disk_error(&self, source: std::io::Error) -> ImageError {
        ImageError::Disk { reference: self.reference.to_owned(), source }
    }
}
