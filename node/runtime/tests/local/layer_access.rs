//! Tests that a pull gets stored content only if it could have fetched it.

mod mock_registry;

use std::path::PathBuf;
use std::sync::Arc;

use registry_client::image_builder::{ImageFile, linux_image, wasm_artifact};
use registry_client::manifest::{Descriptor, ImageConfig, Manifest, ProcessConfig, media};
use registry_client::{BlobStore, ClientConfig, Credentials, Digest};
use runtime::images::ImageStore;
use runtime_contract::privileges::Privileges;
use serde::de::DeserializeOwned;
use spin::artifact::{APPLICATION_LAYER, DATA_LAYER, WASM_LAYER};
use std_ext::error_chain;

use crate::node::{layered_image, wait_until};
use mock_registry::MockRegistry;

/// An image store, and the registries of two tenants.
struct Fixture {
    store: Arc<ImageStore>,
    /// The content of all images, of which each repository has a part.
    blobs: Arc<BlobStore>,
    owner: MockRegistry,
    stranger: MockRegistry,
    /// The image `private` of the owner, which has a base layer and a secret one.
    private: Manifest,
    dir: tempfile::TempDir,
}

fn open_store(dir: &tempfile::TempDir, config: ClientConfig) -> Arc<ImageStore> {
    let (images, compiled) = (dir.path().join("images"), dir.path().join("compiled"));
    let exe = std::env::current_exe().unwrap();
    Arc::new(ImageStore::open(&images, &compiled, &exe, config, Privileges::Root, None).unwrap())
}

fn read<T: DeserializeOwned>(blobs: &BlobStore, digest: &Digest) -> T {
    serde_json::from_slice(&blobs.read(digest).unwrap()).unwrap()
}

/// Builds an image with one layer for each name, which has a file of that name.
fn image(blobs: &BlobStore, names: &[&str]) -> Manifest {
    let file = |name: &&str| [ImageFile { path: (*name).to_owned(), mode: 0o644, content: name.as_bytes().to_vec() }];
    let files: Vec<_> = names.iter().map(file).collect();
    let layers: Vec<&[ImageFile]> = files.iter().map(|files| &files[..]).collect();
    read(blobs, &layered_image(blobs, &layers, &ProcessConfig::default()))
}

fn login() -> Credentials {
    Credentials { username: "ann".to_owned(), password: "secret".to_owned() }
}

impl Fixture {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(&dir.path().join("content")).unwrap());
        let (owner, stranger) = (MockRegistry::start(&blobs).await, MockRegistry::start(&blobs).await);
        let private = image(&blobs, &["base", "secret"]);
        Self { store: open_store(&dir, ClientConfig::default()), blobs, owner, stranger, private, dir }
    }

    async fn with_private_image() -> Self {
        let fixture = Self::start().await;
        fixture.pull_with_login(&fixture.owner.add("private", &fixture.private, &[])).await;
        fixture
    }

    fn restart(&mut self) {
        self.store = open_store(&self.dir, ClientConfig::default());
    }

    fn secret(&self) -> &Descriptor {
        &self.private.layers[1]
    }

    fn records(&self) -> PathBuf {
        self.dir.path().join("images/records")
    }

    async fn pull(&self, reference: &str) {
        self.store.pull(reference, None, None, None).await.unwrap();
    }

    async fn pull_with_login(&self, reference: &str) {
        self.store.pull(reference, None, Some(&login()), None).await.unwrap();
    }

    async fn assert_refused(&self, reference: &str, reason: &str) {
        let error = error_chain(&self.store.pull(reference, None, None, None).await.unwrap_err());
        assert!(error.contains(reason), "{error}");
    }

    /// Checks that the stranger cannot pull a manifest whose registry lacks one blob.
    async fn assert_refused_without(&self, manifest: &Manifest, missing: &Descriptor) {
        let reference = self.stranger.add("copy", manifest, &[missing]);
        self.assert_refused(&reference, &format!("has lost blob {}", missing.digest)).await;
    }

    fn descriptor(&self, media_type: &str, bytes: &[u8]) -> Descriptor {
        let digest = self.blobs.put(bytes).unwrap();
        Descriptor { media_type: media_type.to_owned(), digest, size: bytes.len() as u64, ..self.secret().clone() }
    }

    /// Returns an image of one blob whose config claims a diff id.
    fn forge(&self, blob: Descriptor, diff_id: Digest) -> Manifest {
        let mut config: ImageConfig = read(&self.blobs, &self.private.config.digest);
        config.rootfs.diff_ids = vec![diff_id];
        let config = self.descriptor(media::CONFIG, &serde_json::to_vec(&config).unwrap());
        Manifest { config, layers: vec![blob], ..self.private.clone() }
    }

    fn diff_ids(&self, image: &Manifest) -> Vec<Digest> {
        read::<ImageConfig>(&self.blobs, &image.config.digest).rootfs.diff_ids
    }

    /// Returns an image of the stranger's own blob that claims the diff id of the secret layer.
    fn forge_secret(&self) -> Manifest {
        self.forge(image(&self.blobs, &["own"]).layers.remove(0), self.diff_ids(&self.private).remove(1))
    }
}

