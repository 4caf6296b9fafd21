//! Images, as Docker's clients see the node's store, which pods use too.
//!
//! The id of an image is the digest of its manifest. A container uses the entry that the store keeps under that digest,
//! so it does not depend on any name, and garbage collection leaves its image alone.

mod remove;
pub(crate) mod resolver;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use registry_client::Reference;
use registry_client::manifest::{Descriptor, Platform, host_architecture, media};
use runtime::images::import::ImportError;
use runtime::images::{ImageStore, StoredImage, UNNAMED_REPOSITORY};
use runtime_contract::SandboxKind;
use serde_json::{Map, Value, json};
use std_ext::{CollectBTree, error_chain};

use crate::engine::Engine;
use crate::error::{Error, Result, blocking};
use crate::model::{self, Config, Labels};
use crate::time;

/// The keys of a container's configuration that an image has too.
const IMAGE_KEYS: [&str; 12] = [
    "User",
    "ExposedPorts",
    "Env",
    "Entrypoint",
    "Cmd",
    "Volumes",
    "WorkingDir",
    "Labels",
    "StopSignal",
    "Healthcheck",
    "OnBuild",
    "Shell",
];

/// An image.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    /// `sha256:…`
    pub(crate) id: String,
    pub(crate) names: ImageNames,
    /// The descriptor of its manifest.
    pub(crate) descriptor: Descriptor,
    /// Its config.
    pub(crate) document: Map<String, Value>,
    pub(crate) layers: Vec<Descriptor>,
    stored: Arc<StoredImage>,
}

/// The references to an image, in their short forms.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImageNames {
    pub(crate) tags: Vec<String>,
    /// Its repositories, with digests.
    pub(crate) digests: Vec<String>,
}

/// The author and the comment of a new image.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revision {
    pub(crate) author: String,
    pub(crate) comment: String,
}

impl Image {
    fn read(store: &ImageStore, name: &str, names: &mut BTreeMap<String, ImageNames>) -> Result<Self> {
        let complete = store.find_complete(name).map_err(|_| no_such_image(name))?;
        let (document, _) =
            store.read_config(&complete).map_err(Error::system(format!("read the config of {name}")))?;

        let manifest = std::fs::metadata(store.blobs().path(&complete.digest)).map_err(|_| no_such_image(name))?;
        let descriptor = Descriptor {
            media_type: complete.manifest.media_type.unwrap_or_else(|| media::MANIFEST.to_owned()),
            digest: complete.digest,
            size: manifest.len(),
            platform: None,
            annotations: BTreeMap::new(),
        };

        let id = descriptor.digest.to_string();
        Ok(Self {
            names: names.remove(&id).unwrap_or_default(),
            id,
            descriptor,
            document: if let Value::Object(document) = document { document } else { Map::new() },
            layers: complete.manifest.layers,
            stored: complete.image,
        })
    }

    pub(crate) fn kind(&self) -> SandboxKind {
        self.stored.image.kind
    }

    /// Returns the platform in its config. A Wasm artifact need not have one there.
    pub(crate) fn platform(&self) -> Platform {
        let text = |key| self.field(key).as_str().filter(|text| !text.is_empty());
        let (os, architecture) = if self.kind() == SandboxKind::Wasm { ("wasi", "wasm") } else { ("", "") };
        Platform {
            os: text("os").unwrap_or(os).to_owned(),
            architecture: text("architecture").unwrap_or(architecture).to_owned(),
            variant: text("variant").map(str::to_owned),
        }
    }

    fn is_for(&self, wanted: &Platform) -> bool {
        self.platform().satisfies(wanted) || (self.kind() == SandboxKind::Wasm && wanted.os.starts_with("wasi"))
    }

    /// Bytes of its blobs.
    pub(crate) fn size(&self) -> u64 {
        self.stored.image.size
    }

    /// Returns a value of its config; `null` if there is none.
    pub(crate) fn field(&self, key: &str) -> &Value {
        self.document.get(key).unwrap_or(&Value::Null)
    }

    pub(crate) fn created(&self) -> i64 {
        created(self.field("created"))
    }

    /// Returns the defaults of its containers.
    pub(crate) fn container_config(&self) -> Result<Config> {
        model::decode(self.field("config").clone())
            .map_err(|error| Error::Invalid(format!("image {} has an invalid config: {error}", self.id)))
    }

