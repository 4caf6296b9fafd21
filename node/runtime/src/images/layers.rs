//! The store of unpacked layers.
//!
//! A layer is named by its diff id. One that leaves out directories gets their owner and mode from the layers below, so
//! each stack of layers has its own copy, which is named by the diff ids of the whole stack.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use file_io::file_tree::remove_tree;
use parking_lot::{Mutex, MutexGuard};
use registry_client::keyed_lock::KeyedLocks;
use registry_client::manifest::Descriptor;
use registry_client::unpack::{DEFAULT_ACL, UnpackError, is_layer, unpack_layer};
use registry_client::{BlobRecords, Digest, ReusePolicy};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::layer_size;

/// Errors of unpacking a layer.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// The media type is not supported.
    #[error(
        "layer {digest} has media type {media_type:?}, which cannot be unpacked: expected tar, tar+gzip or tar+zstd"
    )]
    UnsupportedMediaType {
        /// Digest of the blob.
        digest: Digest,
        /// Its media type.
        media_type: String,
    },
    /// The child process that unpacks failed.
    #[error("unpack layer {digest}")]
    Unpack {
        /// Digest of the blob.
        digest: Digest,
        /// Cause.
        #[source]
        source: UnpackError,
    },
    /// The content differs from the diff id in the image's config.
    #[error("layer {digest} unpacks to {found}, but the image's config says {wanted}: the image is damaged or forged")]
    DiffId {
        /// Digest of the blob.
        digest: Digest,
        /// Actual diff id.
        found: Digest,
        /// Diff id in the config.
        wanted: Digest,
    },
    /// A layer that the builder has not packed was damaged, and has been discarded.
    #[error("the files of layer {0} are missing from the build cache: build again")]
    Missing(Digest),
    /// The node is shutting down.
    #[error("unpacking was cancelled")]
    Cancelled(#[from] tokio::task::JoinError),
    /// The file system returned an error.
    #[error("store layer {digest} at {}", path.display())]
    Disk {
        /// Digest of the blob.
        digest: Digest,
        /// Directory of the layer.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
}

/// A directory of unpacked layers. A layer is either complete or missing.
#[derive(Debug)]
pub(super) struct LayerStore {
    dir: PathBuf,
    partial: PathBuf,
    records: Arc<BlobRecords>,
    serial: AtomicU64,
    claims: KeyedLocks<Digest>,
    /// Layers that this process has unpacked or checked.
    checked: Mutex<BTreeSet<Digest>>,
    /// Held while a layer is checked.
    checks: KeyedLocks<Digest>,
    /// One permit per processor, because unpacking needs little but CPU time.
    unpack_permits: Semaphore,
}

impl LayerStore {
    /// Opens the directory and removes unfinished layers of an earlier process.
    pub(super) fn open(dir: &Path, records: Arc<BlobRecords>) -> io::Result<LayerStore> {
        let permits = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let layers = LayerStore {
            dir: dir.to_owned(),
            partial: dir.join("partial"),
            records,
            serial: AtomicU64::new(0),
            claims: KeyedLocks::default(),
            checked: Mutex::default(),
            checks: KeyedLocks::default(),
            unpack_permits: Semaphore::new(permits),
        };
        remove_tree(&layers.partial)?;
        std::fs::create_dir_all(&layers.partial)?;
        // The files of images must not inherit an ACL of the machine. Usually there is none, which is an error.
        xattr::remove(&layers.partial, DEFAULT_ACL).unwrap_or_default();
        Ok(layers)
    }

    /// Directory of all layers, by their hex digests.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Directory of unfinished layers.
    pub(super) fn partial(&self) -> &Path {
        &self.partial
    }

    /// Path of a layer, whether it exists or not.
    pub(super) fn path(&self, diff_id: &Digest) -> PathBuf {
        self.dir.join(diff_id.hex())
    }

    /// Unpacks a layer's blob in a confined child process, unless the layer exists, and returns its name. `diff_ids` are
    /// those of the layers below and its own, `lower` the directories of the layers below. Returns `None` if the layer
    /// leaves out directories and `lower` is `None`. Unpacking continues even if the caller is cancelled.
    ///
    /// A config can claim any diff id. So with [`ReusePolicy::Proven`], a blob that has never been unpacked is unpacked even
    /// if the layer exists. Hashing it would not do: other names in the store are digests of texts that anybody can guess.
    pub(super) async fn ensure_unpacked(
        self: &Arc<Self>,
        exe: &Path,
        blob: PathBuf,
        layer: &Descriptor,
        diff_ids: &[Digest],
        lower: Option<Vec<PathBuf>>,
        reuse: ReusePolicy,
    ) -> Result<Option<Digest>, LayerError> {
        let names = LayerNames::of(diff_ids);
        let job = UnpackJob { layers: Arc::clone(self), digest: layer.digest.clone(), names, lower, reuse };
        if let Some(name) = job.find_reusable().await {
            return Ok(Some(name));
        }
        if !is_layer(&layer.media_type) {
            return Err(LayerError::UnsupportedMediaType {
                digest: layer.digest.clone(),
                media_type: layer.media_type.clone(),
            });
        }
        tokio::spawn(job.run(exe.to_owned(), blob)).await?
    }

    /// Creates a layer whose files `write` puts into an empty directory, unless the layer exists. Writing continues even if
    /// the caller is cancelled.
    pub(super) async fn ensure_written<E: From<io::Error> + Send + 'static>(
        self: &Arc<Self>,
        name: Digest,
        write: impl FnOnce(&Path) -> Result<(), E> + Send + 'static,
    ) -> Result<(), E> {
        let layers = Arc::clone(self);
        let job = async move {
            let _lock = layers.claims.lock(&name).await;
            if layers.is_intact(&name).await {
                return Ok(());
            }

            let partial = layers.next_partial();
            std::fs::create_dir(&partial)?;
            let dir = partial.clone();
            let written = match spawn_blocking(move || write(&dir)).await.map_err(io::Error::other)? {
                Ok(()) => commit_layer(partial.clone(), layers.path(&name)).await.map_err(E::from),
                Err(error) => Err(error),
            };
            if written.is_err() {
                remove_unfinished(partial).await;
            }
            written
        };
        tokio::spawn(job).await.map_err(io::Error::other)?
    }

    /// Creates a layer whose name depends on its files. `fill` writes them into an empty directory, and `identify` returns
    /// their name while they are flushed. If the layer exists already, they are discarded.
    pub(super) async fn create<T: Send + 'static>(
        &self,
        fill: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
        identify: impl FnOnce(&Path) -> io::Result<(Digest, T)> + Send + 'static,
    ) -> io::Result<(Digest, T)> {
        let partial = self.next_partial();
        std::fs::create_dir(&partial)?;

        let created = async {
            let [filled, flushed, identified] = [(); 3].map(|()| partial.clone());
            spawn_blocking(move || fill(&filled)).await??;
            let flushing = spawn_blocking(move || flush_layer(&flushed));
            let identified = spawn_blocking(move || identify(&identified)).await;
            flushing.await??;
            let (name, result) = identified??;

            let _lock = self.claims.lock(&name).await;
            if !self.is_intact(&name).await {
                std::fs::rename(&partial, self.path(&name))?;
                self.checked().insert(name.clone());
            }
            Ok((name, result))
        };
        let created = created.await;
        if partial.exists() {
            tokio::spawn(remove_unfinished(partial));
        }
        created
    }

    async fn find(&self, names: &LayerNames) -> Option<Digest> {
        for name in [&names.diff_id, &names.in_stack] {
            if self.is_intact(name).await {
                return Some(name.clone());
            }
        }
        None
    }

    /// Whether a layer exists and has the size with which it was unpacked. That is checked on its first use by this
    /// process, and a damaged layer is moved away.
    pub(super) async fn is_intact(&self, name: &Digest) -> bool {
        let _lock = self.checks.lock(name).await;
        let path = self.path(name);
        if !path.is_dir() {
            return false;
        }
        if self.checked().contains(name) {
            return true;
        }

        let layer = path.clone();
        let changed = spawn_blocking(move || layer_size::has_changed(&layer)).await;
        match changed.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(false) => {}
            Ok(true) => {
                self.discard(name);
                return false;
            }
            Err(error) => tracing::warn!(layer = %path.display(), %error, "cannot check an unpacked layer; using it"),
        }
        self.checked().insert(name.clone());
        true
    }

    /// Moves a damaged layer away. Running containers may still use it, so it is deleted only at the next start.
    pub(super) fn discard(&self, name: &Digest) {
        let path = self.path(name);
        tracing::error!(layer = %path.display(), "files of an unpacked layer are damaged; discarding the layer");
        if let Err(error) = std::fs::rename(&path, self.next_partial()) {
            tracing::error!(layer = %path.display(), %error, "cannot move a damaged layer away");
        }
    }

    fn checked(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.checked.lock()
    }

    /// Returns an unused path among the unfinished layers.
    fn next_partial(&self) -> PathBuf {
        self.partial.join(self.serial.fetch_add(1, Ordering::Relaxed).to_string())
    }
}

