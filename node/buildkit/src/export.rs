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

use crate::error::Error;
use crate::limits::PIPE_BYTES_MAX;
use crate::outputs::Destination;
use crate::progress::{self, Task};
use crate::session::Session;

/// Exports one result.
pub(crate) struct Exporter<'a> {
    pub(crate) service: &'a dyn BuildService,
    pub(crate) built: Built,
    pub(crate) session: Session,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) progress: Progress,
}

impl Exporter<'_> {
    /// Exports to each destination in turn, and returns the metadata of the first image among them.
    pub(crate) async fn export_all(&self, destinations: Vec<Destination>) -> Result<BTreeMap<String, String>, Error> {
        let mut metadata = None;
        for destination in destinations {
            let image = self.export_to(destination).await?;
            metadata = metadata.or(image);
        }
        Ok(metadata.unwrap_or_default())
    }

    /// Exports to one destination, and returns its metadata if it is an image.
    async fn export_to(&self, destination: Destination) -> Result<Option<BTreeMap<String, String>>, Error> {
        let (writer, reader) = tokio::io::duplex(PIPE_BYTES_MAX);
        let writer = Box::new(writer);

        let (exported, names) = match destination {
            Destination::Image { names, push } => {
                (self.export(Output::Image { names: names.clone(), push }).await?, names)
            }
            Destination::OciArchive { exporter, names } => {
                let output = Output::OciArchive { names: names.clone(), writer };
                (self.stream(output, self.session.send_archive(exporter, reader).boxed()).await?, names)
            }
            Destination::OciLayout { names } => {
                let output = Output::OciArchive { names: names.clone(), writer };
                (self.stream(output, self.session.send_layout(reader).boxed()).await?, names)
            }
            Destination::Tar { exporter } => {
                let delivery = self.session.send_archive(exporter, reader).boxed();
                return self.stream(Output::Tar(writer), delivery).await.map(|_| None);
            }
            Destination::Directory { exporter } => return self.send_directory(exporter).await.map(|()| None),
            Destination::Cache { reference, ignores_errors } => {
                return self.push_cache(reference, ignores_errors).await.map(|()| None);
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

    async fn push_cache(&self, reference: String, ignores_errors: bool) -> Result<(), Error> {
        match self.export(Output::Cache(reference)).await {
            Err(error) if ignores_errors => {
                progress::warn(&self.progress, vec![format!("the cache was not exported: {error}")]).await;
                Ok(())
            }
            outcome => outcome.map(drop),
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

/// Describes an image. The digest of its configuration is left out, because clients would print that as the image's id.
fn image_metadata(manifest: &ManifestSummary, names: &[String]) -> BTreeMap<String, String> {
    let descriptor = json!({"mediaType": manifest.media_type, "digest": manifest.digest, "size": manifest.size});
    let mut metadata = BTreeMap::from([
        ("containerimage.digest".to_owned(), manifest.digest.clone()),
        ("containerimage.descriptor".to_owned(), BASE64_STANDARD.encode(descriptor.to_string())),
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