    pub(crate) fn labels(&self) -> Labels {
        model::decode(self.field("config")["Labels"].clone()).unwrap_or_default()
    }
}

impl Revision {
    /// Returns the config of an image that adds a layer to the one with the config `base`.
    pub(crate) fn document(
        self,
        mut base: Map<String, Value>,
        config: &Config,
        created_by: &str,
    ) -> Map<String, Value> {
        let is_set = |value: &Value| ![json!(null), json!(""), json!([]), json!({})].contains(value);
        let config = json!(config);
        let config: Map<String, Value> = IMAGE_KEYS
            .iter()
            .filter(|key| is_set(&config[key]))
            .map(|key| ((*key).to_owned(), config[key].clone()))
            .collect_btree();

        let created = time::format(time::now());
        let mut history = base.get("history").and_then(Value::as_array).cloned().unwrap_or_default();
        // Tools expect an entry for each layer, or none at all.
        let layers = base.get("rootfs").and_then(|rootfs| rootfs["diff_ids"].as_array()).map_or(0, Vec::len);
        if history.is_empty() {
            history.resize(layers, json!({}));
        }
        history.push(
            json!({"created": created, "created_by": created_by, "author": self.author, "comment": self.comment}),
        );

        base.entry("architecture").or_insert_with(|| host_architecture().into());
        base.entry("os").or_insert_with(|| "linux".into());
        let own = [("created", json!(created)), ("author", json!(self.author)), ("comment", json!(self.comment))];
        base.extend(
            own.into_iter()
                .chain([("config", config.into()), ("history", history.into())])
                .map(|(key, value)| (key.to_owned(), value)),
        );
        base
    }
}

/// Reads a time in an image's config; 0 if there is none.
pub(crate) fn created(value: &Value) -> i64 {
    value.as_str().and_then(|text| text.parse().ok()).map_or(0, time::nanoseconds).max(0)
}

/// Returns the short form of a normalized reference, such as `alpine:3` for `docker.io/library/alpine:3`.
pub(crate) fn familiar(reference: &str) -> &str {
    let Some(on_hub) = reference.strip_prefix("docker.io/") else { return reference };
    // A tag of the repository `sha256` would read as the id of another image.
    let is_plain = |official: &&str| !official.contains('/') && !official.starts_with("sha256:");
    on_hub.strip_prefix("library/").filter(is_plain).unwrap_or(on_hub)
}

/// Returns the digest in the id that the store has for an image.
pub(crate) fn digest_of(stored: &runtime_contract::Image) -> &str {
    stored.id.rsplit('@').next().unwrap_or_default()
}

/// Parses a reference that a client has given.
pub(crate) fn parse_reference(text: &str) -> Result<Reference> {
    text.parse().map_err(|error| Error::Invalid(format!("invalid reference format: {error}")))
}

fn no_such_image(name: &str) -> Error {
    let reference = name.parse::<Reference>().ok().filter(|_| !name.starts_with("sha256:")).map(|it| it.to_string());
    Error::NotFound(format!("No such image: {}", reference.as_deref().map_or(name, familiar)))
}

pub(crate) fn import_error(error: ImportError) -> Error {
    match error {
        ImportError::Read(cause) => Error::system("store the image")(cause),
        other => Error::Invalid(error_chain(&other)),
    }
}

/// Returns the names of all images by their ids.
fn all_names(store: &ImageStore) -> BTreeMap<String, ImageNames> {
    let mut all = BTreeMap::<String, ImageNames>::new();
    for named in store.names().into_iter().filter(|named| !named.reference.starts_with(UNNAMED_REPOSITORY)) {
        let names = all.entry(digest_of(&named.image).to_owned()).or_default();
        let add = |list: &mut Vec<String>, name: &str| {
            if list.iter().all(|known| known != familiar(name)) {
                list.push(familiar(name).to_owned());
            }
        };

        if named.reference.contains('@') {
            add(&mut names.digests, &named.reference);
        } else {
            add(&mut names.tags, &named.reference);
            let is_pulled = !store.is_local(&named.reference);
            let index = is_pulled.then(|| store.repo_digest(&named.reference, &named.image)).flatten();
            add(&mut names.digests, index.as_ref().unwrap_or(&named.image.id));
        }
    }
    all
}

impl Engine {
    /// Finds an image by a reference, its id, or the beginning of its id.
    pub(crate) async fn image(&self, name: &str) -> Result<Image> {
        let (store, name) = (Arc::clone(self.runtime.images()), name.to_owned());
        blocking(move || Image::read(&store, &name, &mut all_names(&store))).await
    }