/// Names that a layer can have in the store.
pub(super) struct LayerNames {
    /// If it is the same on all layers.
    diff_id: Digest,
    /// If it depends on the layers below.
    pub(super) in_stack: Digest,
}

impl LayerNames {
    /// Returns the names of the last layer.
    pub(super) fn of(diff_ids: &[Digest]) -> Self {
        let stack: Vec<&str> = diff_ids.iter().map(Digest::as_str).collect();
        let in_stack = Digest::of(stack.join(" ").as_bytes());
        Self { diff_id: diff_ids.last().unwrap_or(&in_stack).clone(), in_stack }
    }
}

/// A layer that is being unpacked.
struct UnpackJob {
    layers: Arc<LayerStore>,
    digest: Digest,
    names: LayerNames,
    lower: Option<Vec<PathBuf>>,
    reuse: ReusePolicy,
}

impl UnpackJob {
    /// Returns the name of the layer, if it exists and may be used for this blob.
    async fn find_reusable(&self) -> Option<Digest> {
        let is_allowed = self.reuse == ReusePolicy::Any
            || self.layers.records.diff_id(&self.digest).as_ref() == Some(&self.names.diff_id);
        if is_allowed { self.layers.find(&self.names).await } else { None }
    }

    async fn run(self, exe: PathBuf, blob: PathBuf) -> Result<Option<Digest>, LayerError> {
        let _lock = self.layers.claims.lock(&self.names.diff_id).await;
        if let Some(name) = self.find_reusable().await {
            return Ok(Some(name));
        }
        // The semaphore is never closed.
        let _permit = self.layers.unpack_permits.acquire().await;
        let partial = self.layers.next_partial();
        std::fs::create_dir(&partial).map_err(|source| self.disk_error(source))?;
        let outcome = self.unpack(&exe, &blob, &partial).await;
        if partial.exists() {
            remove_unfinished(partial).await;
        }
        outcome
    }