pub(crate) async fn a_digest_gives_no_access_to_a_blob() {
    let mut fixture = Fixture::with_private_image().await;
    fixture.assert_refused_without(&fixture.private, &fixture.private.config).await;
    for _ in 0..2 {
        fixture.assert_refused_without(&fixture.private, fixture.secret()).await;
        let beside = fixture.owner.add("public", &fixture.private, &[fixture.secret()]);
        fixture.assert_refused(&beside, "has lost blob").await;
        fixture.restart();
    }

    // The node has an image with the id that the pull resolves to.
    let copy = fixture.stranger.add("copy", &fixture.private, &[fixture.secret()]);
    fixture.store.tag(&fixture.store.list()[0], &copy.parse().unwrap()).unwrap();
    fixture.assert_refused(&copy, "has lost blob").await;

    // The login is for the stranger's registry, and must not be tried at the owner's.
    fixture.store.pull(&copy, None, Some(&login()), None).await.unwrap_err();
    fixture.store.pull_for_administrator(&copy, None, None, None).await.unwrap();
    fixture.assert_refused(&copy, "has lost blob").await;
}

pub(crate) async fn a_diff_id_gives_no_access_to_a_layer() {
    let mut fixture = Fixture::with_private_image().await;
    let forged = fixture.stranger.add("forged", &fixture.forge_secret(), &[]);
    for _ in 0..2 {
        fixture.assert_refused(&forged, "damaged or forged").await;
        fixture.restart();
    }

    // A layer without its directories is named by a text of the diff ids of its stack.
    let nested = image(&fixture.blobs, &["base", "directory/secret"]);
    fixture.pull_with_login(&fixture.owner.add("private", &nested, &[])).await;
    let stack = fixture.diff_ids(&nested);
    let text = fixture.descriptor(media::LAYER, format!("{} {}", stack[0], stack[1]).as_bytes());
    assert!(fixture.store.layer_paths(std::slice::from_ref(&text.digest))[0].join("directory/secret").exists());
    let forged = fixture.stranger.add("forged", &fixture.forge(text.clone(), text.digest), &[]);
    fixture.assert_refused(&forged, "cannot unpack layer").await;

    // The same files in another blob are proof, and are not stored again.
    let tar = registry_client::unpack::decompress(std::io::Cursor::new(
        fixture.blobs.read(&fixture.secret().digest).unwrap(),
    ));
    let mut bytes = Vec::new();
    std::io::copy(&mut tar.unwrap(), &mut bytes).unwrap();
    let plain = fixture.descriptor(media::LAYER, &bytes);
    let count_layers = || std::fs::read_dir(fixture.dir.path().join("images/layers")).unwrap().count();
    let before = count_layers();
    fixture.pull(&fixture.stranger.add("plain", &fixture.forge(plain.clone(), plain.digest), &[])).await;
    assert_eq!(count_layers(), before);
}

