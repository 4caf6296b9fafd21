//! Images that tests build, and a registry in the test's process that serves them.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use registry_client::archive::{self, ExportedImage};
use registry_client::image_builder::{ImageFile, WasmComponent, linux_image, wasm_artifact};
use registry_client::manifest::ProcessConfig;
use registry_client::serve::{Registry, RegistryConfig, Rights};
use registry_client::{BlobStore, Digest, RepositoryStore};

use super::repository;

/// A static busybox.
pub(crate) const BUSYBOX: &str = "/bin/busybox";
/// Tag of all images.
pub(crate) const TAG: &str = "1";

/// Images in a folder of their own, served on a loopback port.
#[derive(Debug)]
pub(crate) struct Images {
    pub(crate) blobs: Arc<BlobStore>,
    repositories: Arc<RepositoryStore>,
    registry: Registry,
    _tasks: tokio::runtime::Runtime,
    _folder: tempfile::TempDir,
}

impl Images {
    /// Starts a registry without images.
    pub(crate) fn serve() -> Self {
        Self::serve_at("127.0.0.1")
    }

    /// Starts a registry without images at another address of this machine.
    pub(crate) fn serve_at(host: &str) -> Self {
        Self::start(host, Rights::Pull)
    }

    /// Starts a registry without images, to which anybody can push.
    pub(crate) fn accepting_pushes() -> Self {
        Self::start("127.0.0.1", Rights::Push)
    }

    fn start(host: &str, rights: Rights) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(&folder.path().join("blobs")).unwrap());
        let repositories =
            Arc::new(RepositoryStore::open(&folder.path().join("repositories"), Arc::clone(&blobs)).unwrap());
        let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let serving = RegistryConfig::plain(format!("{host}:0").parse().unwrap(), rights);
        let registry = tasks.block_on(Registry::start(serving, Arc::clone(&repositories))).unwrap();
        super::rootless::add_registry(registry.address().port());
        Self { blobs, repositories, registry, _tasks: tasks, _folder: folder }
    }

    /// Address of the registry.
    pub(crate) fn address(&self) -> String {
        self.registry.address().to_string()
    }

    /// Publishes busybox as `/bin/sh` and returns the reference.
    pub(crate) fn busybox(&self) -> String {
        self.publish("busybox", &busybox(&self.blobs))
    }

    /// Publishes a Wasm guest of `samples/fixtures` and returns the reference.
    pub(crate) fn guest(&self, name: &str) -> String {
        self.publish(name, &guest(&self.blobs, name))
    }

    /// Publishes a manifest under a name and returns the reference.
    pub(crate) fn publish(&self, name: &str, digest: &Digest) -> String {
        self.publish_as(name, TAG, digest)
    }

    /// Publishes a manifest under a name and a tag, and returns the reference.
    pub(crate) fn publish_as(&self, name: &str, tag: &str, digest: &Digest) -> String {
        self.repositories.publish(name, tag, digest).unwrap();
        format!("{}/{name}:{tag}", self.registry.address())
    }
}

/// Builds an image of busybox. Its shell runs all programs of busybox by their names.
pub(crate) fn busybox(blobs: &BlobStore) -> Digest {
    let content = std::fs::read(BUSYBOX).unwrap_or_else(|error| panic!("{BUSYBOX}: {error}; run `cargo xtask setup`"));
    let file = |path: &str| ImageFile { path: path.into(), mode: 0o755, content: content.clone() };
    let process = ProcessConfig { cmd: Some(vec!["/bin/sh".into()]), ..ProcessConfig::default() };
    linux_image(blobs, &["bin/busybox", "bin/sh"].map(file), process).unwrap()
}

/// Writes an archive with the image of [`busybox`] under a name.
pub(crate) fn write_busybox(file: &Path, name: &str) {
    let folder = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(folder.path()).unwrap();
    let export = ExportedImage { digest: busybox(&blobs), reference: Some(name.parse().unwrap()) };
    archive::write(&[export], &blobs, File::create(file).unwrap()).unwrap();
}

/// Builds an artifact of a guest. Its config lists no imports; only nodes find out that this is wrong.
pub(crate) fn guest(blobs: &BlobStore, name: &str) -> Digest {
    wasm_file(blobs, &format!("samples/fixtures/{name}.wasm"))
}

/// Builds such an artifact of any Wasm file of the repository.
pub(crate) fn wasm_file(blobs: &BlobStore, path: &str) -> Digest {
    let wasm = std::fs::read(repository(path)).unwrap();
    // Byte 6 of the header is the layer: 1 for a component, 0 for a module.
    let component = (wasm[6] == 1).then(WasmComponent::default);
    wasm_artifact(blobs, &wasm, component).unwrap()
}
