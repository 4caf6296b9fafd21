//! Compiled code of this node's Wasm artifacts.

use std::collections::HashSet;
use std::fs::File;
use std::num::NonZero;
use std::sync::Arc;

use registry_client::keyed_lock::KeyedLocks;
use registry_client::{Digest, Reference};
use std_ext::error_chain;
use tokio::sync::{Semaphore, watch};

use super::code_sharing::SharedCode;
use super::store::{CodeError, ImageContent, ImageStore, StoredImage};

/// Number of compilers that may run at once even on a node with fewer CPUs, so that a large artifact does not hold up
/// all others.
const COMPILERS_MIN: usize = 4;

/// The compilations that are in progress.
#[derive(Debug)]
pub(super) struct Compilations {
    /// Held while the code of an artifact is fetched or compiled.
    artifacts: KeyedLocks<Digest>,
    /// Limits the number of compiler processes, each of which can take gigabytes. After an upgrade and a reboot, all pods
    /// of the node need new code at once.
    permits: Arc<Semaphore>,
    /// The image of each caller that waits for a compiler.
    waiting: watch::Sender<Vec<String>>,
}

impl Default for Compilations {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        let permits = Arc::new(Semaphore::new(cpus.max(COMPILERS_MIN)));
        Self { artifacts: KeyedLocks::default(), permits, waiting: watch::Sender::new(Vec::new()) }
    }
}

impl Compilations {
    /// Lists an image as waiting until the result is dropped.
    fn list_as_waiting(&self, image: &str) -> WaitingImage<'_> {
        let name = full_name(image);
        self.waiting.send_modify(|names| names.push(name.clone()));
        WaitingImage { list: &self.waiting, name }
    }
}

/// An entry of [`Compilations::waiting`].
struct WaitingImage<'a> {
    list: &'a watch::Sender<Vec<String>>,
    name: String,
}

impl Drop for WaitingImage<'_> {
    fn drop(&mut self) {
        self.list.send_modify(|names| {
            if let Some(at) = names.iter().position(|name| *name == self.name) {
                names.swap_remove(at);
            }
        });
    }
}

/// Returns the name that all spellings of a reference have in common.
fn full_name(image: &str) -> String {
    image.parse::<Reference>().map_or_else(|_| image.to_owned(), |reference| reference.to_string())
}

impl ImageStore {
    /// Replaces the default limits for compiling artifacts.
    #[must_use]
    pub fn with_compile_limits(mut self, limits: wasm::CompileLimits) -> Self {
        self.compile_limits = limits;
        self
    }

    /// Returns the fingerprint of the engine that the code is compiled for.
    pub(crate) fn engine(&self) -> &str {
        self.cache.fingerprint()
    }

    /// Returns the compiled code of an artifact of this store: from this node's cache, from another node, or compiled now.
    /// Concurrent callers wait for one compilation, which continues even if its caller is cancelled.
    ///
    /// `image` is the reference or id under which [`ImageStore::compilation_awaited`] reports the wait.
    pub(crate) async fn compiled_code(
        self: &Arc<Self>,
        digest: &Digest,
        image: Option<&str>,
    ) -> Result<File, CodeError> {
        let name: wasm::Digest = digest.as_str().parse()?;
        if let Some(code) = self.cached_code(name).await? {
            return Ok(code);
        }

        let list_as_waiting = || image.map(|image| self.compilations.list_as_waiting(image));
        let lock = {
            let _waiting = list_as_waiting();
            self.compilations.artifacts.lock(digest).await
        };
        if !self.cache.contains(name) {
            self.fetch_shared_code(digest).await;
        }
        if let Some(code) = self.cached_code(name).await? {
            return Ok(code);
        }

        let _waiting = list_as_waiting();
        // The semaphore is never closed, so this is always a permit.
        let permit = Arc::clone(&self.compilations.permits).acquire_owned().await;
        let (store, digest) = (Arc::clone(self), digest.clone());
        let compile = move || {
            let _guards = (lock, permit);
            let code =
                store.cache.get_or_compile(&store.exe, &store.blobs.path(&digest), name, store.compile_limits)?;
            if store.shared.as_ref().is_some_and(SharedCode::publishes) {
                // In the background: no pod waits for it.
                tokio::spawn(store.publish(digest));
            }
            Ok(code)
        };
        tokio::task::spawn_blocking(compile).await?
    }

