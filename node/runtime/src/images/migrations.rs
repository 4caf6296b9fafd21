//! Brings the images that releases 0.1.0 to 0.1.2 have stored up to date.

use std::sync::Arc;

use registry_client::manifest::{Document, ImageConfig};
use registry_client::{BlobStore, Client, Digest};
use std_ext::{CollectBTree, error_chain};
use wasm::{Artifact, BinaryFormat};

use super::store::{ImageContent, ImageStore, Index, StoredImage, WASM_KEY_SUFFIX};
use super::{names, spin_artifact};

impl Index {
    /// Adds what the release that wrote the index did not know.
    pub(super) fn migrate(&mut self, blobs: &BlobStore, client: &Client) {
        self.add_volumes(blobs);
        self.add_ai_models(blobs);
        self.update_entry_points();
        self.add_local_references(client);
    }

    /// Classifies the references that releases before 0.1.2 stored. One counts as local unless its repository is known to
    /// have been pulled from.
    fn add_local_references(&mut self, client: &Client) {
        let was_pulled = |key: &str| {
            let reference = key.strip_suffix(WASM_KEY_SUFFIX).unwrap_or(key).parse();
            reference.is_ok_and(|reference| client.has_pulled(&reference))
        };
        self.local_references
            .get_or_insert_with(|| self.references.keys().filter(|key| !was_pulled(key)).cloned().collect_btree());
    }

    /// Corrects the entry points that releases before 0.1.2 stored.
    fn update_entry_points(&mut self) {
        for stored in self.images.values_mut().map(Arc::make_mut) {
            if let ImageContent::Wasm { form, entry, .. } = &mut stored.content {
                *entry = wasm::inspect::updated_entry_point(*entry, *form, &stored.image.exports);
            }
        }
    }

    /// Adds the models of Spin applications that release 0.1.2 stored. An unreadable application is granted none.
    fn add_ai_models(&mut self, blobs: &BlobStore) {
        if std::mem::replace(&mut self.has_ai_models, true) {
            return;
        }
        let read = |id: &str| {
            let Document::Manifest(manifest) = Document::parse(&blobs.read(&names::digest(id)?).ok()?).ok()? else {
                return None;
            };
            spin::Application::new(&spin_artifact::read_locked(&manifest, blobs).ok()?.1).ok()
        };

        for stored in self.images.values_mut().map(Arc::make_mut) {
            if let ImageContent::Spin { application, .. } = &mut stored.content
                && let Some(complete) = read(&stored.image.id)
            {
                for component in &mut application.components {
                    let same = complete.components.iter().find(|other| other.id == component.id);
                    component.ai_models = same.map(|same| same.ai_models.clone()).unwrap_or_default();
                }
            }
        }
    }

    /// Adds the volumes of images that release 0.1.0 stored. Their configs are still here.
    fn add_volumes(&mut self, blobs: &BlobStore) {
        if std::mem::replace(&mut self.has_volumes, true) {
            return;
        }
        for image in self.images.values_mut() {
            let volumes = names::digest(&image.image.id).and_then(|manifest| {
                let Document::Manifest(manifest) = Document::parse(&blobs.read(&manifest).ok()?).ok()? else {
                    return None;
                };
                let config: ImageConfig = serde_json::from_slice(&blobs.read(&manifest.config.digest).ok()?).ok()?;
                Some(config.config.volumes)
            });
            if let Some(volumes) = volumes.filter(|volumes| !volumes.is_empty()) {
                Arc::make_mut(image).process.volumes = volumes;
            }
        }
    }
}

impl ImageStore {
    /// Prepares the Wasm images again that release 0.1.0 has stored, which kept only their programs. Images of
    /// which it has removed a part wait for the next pull.
    pub(super) async fn prepare_outdated(self: &Arc<Self>) {
        let images = self.list().into_iter();
        for outdated in images.filter(|image| matches!(&image.content, ImageContent::Wasm { layers: None, .. })) {
            if let Err(error) = self.prepare_again(&outdated).await {
                tracing::warn!(
                    image = outdated.image.id,
                    error = error_chain(&error),
                    "cannot prepare an image of release 0.1.0"
                );
            }
        }
    }

    /// Inspects the modules that release 0.1.2 could not run again, and records those that are components now.
    pub(super) async fn update_modules(&self) {
        for stored in self.list() {
            let Some(digest) = module_with_interfaces(&stored) else { continue };
            // Prevents garbage collection meanwhile.
            let _lock = self.pull_lock.read().await;
            // A pod that needs an invalid module reports its error.
            let Ok(artifact @ Artifact { form: BinaryFormat::Component, .. }) = self.inspect(digest).await else {
                continue;
            };

            let id = &stored.image.id;
            let updated =
                self.update_index(|index| index.images.get_mut(id).map(|it| update(Arc::make_mut(it), artifact)));
            if let Err(error) = updated {
                tracing::warn!(image = id, error = error_chain(&error), "cannot update an image of release 0.1.2");
            }
        }
    }
}

