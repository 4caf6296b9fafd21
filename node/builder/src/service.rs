//! The builder of a node.
//!
//! ```text
//! <data>/cache/    see `cache`
//! <data>/tmp/      temporary files of running builds
//! <data>/layers/   writable layers of their containers, and the stages that these mount
//! <data>/empty/    the mount point on which stages are read
//! <run>/           secrets and sockets of running steps
//! ```

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use file_io::file_tree::clear_directory;
use futures::future::LocalBoxFuture;
use runtime::images::ImageStore;
use runtime::local::writable_layers;
use tokio::sync::Semaphore;

use crate::build::{Build, Outcome, host_platform};
use crate::cache::Cache;
use crate::contract::{
    BuildError, BuildRequest, BuildService, Built, CacheRecord, Client, Exported, Output, Progress, PruneOptions,
};
use crate::error::{Error, blocking};
use crate::executor::Executor;
use crate::source::SourceFile;
use crate::{export, scratch};

/// Maximum number of containers that all builds run at the same time. Further steps wait.
const CONTAINERS_MAX: usize = 32;
/// Go's names of the architectures that QEMU emulates, by the names of their entries in binfmt_misc.
const EMULATORS: [(&str, &str); 6] = [
    ("x86_64", "amd64"),
    ("aarch64", "arm64"),
    ("arm", "arm/v7"),
    ("riscv64", "riscv64"),
    ("ppc64le", "ppc64le"),
    ("s390x", "s390x"),
];

/// Configuration of a [`Builder`].
#[derive(Clone, Debug)]
pub struct BuilderConfig {
    /// Directory of the cache and of temporary files.
    pub data: PathBuf,
    /// Directory in memory, for secrets.
    pub run: PathBuf,
    /// Size in bytes to which the cache is reduced after each build.
    pub cache_size_max: u64,
}

/// The builder of a node.
#[derive(Debug)]
pub struct Builder(Arc<Node>);

/// The resources that all builds share.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) config: BuilderConfig,
    pub(crate) store: Arc<ImageStore>,
    pub(crate) executor: Box<dyn Executor>,
    pub(crate) cache: Cache,
    pub(crate) containers: Arc<Semaphore>,
}

impl Node {
    pub(crate) fn temporary(&self) -> PathBuf {
        self.config.data.join("tmp")
    }

    pub(crate) fn writable_layers(&self) -> PathBuf {
        self.config.data.join("layers")
    }

    pub(crate) fn mount_point(&self) -> PathBuf {
        self.config.data.join("empty")
    }

    /// Reduces the cache to its limit in the background. After a failure, unfinished layers are removed too.
    pub(crate) fn enforce_limit(self: &Arc<Self>, has_failed: bool) {
        let (node, Ok(runtime)) = (Arc::clone(self), tokio::runtime::Handle::try_current()) else { return };
        runtime.spawn_blocking(move || {
            let options = PruneOptions { keep_bytes: node.config.cache_size_max, ..PruneOptions::default() };
            let pruned = node.cache.prune(&options, &node.temporary()).and_then(|removed| {
                match has_failed && removed.is_empty() {
                    true => node.store.collect_garbage().map(drop).map_err(std::io::Error::other),
                    false => Ok(()),
                }
            });
            pruned.unwrap_or_else(|error| tracing::warn!(%error, "cannot reduce the build cache"));
        });
    }
}

impl Builder {
    /// Opens the cache, and removes what interrupted builds have left. None of their containers may run any more.
    ///
    /// # Errors
    /// A directory cannot be used.
    pub fn open(
        config: BuilderConfig,
        store: Arc<ImageStore>,
        executor: Box<dyn Executor>,
    ) -> LocalBoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let cache = Cache::open(&config.data.join("cache"), Arc::clone(&store)).await?;
            let node =
                Arc::new(Node { config, store, executor, cache, containers: Arc::new(Semaphore::new(CONTAINERS_MAX)) });

            let directories = [node.temporary(), node.writable_layers(), node.mount_point(), node.config.run.clone()];
            let layers = node.writable_layers();
            let prepared = blocking("prepare the builder's directories", move || {
                writable_layers::unmount(&layers)?;
                directories
                    .iter()
                    .try_for_each(|path| scratch::create_private(path).and_then(|()| clear_directory(path)))?;
                Ok(writable_layers::prepare(&layers)?)
            });
            prepared.await.map(|()| Self(node))
        })
    }
}

#[async_trait]
impl BuildService for Builder {
    fn platforms(&self) -> Vec<String> {
        let is_registered = |name: &str| PathBuf::from(format!("/proc/sys/fs/binfmt_misc/qemu-{name}")).exists();
        let emulated =
            EMULATORS.iter().filter(|(name, _)| is_registered(name)).map(|(_, name)| format!("linux/{name}"));
        [host_platform().to_string(), "wasi/wasm".to_owned()].into_iter().chain(emulated).collect()
    }

    async fn build(
        &self,
        request: BuildRequest,
        client: Arc<dyn Client>,
        progress: Progress,
    ) -> Result<Built, BuildError> {
        let build = Build::new(&self.0, request, client, progress)?;
        let source = Box::pin(SourceFile::load(&build)).await?;
        let outcome = Box::pin(build.run(&source)).await.map_err(|failure| source.locate(failure))?;
        Ok(Built(Arc::new(outcome)))
    }

    async fn check(
        &self,
        request: BuildRequest,
        client: Arc<dyn Client>,
        progress: Progress,
    ) -> Result<Vec<String>, BuildError> {
        let build = Build::new(&self.0, request, client, progress)?;
        let source = Box::pin(SourceFile::load(&build)).await?;
        let plans = Box::pin(build.plan(&source)).await.map_err(|failure| source.locate(failure))?;
        Ok(plans.into_iter().next().map(|first| first.plan.warnings).unwrap_or_default())
    }

    async fn export(
        &self,
        built: &Built,
        output: Output,
        client: Arc<dyn Client>,
        progress: Progress,
    ) -> Result<Exported, BuildError> {
        Ok(Box::pin(export::export(Outcome::of(built)?, output, &*client, &progress)).await?)
    }

    async fn cache_records(&self) -> Vec<CacheRecord> {
        self.0.cache.list()
    }

    async fn prune(&self, options: PruneOptions) -> Result<Vec<CacheRecord>, BuildError> {
        let node = Arc::clone(&self.0);
        Ok(blocking("prune the build cache", move || node.cache.prune(&options, &node.temporary())).await?)
    }
}
