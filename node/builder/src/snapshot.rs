//! The file system of a stage after one of its steps.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use registry_client::Digest;
use runtime::images::{BuildLayer, ImageStore, Lease};
use runtime::linux::ContainerFiles;
use tokio::sync::OnceCell;

use crate::error::{Error, Result, blocking};
use crate::tree::{Directory, Listing, Tree};

/// A stack of layers, which stay in the image store as long as a clone exists. They are unpacked and mounted on demand,
/// so a cached build does neither.
#[derive(Clone)]
pub(crate) struct Snapshot(Arc<Stack>);

struct Stack {
    store: Arc<ImageStore>,
    /// The lowest first.
    layers: Vec<BuildLayer>,
    tree: OnceCell<Arc<dyn Tree>>,
    _lease: Lease,
}

impl Snapshot {
    pub(crate) async fn new(store: &Arc<ImageStore>, layers: Vec<BuildLayer>) -> Self {
        let lease = store.lease_layers(&layers).await;
        Self(Arc::new(Stack { store: Arc::clone(store), layers, tree: OnceCell::new(), _lease: lease }))
    }

    pub(crate) async fn with_layer(&self, layer: BuildLayer) -> Self {
        Self::new(&self.0.store, self.layers().iter().cloned().chain([layer]).collect()).await
    }

    pub(crate) fn layers(&self) -> &[BuildLayer] {
        &self.0.layers
    }

    /// Returns a digest that identifies its files.
    pub(crate) fn id(&self) -> Digest {
        Digest::of(self.layers().iter().map(|layer| layer.diff_id.as_str()).collect::<String>().as_bytes())
    }

    /// Unpacks the layers, and returns their names in the store.
    pub(crate) async fn unpack(&self) -> Result<Vec<Digest>> {
        self.0.store.unpack_layers(self.layers()).await.map_err(Error::system("prepare the files of the stage"))
    }

    /// Unpacks the layers, and returns their directories, the topmost first.
    pub(crate) async fn directories(&self) -> Result<Vec<PathBuf>> {
        Ok(self.0.store.layer_paths(&self.unpack().await?).into_iter().rev().collect())
    }

    /// Returns its files. `mount_point` is an empty directory, on which no other thread sees the mount.
    pub(crate) async fn tree(&self, mount_point: &Path) -> Result<Arc<dyn Tree>> {
        self.0.tree.get_or_try_init(|| self.mount(mount_point.to_owned())).await.cloned()
    }

    async fn mount(&self, mount_point: PathBuf) -> Result<Arc<dyn Tree>> {
        let directories = self.directories().await?;
        if directories.is_empty() {
            return Ok(Arc::new(Listing::default()));
        }
        let files =
            blocking("mount the files of the stage", move || ContainerFiles::of_layers(&directories, &mount_point));
        Ok(Arc::new(Directory::mounted(files.await?)))
    }
}