    async fn unpack(&self, exe: &Path, blob: &Path, partial: &Path) -> Result<Option<Digest>, LayerError> {
        let digest = || self.digest.clone();
        let unpacked = unpack_layer(exe, blob, partial, self.lower.as_deref()).await;
        let Some(unpacked) = unpacked.map_err(|source| LayerError::Unpack { digest: digest(), source })? else {
            return Ok(None);
        };
        let wanted = &self.names.diff_id;
        if unpacked.diff_id != *wanted {
            return Err(LayerError::DiffId { digest: digest(), found: unpacked.diff_id, wanted: wanted.clone() });
        }
        self.layers.records.set_diff_id(&self.digest, wanted);
        if let Some(existing) = self.layers.find(&self.names).await {
            return Ok(Some(existing));
        }

        let name = if unpacked.depends_on_lower { &self.names.in_stack } else { wanted };
        let committed = commit_layer(partial.to_owned(), self.layers.path(name)).await;
        committed.map_err(|source| self.disk_error(source))?;
        self.layers.checked().insert(name.clone());
        Ok(Some(name.clone()))
    }

    fn disk_error(&self, source: io::Error) -> LayerError {
        LayerError::Disk { digest: self.digest.clone(), path: self.layers.path(&self.names.diff_id), source }
    }
}

/// Removes an unfinished layer. If that fails, the next start removes it.
async fn remove_unfinished(partial: PathBuf) {
    let path = partial.clone();
    let removed = spawn_blocking(move || remove_tree(path)).await;
    if let Err(error) = removed.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(path = %partial.display(), %error, "cannot remove an unfinished layer");
    }
}

/// Flushes the layer's files and then renames its directory, so that after a power cut every named layer is complete.
async fn commit_layer(partial: PathBuf, path: PathBuf) -> io::Result<()> {
    spawn_blocking(move || flush_layer(&partial).and_then(|()| std::fs::rename(&partial, &path))).await?
}

/// Records the size of an unfinished layer, and writes its files to the disk.
fn flush_layer(partial: &Path) -> io::Result<()> {
    if let Err(error) = layer_size::record(partial) {
        tracing::debug!(layer = %partial.display(), %error, "cannot record the size of a layer; it will not be checked");
    }
    // Many steps of a build change nothing, and need not wait for the writes of other programs.
    let directory = std::fs::File::open(partial)?;
    if std::fs::read_dir(partial)?.next().is_none() {
        directory.sync_all()
    } else {
        Ok(nix::unistd::syncfs(directory)?)
    }
}
