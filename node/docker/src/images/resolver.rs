//! Facts about the image of a service, from the node's store or from its registry.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use registry_client::{Credentials, Reference};
use runtime::linux::ContainerFiles;
use runtime_contract::SandboxKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parse_reference;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking};
use crate::model::{self, Config, Healthcheck, Labels};
use crate::storage;

/// Longest wait for the config of an image at its registry.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The properties of an image that the tasks of a service depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResolvedImage {
    /// The reference that nodes run. That of a local image has its digest.
    pub reference: String,
    /// Whether it was built, loaded or tagged on this node, so that other nodes cannot pull it.
    pub is_local: bool,
    /// Whether it is known to be a Linux image, as opposed to Wasm.
    pub is_linux: bool,
    /// Its `HEALTHCHECK`.
    pub healthcheck: Option<Healthcheck>,
    /// The TCP ports of its `EXPOSE`.
    pub ports: Vec<u16>,
}

/// Access to images on behalf of one request, with its registry credentials.
#[derive(Debug)]
pub struct ImageResolver {
    pub(crate) engine: Arc<Engine>,
    pub(crate) credentials: Option<Credentials>,
}

impl ImageResolver {
    /// Looks an image up. Of one that the node lacks, only the config is downloaded.
    ///
    /// # Errors
    /// The reference is invalid, or neither the node nor the registry has the image.
    pub fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<ResolvedImage>> {
        Box::pin(async move {
            let (reference, store) = (parse_reference(name)?, self.engine.runtime.images());
            let Some(stored) = store.get(name) else {
                let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, self.remote_config(&reference)).await;
                let document = lookup.map_err(Error::system(format!("look up {name}")))??;
                let is_linux = document["os"] == "linux" && document["architecture"] != "wasm";
                return Ok(ResolvedImage::new(name, is_linux, model::decode(document["config"].clone())?));
            };

            let image = self.engine.image(&stored.image.id).await?;
            let is_local = store.is_local(&reference.to_string());
            let reference = if is_local { &stored.image.id } else { name };
            let resolved = ResolvedImage::new(reference, image.kind() == SandboxKind::Linux, image.container_config()?);
            Ok(ResolvedImage { is_local, ..resolved })
        })
    }

    async fn remote_config(&self, reference: &Reference) -> Result<Value> {
        let read = async {
            let remote = self.engine.runtime.images().client().remote_image(reference, self.credentials.as_ref())?;
            remote.blob(&remote.manifest().await?.config).await
        };
        let config = read.await.map_err(Error::system(format!("look up {reference}")))?;
        // An artifact need not have JSON there.
        Ok(model::parse(&config).unwrap_or_default())
    }

    /// Returns the ids of `user[:group]` in a Linux image, which is pulled if the node lacks it.
    ///
    /// # Errors
    /// The pull fails, or the image has no such user or group.
    pub fn owner<'a>(&'a self, image: &'a str, user: &'a str) -> BoxFuture<'a, Result<(u32, u32)>> {
        Box::pin(async move {
            let store = self.engine.runtime.images();
            let stored = match store.get(image) {
                Some(stored) => stored,
                None => store
                    .pull_for_service(image, None, self.credentials.as_ref(), None)
                    .await
                    .map_err(Error::system(format!("pull {image} to find {user} in it")))?,
            };

            let mut layers = self.engine.layers(&self.engine.image(&stored.image.id).await?);
            layers.push(self.engine.base_layer());
            let (mount_point, user) = (self.engine.config.run.join("image"), user.to_owned());
            blocking(move || {
                let files = storage::private_directory(&mount_point)
                    .and_then(|()| ContainerFiles::of_layers(&layers, &mount_point))
                    .map_err(Error::system("mount the image"))?;
                files.owner(&user).map_err(|error| Error::Invalid(format!("cannot find {user} in the image: {error}")))
            })
            .await
        })
    }

    /// Writes an image of the node as an archive.
    ///
    /// # Errors
    /// The node lacks the image.
    pub fn export(&self, name: &str) -> Result<BoxStream<'static, io::Result<Bytes>>> {
        let archive = self.engine.runtime.images().export(&[name.to_owned()]);
        let mut chunks = archive.map_err(Error::system(format!("export {name}")))?;
        Ok(futures::stream::poll_fn(move |context| chunks.poll_recv(context)).boxed())
    }

    /// Returns the request's credentials as a `config.json` for the registry of an image.
    #[must_use]
    pub fn login(&self, image: &str) -> Option<Value> {
        let (Credentials { username, password }, reference) =
            (self.credentials.as_ref()?, parse_reference(image).ok()?);
        Some(json!({"auths": {reference.registry(): {"username": username, "password": password}}}))
    }

    /// Checks the labels that grant access to a Wasm container.
    ///
    /// # Errors
    /// One is invalid or not supported.
    pub fn check_wasm_labels(&self, labels: &Labels) -> Result<()> {
        (self.engine.config.wasm_config)(labels, &[]).map(drop).map_err(Error::Invalid)
    }
}

impl ResolvedImage {
    fn new(reference: &str, is_linux: bool, config: Config) -> Self {
        let tcp = |port: &String| port.strip_suffix("/tcp").unwrap_or(port).parse().ok();
        Self {
            reference: reference.to_owned(),
            is_local: false,
            is_linux,
            healthcheck: config.healthcheck,
            ports: config.exposed_ports.keys().filter_map(tcp).collect(),
        }
    }
}
