//! The delivery of a result to its destinations.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use builder::contract::{BuildService, Built, Client, Exported, ManifestSummary, Output, Progress, Writer};
use futures::TryFutureExt;
use futures::future::try_join;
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

    async fn export_to(&self, destination: Destination) -> Result<Option<BTreeMap<String, String>>, Error> {
        match destination {
            Destination::Image { names, push } => {
                let exported = self.export(Output::Image { names: names.clone(), push }).await?;
                return Ok(exported.manifest.map(|manifest| image_metadata(&manifest, &names)));
            }
            Destination::OciArchive { exporter, names } => {
                let output = |writer| Output::OciArchive { names: names.clone(), writer };
                let exported = self.send_archive(exporter, output).await?;
                return Ok(exported.manifest.map(|manifest| image_metadata(&manifest, &names)));
            }
            Destination::Tar { exporter } => drop(self.send_archive(exporter, Output::Tar).await?),
            Destination::Directory { exporter } => self.send_directory(exporter).await?,
            Destination::Cache { reference, ignores_errors } => match self.export(Output::Cache(reference)).await {
                Ok(_) => {}
                Err(error) if ignores_errors => {
                    progress::warn(&self.progress, vec![format!("the cache was not exported: {error}")]).await;
                }
                Err(error) => return Err(error),
            },
        }
        Ok(None)
    }

    async fn export(&self, output: Output) -> Result<Exported, Error> {
        Ok(self.service.export(&self.built, output, self.client.clone(), self.progress.clone()).await?)
    }

    /// Streams an archive to the client while the builder writes it.
    async fn send_archive(&self, exporter: usize, output: impl FnOnce(Writer) -> Output) -> Result<Exported, Error> {
        let (writer, reader) = tokio::io::duplex(PIPE_BYTES_MAX);
        let delivery = self.session.send_archive(exporter, reader).map_err(Error::Delivery);

        // The delivery is polled first, because its error explains the broken pipe that the builder then sees.
        let ((), exported) = try_join(delivery, self.export(output(Box::new(writer)))).await?;
        Ok(exported)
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
        metadata.insert("image.name".to_owned(), names.join(","));
    }
    metadata
}
