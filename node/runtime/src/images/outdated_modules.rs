//! Modules that an earlier release has stored but could not run, and that may now be converted to components.

use std::sync::Arc;

use registry_client::Digest;
use std_ext::error_chain;
use wasm::{Artifact, BinaryFormat};

use super::store::{ImageContent, ImageStore, StoredImage};

impl ImageStore {
    /// Inspects these modules again, and records those that are components now.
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
                tracing::warn!(image = id, error = error_chain(&error), "cannot update an image of an earlier release");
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
    use registry_client::manifest::ProcessConfig;
    use runtime_contract::SandboxKind;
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
}