pub(crate) async fn wasm_and_the_files_of_spin_applications_stay_private() {
    let fixture = Fixture::start().await;
    let module = wat::parse_str(r#"(module (func (export "_start")) (memory (export "memory") 1))"#).unwrap();
    let artifact: Manifest = read(&fixture.blobs, &wasm_artifact(&fixture.blobs, &module, None).unwrap());
    fixture.pull_with_login(&fixture.owner.add("private", &artifact, &[])).await;
    fixture.assert_refused_without(&artifact, &artifact.layers[0]).await;

    // With a missing import nothing is compiled.
    let component =
        wat::parse_str(r#"(component (import "test:missing/api" (instance (export "f" (func)))))"#).unwrap();
    let (component, file) = (fixture.descriptor(WASM_LAYER, &component), fixture.descriptor(DATA_LAYER, b"secret"));
    let application = serde_json::json!({
        "spin_lock_version": 1,
        "triggers": [{"id": "t", "trigger_type": "command", "trigger_config": {"component": "a"}}],
        "components": [{
            "id": "a",
            "source": {"content_type": "application/wasm", "digest": component.digest},
            "files": [{"digest": file.digest, "path": "secret"}],
        }],
    });
    let application = fixture.descriptor(APPLICATION_LAYER, application.to_string().as_bytes());
    let mut spin = Manifest { layers: vec![application, component, file], ..fixture.private.clone() };
    fixture.pull_with_login(&fixture.owner.add("private", &spin, &[])).await;
    fixture.assert_refused_without(&spin, &spin.layers[2]).await;
    spin.layers.pop();
    fixture.assert_refused(&fixture.stranger.add("copy", &spin, &[]), "lacks the file").await;
}

pub(crate) async fn a_download_in_progress_is_shared_only_with_access() {
    let fixture = Fixture::start().await;
    let (private, secret) = (fixture.owner.add("private", &fixture.private, &[]), fixture.secret());
    let withhold_last_byte = async || {
        let has_partial_file = || {
            let files = std::fs::read_dir(fixture.dir.path().join("images/blobs/partial")).unwrap();
            files.flatten().any(|file| file.metadata().is_ok_and(|file| file.len() == secret.size - 1))
        };
        wait_until("the partial blob", || fixture.owner.downloads(secret) > 0 && has_partial_file()).await;
    };

    // A registry cannot complete an interrupted download by guessing its end.
    fixture.owner.pause(Some(secret));
    tokio::select! {
        () = fixture.pull_with_login(&private) => panic!("the pull ended without its last byte"),
        () = withhold_last_byte() => {}
    }
    fixture.stranger.guess_ends();
    fixture.assert_refused_without(&fixture.private, secret).await;

    let sibling = fixture.owner.add("private-sibling", &fixture.private, &[]);
    let others = async {
        wait_until("the resumed download", || fixture.owner.downloads(secret) == 2).await;
        let before = (fixture.owner.requests(), fixture.stranger.requests());
        let resume = async {
            let have_begun = || fixture.owner.requests() > before.0 && fixture.stranger.requests() > before.1;
            wait_until("the other pulls", have_begun).await;
            fixture.owner.pause(None);
        };
        tokio::join!(
            fixture.pull_with_login(&sibling),
            fixture.assert_refused_without(&fixture.private, secret),
            resume
        );
    };
    tokio::join!(fixture.pull_with_login(&private), others);
    assert_eq!(fixture.owner.downloads(secret), 2);
}

pub(crate) async fn accessible_layers_are_downloaded_once() {
    let mut fixture = Fixture::start().await;
    let public = image(&fixture.blobs, &["base"]);
    fixture.store.pull_for_administrator(&fixture.owner.add("public", &public, &[]), None, None, None).await.unwrap();
    fixture.pull_with_login(&fixture.owner.add("private", &fixture.private, &[])).await;
    fixture.restart();

    let on_secret = |name| image(&fixture.blobs, &["base", "secret", name]);
    fixture.pull_with_login(&fixture.owner.add("private", &on_secret("new-tag"), &[])).await;
    fixture.pull_with_login(&fixture.owner.add("private-sibling", &on_secret("sibling"), &[])).await;
    let elsewhere = fixture.stranger.add("app", &image(&fixture.blobs, &["base", "app"]), &[]);
    fixture.pull(&elsewhere).await;
    fixture.pull(&elsewhere).await;
    let unproven = fixture.stranger.add("copy", &fixture.private, &[]);
    fixture.store.pull_for_administrator(&unproven, None, None, None).await.unwrap();
    for layer in &fixture.private.layers {
        assert_eq!((fixture.owner.downloads(layer), fixture.stranger.downloads(layer)), (1, 0));
    }

    // A registry that really has a private blob sends it once.
    fixture.pull(&unproven).await;
    fixture.pull(&unproven).await;
    assert_eq!(fixture.stranger.downloads(fixture.secret()), 1);

    fixture.store.retain(&std::collections::BTreeSet::new()).unwrap();
    assert_eq!(std::fs::read_dir(fixture.records()).unwrap().count(), 0);
}

pub(crate) async fn a_manifest_from_a_mirror_gives_no_access_to_blobs_of_the_registry() {
    let mut fixture = Fixture::start().await;
    let mirrors = serde_json::json!({"mirrors": {fixture.owner.host(): {"endpoint": [format!("http://{}", fixture.stranger.host())],
        "rewrite": {"private": "cached"}}}});
    let config = ClientConfig::default().with_k3s(serde_json::from_value(mirrors).unwrap()).unwrap();
    fixture.store = open_store(&fixture.dir, config);
    let private = fixture.owner.add("private", &fixture.private, &[]);
    fixture.stranger.add("cached", &fixture.private, &[fixture.secret()]);

    for _ in 0..2 {
        fixture.pull_with_login(&private).await;
        fixture.assert_refused(&private, "requires a user name").await;
    }
    assert_eq!(
        (fixture.owner.downloads(fixture.secret()), fixture.stranger.downloads(&fixture.private.layers[0])),
        (1, 1)
    );
}

pub(crate) async fn the_built_in_registry_gives_access_only_to_what_was_pushed() {
    let fixture = Fixture::with_private_image().await;
    let repositories = fixture.store.repositories();
    repositories.set_hosts(vec!["built-in.invalid".to_owned()]);
    let publish = |manifest: &Manifest| {
        for part in manifest.layers.iter().chain([&manifest.config]) {
            fixture.store.blobs().put(&fixture.blobs.read(&part.digest).unwrap()).unwrap();
        }
        let digest = fixture.store.blobs().put(&serde_json::to_vec(manifest).unwrap()).unwrap();
        repositories.publish("app", "1", &digest).unwrap();
        "built-in.invalid/app:1"
    };

    let mut foreign = fixture.private.clone();
    "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip".clone_into(&mut foreign.layers[1].media_type);
    fixture.assert_refused(publish(&foreign), &format!("{} is missing", fixture.secret().digest)).await;
    fixture.assert_refused(publish(&fixture.forge_secret()), "damaged or forged").await;
    fixture.pull(publish(&fixture.private)).await;
}

pub(crate) async fn content_of_unknown_origin_stays_usable_and_is_verified_once() {
    let mut fixture = Fixture::with_private_image().await;
    let private = fixture.owner.add("private", &fixture.private, &[]);
    let file = ImageFile { path: "imported".to_owned(), mode: 0o644, content: Vec::new() };
    let digest = linux_image(&fixture.blobs, &[file], ProcessConfig::default()).unwrap();
    let imported: Manifest = read(&fixture.blobs, &digest);
    let mut archive = Vec::new();
    let exported = registry_client::archive::ExportedImage { digest, reference: Some("imported:1".parse().unwrap()) };
    registry_client::archive::write(&[exported], &fixture.blobs, &mut archive).unwrap();
    fixture.store.import(std::io::Cursor::new(archive), None).await.unwrap();
    fixture.assert_refused_without(&imported, &imported.layers[0]).await;

    // Earlier releases kept no records.
    std::fs::remove_dir_all(fixture.records()).unwrap();
    fixture.restart();
    let requests = fixture.owner.requests();
    assert!(fixture.store.find_intact(&private, None).await.is_some());
    assert_eq!(fixture.owner.requests(), requests);
    fixture.assert_refused_without(&fixture.private, fixture.secret()).await;
    fixture.assert_refused(&fixture.stranger.add("forged", &fixture.forge_secret(), &[]), "damaged or forged").await;

    tokio::join!(fixture.pull_with_login(&private), fixture.pull_with_login(&private));
    assert_eq!(fixture.owner.downloads(fixture.secret()), 2);
}
