//! The delivery of a result to its destinations.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use builder::contract::{BuildService, Built, Client, Exported, ManifestSummary, Output, Progress};
use futures::future::{BoxFuture, try_join};
use futures::{FutureExt, TryFutureExt};
use serde_json::json;
use std_ext::CollectBTree;

use crate::error::Error;
use crate::limits::PIPE_BYTES_MAX;
use crate::outputs::Destination;
use crate::progress::{self, Task};
use crate::session::{EXPORT_STORE, Session, cache_store};

/// Exports one result.
pub(crate) struct Exporter<'a> {
    pub(crate) service: &'a dyn BuildService,
    pub(crate) built: Built,
    pub(crate) session: Session,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) progress: Progress,
}

impl Exporter<'_> {
    /// Exports to each destination in turn, and returns their metadata. Of several images, the first is described.
    pub(crate) async fn export_all(&self, destinations: Vec<Destination>) -> Result<BTreeMap<String, String>, Error> {
        let mut metadata = BTreeMap::new();
        for destination in destinations {
            let own = self.export_to(destination).await?.unwrap_or_default();
            if own.keys().all(|key| !metadata.contains_key(key)) {
                metadata.extend(own);
            }
        }
        Ok(metadata)
    }

    /// Exports to one destination, and returns its metadata if it has any.
    async fn export_to(&self, destination: Destination) -> Result<Option<BTreeMap<String, String>>, Error> {
        let (writer, reader) = tokio::io::duplex(PIPE_BYTES_MAX);
        let writer = Box::new(writer);

        let (exported, names) = match destination {
            Destination::Image { names, push } => {
                (self.export(Output::Image { names: names.clone(), push }).await?, names)
            }
            Destination::ByDigest { names } => {
                let exported = self.export(Output::ByDigest(names.clone())).await?;
                let name = ("image.name".to_owned(), names.join(","));
                return Ok(exported
                    .manifest
                    .map(|manifest| image_metadata(&manifest, &[]).into_iter().chain([name]).collect_btree()));
            }
            Destination::OciArchive { exporter, names } => {
                let output = Output::OciArchive { names: names.clone(), writer };
                (self.stream(output, self.session.send_archive(exporter, reader).boxed()).await?, names)
            }
            Destination::OciLayout { names } => {
                let output = Output::OciArchive { names: names.clone(), writer };
                (self.stream(output, self.session.send_layout(EXPORT_STORE, reader).boxed()).await?, names)
            }
            Destination::Tar { exporter } => {
                let delivery = self.session.send_archive(exporter, reader).boxed();
                return self.stream(Output::Tar(writer), delivery).await.map(|_| None);
            }
            Destination::Directory { exporter } => return self.send_directory(exporter).await.map(|()| None),
            Destination::Cache { reference, ignores_errors } => {
                return self.cache_metadata(self.export(Output::Cache(reference)).await, ignores_errors).await;
            }
            Destination::LocalCache { directory, ignores_errors } => {
                let store = cache_store(&directory);
                let exported =
                    self.stream(Output::CacheArchive(writer), self.session.send_layout(&store, reader).boxed());
                return self.cache_metadata(exported.await, ignores_errors).await;
            }
        };
        Ok(exported.manifest.map(|manifest| image_metadata(&manifest, &names)))
    }

    async fn export(&self, output: Output) -> Result<Exported, Error> {
        Ok(self.service.export(&self.built, output, self.client.clone(), self.progress.clone()).await?)
    }

    /// Delivers an archive to the client while the builder writes it.
    async fn stream(&self, output: Output, delivery: BoxFuture<'_, io::Result<()>>) -> Result<Exported, Error> {
        // The delivery is polled first, because its error explains the broken pipe that the builder then sees.
        let ((), exported) = try_join(delivery.map_err(Error::Delivery), self.export(output)).await?;
        Ok(exported)
    }

    /// Describes an exported cache. The client writes the index of its directory from that.
    async fn cache_metadata(
        &self,
        exported: Result<Exported, Error>,
        ignores_errors: bool,
    ) -> Result<Option<BTreeMap<String, String>>, Error> {
        match exported {
            Err(error) if ignores_errors => {
                progress::warn(&self.progress, vec![format!("the cache was not exported: {error}")]).await;
                Ok(None)
            }
            exported => {
                Ok(exported?.manifest.map(|manifest| [("cache.manifest".to_owned(), descriptor(&manifest))].into()))
            }
        }
    }

    async fn send_directory(&self, exporter: usize) -> Result<(), Error> {
        let exported = self.export(Output::Files).await?;

        let task = Task::start(&self.progress, "copying files to the client").await;
        let outcome = self.session.send_directory(exporter, &exported.files).await;
        task.finish(outcome.as_ref().err().map(ToString::to_string)).await;
        outcome.map_err(Error::Delivery)
    }
}

fn descriptor(manifest: &ManifestSummary) -> String {
    json!({"mediaType": manifest.media_type, "digest": manifest.digest, "size": manifest.size}).to_string()
}

/// Describes an image. The digest of its configuration is left out, because clients would print that as the image's id.
fn image_metadata(manifest: &ManifestSummary, names: &[String]) -> BTreeMap<String, String> {
    let mut metadata = BTreeMap::from([
        ("containerimage.digest".to_owned(), manifest.digest.clone()),
        ("containerimage.descriptor".to_owned(), BASE64_STANDARD.encode(descriptor(manifest))),
    ]);
    if !names.is_empty() {
        let names: Vec<_> = names.iter().map(|name| full_name(name)).collect();
        metadata.insert("image.name".to_owned(), names.join(","));
    }
    metadata
}

/// Adds the default registry and tag to a name. Clients take the tag of an OCI layout from it.
fn full_name(name: &str) -> String {
    let registry = match name.split_once('/') {
        None => "docker.io/library/",
        Some((host, _)) if host == "localhost" || host.contains(['.', ':']) => "",
        Some(_) => "docker.io/",
    };
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    format!("{registry}{name}{}", if has_tag { "" } else { ":latest" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_has_the_digest_and_full_names() {
        let manifest = ManifestSummary { media_type: "type".into(), digest: "sha256:00".into(), size: 1 };
        let metadata = image_metadata(&manifest, &["app".into(), "me/app:1".into(), "host:5000/app".into()]);
        assert_eq!(metadata["containerimage.digest"], "sha256:00");
        assert_eq!(metadata["image.name"], "docker.io/library/app:latest,docker.io/me/app:1,host:5000/app:latest");
    }
}