    /// Returns once a caller of [`ImageStore::compiled_code`] waits for a compiler on behalf of an image.
    pub(crate) async fn compilation_awaited(&self, image: &str) {
        let name = full_name(image);
        let mut waiting = self.compilations.waiting.subscribe();
        // The store has the sender, so the channel is never closed.
        drop(waiting.wait_for(|names| names.contains(&name)).await);
    }

    async fn cached_code(&self, name: wasm::Digest) -> Result<Option<File>, CodeError> {
        let cache = Arc::clone(&self.cache);
        Ok(tokio::task::spawn_blocking(move || cache.get(name)).await?)
    }

    /// Adds the code that another node has published to the cache, if there is any.
    async fn fetch_shared_code(&self, digest: &Digest) {
        let Some(shared) = &self.shared else { return };
        match shared.fetch(&self.cache, digest).await {
            Ok(true) => tracing::info!(%digest, "compiled by another node"),
            Ok(false) => {}
            Err(error) => {
                let error = error_chain(&error);
                tracing::warn!(%digest, error, "cannot fetch shared compiled code; compiling on this node");
            }
        }
    }

    async fn publish(self: Arc<Self>, digest: Digest) {
        let Some(shared) = &self.shared else { return };
        if let Err(error) = shared.publish(&self.cache, &digest).await {
            tracing::warn!(%digest, error = error_chain(&error), "cannot publish compiled code");
        }
    }

    /// Compiles all artifacts that have no code for this release, one after another, so that the first pod after an
    /// upgrade need not wait; then removes the code of earlier releases.
    pub async fn refresh_compiled_code(self: Arc<Self>) {
        self.update_modules().await;
        self.prepare_outdated().await;
        for digest in self.artifacts_without_code() {
            // Prevents garbage collection meanwhile.
            let _lock = self.pull_lock.read().await;
            match self.compiled_code(&digest, None).await {
                Ok(_) => tracing::info!(%digest, "compiled for this release"),
                // A pod that needs it tries again and reports the error.
                Err(error) => tracing::warn!(%digest, %error, "cannot compile for this release"),
            }
        }
        let store = Arc::clone(&self);
        let freed = tokio::task::spawn_blocking(move || {
            // During a pull nothing is removed; the next garbage collection does it.
            let Ok(_lock) = store.pull_lock.try_write() else { return Ok(0) };
            store.remove_unused_code(&store.list())
        });
        match freed.await {
            Ok(Ok(bytes)) if bytes > 0 => tracing::info!(bytes, "removed unused compiled code"),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot remove unused compiled code"),
            Err(error) => tracing::warn!(%error, "cannot remove unused compiled code"),
        }
    }

    /// Removes the code of all artifacts that `images` do not contain. Returns the freed bytes.
    pub(super) fn remove_unused_code(&self, images: &[Arc<StoredImage>]) -> Result<u64, wasm::CacheError> {
        let artifacts = images.iter().flat_map(|image| image.content.binaries());
        let compositions = self.compositions_of(images);
        let used: HashSet<wasm::Digest> =
            artifacts.chain(&compositions).filter_map(|digest| digest.as_str().parse().ok()).collect();
        self.cache.retain(&used)
    }

    /// Returns the artifacts that can be compiled but have no code for this release.
    pub(super) fn artifacts_without_code(&self) -> Vec<Digest> {
        let images = self.list();
        let missing =
            images.iter().filter(|image| is_compilable(image)).flat_map(|image| image.content.binaries()).filter(
                |digest| {
                    let name = digest.as_str().parse();
                    name.is_ok_and(|name| !self.cache.contains(name))
                },
            );
        missing.cloned().collect()
    }
}

/// Whether an image can be compiled: it is an artifact with an entry point and without missing imports.
fn is_compilable(image: &StoredImage) -> bool {
    let (form, entry) = match &image.content {
        ImageContent::Linux { .. } => return false,
        ImageContent::Wasm { form, entry, .. } => (*form, *entry),
        ImageContent::Spin { .. } => (wasm::BinaryFormat::Component, wasm::EntryPoint::Http),
    };
    let imports = image.image.imports.clone();
    let exports = image.image.exports.clone();
    entry != wasm::EntryPoint::Reactor
        && wasm::missing_imports(&wasm::Artifact { form, imports, exports, entry }).is_empty()
}