    /// Like [`Self::image`], but fails unless the image is for all these platforms.
    pub(crate) async fn image_for(&self, name: &str, platforms: &[Platform]) -> Result<Image> {
        let image = self.image(name).await?;
        let Some(wanted) = platforms.iter().find(|wanted| !image.is_for(wanted)) else { return Ok(image) };
        let [found, wanted] = [&image.platform(), wanted].map(|it| format!("{}/{}", it.os, it.architecture));
        Err(Error::NotFound(format!("No such image: {name} is here for {found}, and not for the platform {wanted}")))
    }

    /// Lists all images, the newest first.
    pub(crate) async fn images(&self) -> Result<Vec<Image>> {
        let store = Arc::clone(self.runtime.images());
        blocking(move || {
            let stored = store.list();
            let listed = stored.iter().filter(|stored| stored.image.reference != runtime_contract::STORE_IMAGE);
            let ids: BTreeMap<&str, &str> =
                listed.map(|stored| (digest_of(&stored.image), stored.image.id.as_str())).collect_btree();

            // Images that are removed meanwhile are left out, and those of which release 0.1.0 kept only a part.
            let mut names = all_names(&store);
            let mut images: Vec<Image> =
                ids.values().filter_map(|id| Image::read(&store, id, &mut names).ok()).collect();
            images.sort_by_key(|image| std::cmp::Reverse(image.created()));
            Ok(images)
        })
        .await
    }

    /// Finds the image of a new container, and keeps it whatever happens to its names.
    pub(crate) async fn keep_image(&self, name: &str, kind: Option<SandboxKind>) -> Result<Image> {
        let store = Arc::clone(self.runtime.images());
        let of_kind = kind.and_then(|kind| store.get_for_kind(name, Some(kind)));
        let image = self.image(of_kind.as_ref().map_or(name, |stored| &stored.image.id)).await?;
        if kind.is_some_and(|kind| kind != image.kind()) {
            return Err(Error::NotFound(format!("No such image: {name} is here, but not for the platform wasi/wasm")));
        }
        store.check_signature(&image.stored).map_err(|error| Error::Forbidden(error.to_string()))?;

        let stored = Arc::clone(&image.stored);
        blocking(move || store.keep(&stored).map_err(Error::system("keep the container's image"))).await?;
        Ok(image)
    }

    /// Returns the store's id of the image that a container was created of, after checking that it is undamaged.
    pub(crate) async fn runnable_image(&self, id: &str) -> Result<String> {
        let kept = self.runtime.images().find_intact(&format!("{UNNAMED_REPOSITORY}@{id}"), None).await;
        let lost = || {
            Error::Conflict(format!("the container's image {id} was removed or is damaged: create the container again"))
        };
        kept.map(|stored| stored.image.id.clone()).ok_or_else(lost)
    }

    /// Returns the directories of an image's layers, the topmost first.
    pub(crate) fn layers(&self, image: &Image) -> Vec<PathBuf> {
        self.runtime.images().layer_paths(image.stored.content.layers()).into_iter().rev().collect()
    }

    pub(crate) async fn tag_image(&self, name: &str, new: Reference) -> Result<()> {
        if new.digest().is_some() {
            return Err(Error::Invalid("refusing to create a tag with a digest reference".to_owned()));
        }
        let _images = self.image_lock.read().await;
        let (store, image) = (Arc::clone(self.runtime.images()), self.image(name).await?);

        let (stored, reference) = (Arc::clone(&image.stored), new.to_string());
        blocking(move || store.tag(&stored, &new).map_err(Error::system("record the tag"))).await?;
        self.publish_image("tag", &image.id, familiar(&reference));
        Ok(())
    }

    /// Creates an image of the layers of another one, and the tar stream that `write_layer` writes.
    pub(crate) async fn add_layer(
        &self,
        layers: Vec<Descriptor>,
        document: Map<String, Value>,
        name: Option<Reference>,
        write_layer: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Image> {
        let stored =
            self.runtime.images().add_layer(layers, document, name, write_layer).await.map_err(import_error)?;
        self.image(&stored.image.id).await
    }

    pub(crate) fn publish_image(&self, action: &str, id: &str, name: &str) {
        self.events.publish("image", action, id, Labels::new(), &[("name", name)]);
    }
}