fn module_with_interfaces(StoredImage { image, content, .. }: &StoredImage) -> Option<&Digest> {
    let ImageContent::Wasm { digest, form: BinaryFormat::Module, .. } = content else { return None };
    let uses_interfaces = image.imports.iter().any(|name| !name.starts_with("wasi_"))
        || image.exports.iter().any(|name| name.contains(['#', '-']));
    uses_interfaces.then_some(digest)
}

fn update(StoredImage { image, content, .. }: &mut StoredImage, artifact: Artifact) {
    if let ImageContent::Wasm { form, entry, .. } = content {
        (*form, *entry) = (artifact.form, artifact.entry);
        (image.imports, image.exports) = (artifact.imports, artifact.exports);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use registry_client::image_builder::linux_image;
    use registry_client::manifest::ProcessConfig;
    use runtime_contract::{Image, SandboxKind};
    use wasm::EntryPoint;

    use super::*;

    #[test]
    fn a_module_of_an_earlier_release_becomes_a_component() {
        let export = "wasi:http/incoming-handler@0.2.0#handle";
        let module =
            wat::parse_str(format!(r#"(module (@custom "component-type" "") (func (export "{export}")))"#)).unwrap();
        let (digest, form, entry) = (Digest::of(&module), BinaryFormat::Module, EntryPoint::Reactor);
        let content = ImageContent::Wasm { digest: digest.clone(), form, entry, layers: None };
        let image = serde_json::json!({"id": "a", "reference": "a", "kind": SandboxKind::Wasm, "size": 0, "imports": [], "exports": [export]});
        let mut stored =
            StoredImage { image: serde_json::from_value(image).unwrap(), process: ProcessConfig::default(), content };
        assert_eq!(module_with_interfaces(&stored), Some(&digest));

        update(&mut stored, wasm::inspect(&module).unwrap());
        assert!(matches!(
            stored.content,
            ImageContent::Wasm { form: BinaryFormat::Component, entry: EntryPoint::Http, .. }
        ));
        assert_eq!(module_with_interfaces(&stored), None);
    }

    fn index_with(id: &str, content: ImageContent) -> Index {
        let image = Image {
            id: id.to_owned(),
            reference: "app".to_owned(),
            kind: SandboxKind::Linux,
            size: 0,
            user: None,
            imports: Vec::new(),
            exports: Vec::new(),
            uses_stores: false,
        };
        let stored = Arc::new(StoredImage { image, process: ProcessConfig::default(), content });
        Index { images: [(id.to_owned(), stored)].into(), ..Index::default() }
    }

    #[test]
    fn spin_applications_of_an_earlier_release_get_their_models() {
        let lock = |models: &str| {
            let header =
                "spin_manifest_version = 2\napplication.name = 'a'\ntrigger.http = [{route = '/', component = 'a'}]";
            let text = format!("{header}\ncomponent.a = {{source = 'a.wasm', ai_models = [{models}]}}");
            spin::manifest::Manifest::parse(&text).unwrap().lock()
        };
        let content = |models: &str| {
            let application = Box::new(spin::Application::new(&lock(models)).unwrap());
            ImageContent::Spin { application, binaries: Vec::new(), files: None }
        };

        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path()).unwrap();
        let digest = blobs.put(&serde_json::to_vec(&lock("'small'")).unwrap()).unwrap();
        let layer = serde_json::json!({"mediaType": spin::artifact::APPLICATION_LAYER, "digest": digest, "size": 1});
        let manifest = serde_json::json!({"config": layer, "layers": [layer]}).to_string();
        let id = format!("registry/app@{}", blobs.put(manifest.as_bytes()).unwrap());

        let mut index = index_with(&id, content(""));
        index.add_ai_models(&blobs);
        assert_eq!(index.images[&id].content, content("'small'"));
    }

    #[test]
    fn images_of_an_earlier_release_get_their_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path()).unwrap();
        let volumes: BTreeMap<PathBuf, serde_json::Value> = [("/data".into(), serde_json::json!({}))].into();
        let process = ProcessConfig { volumes: volumes.clone(), ..ProcessConfig::default() };
        let id = format!("registry/app@{}", linux_image(&blobs, &[], process).unwrap());
        let mut index = index_with(&id, ImageContent::Linux { layers: Vec::new() });
        index.add_volumes(&blobs);
        assert_eq!(index.images[&id].process.volumes, volumes);
    }
}
