//! Delivers the result of a build: to the image store, to registries, or to the client.

use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use registry_client::Reference;
use registry_client::archive::ExportedImage;
use registry_client::manifest::{Descriptor, host_architecture};
use serde_json::Map;
use std_ext::CollectBTree;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::archive;
use crate::base::parse_reference;
use crate::build::{Outcome, credentials};
use crate::cache::remote::exported_layers;
use crate::contract::{Client, Exported, ManifestSummary, Output, Progress, Writer};
use crate::error::{Error, Result, blocking};
use crate::manifest::{Documents, Manifests};
use crate::task::Task;
use crate::tree::{self, CHUNK_SIZE, Entry, SECOND, Verdict};

/// Maximum number of chunks that wait for a slow client.
const CHUNKS_MAX: usize = 16;

/// One output of a build.
struct Export<'a> {
    outcome: &'a Outcome,
    client: &'a dyn Client,
    task: Task,
}

pub(crate) async fn export(
    outcome: &Outcome,
    output: Output,
    client: &dyn Client,
    progress: &Progress,
) -> Result<Exported> {
    let title = match &output {
        Output::Image { .. } => "exporting to image",
        Output::ByDigest(_) => "exporting to registry",
        Output::OciArchive { .. } => "exporting to oci image format",
        Output::Tar(_) => "exporting to client tarball",
        Output::Files => "exporting to client directory",
        Output::Cache(_) => "exporting cache to registry",
        Output::CacheArchive(_) => "exporting cache to client directory",
    };
    let export = Export { outcome, client, task: Task::start(progress, title).await };

    let exported = match output {
        Output::Image { names, push } => Box::pin(export.image(&names, push)).await.map(summary),
        Output::ByDigest(names) => Box::pin(export.push_by_digest(&names)).await.map(summary),
        Output::OciArchive { names, writer } => export.oci_archive(&names, writer).await.map(summary),
        Output::Tar(writer) => export.tar(writer).await.map(|()| Exported::default()),
        Output::Cache(name) => Box::pin(export.cache(&name)).await.map(|()| Exported::default()),
        Output::CacheArchive(writer) => export.cache_archive(writer).await.map(summary),
        Output::Files => export.files().await.map(|entries| {
            let with_place = |entry: Entry| {
                // A client opens every regular file.
                let place = entry.content.map(|content| content.path);
                let is_file = entry.info.kind == crate::contract::FileKind::File;
                (entry.info, place.or_else(|| is_file.then(|| "/dev/null".into())))
            };
            Exported { manifest: None, files: entries.into_iter().map(with_place).collect() }
        }),
    };
    export.task.finish(exported).await
}

fn summary(Descriptor { media_type, digest, size, .. }: Descriptor) -> Exported {
    Exported { manifest: Some(ManifestSummary { media_type, digest: digest.to_string(), size }), files: Vec::new() }
}

fn parse_names(names: &[String]) -> Result<Vec<Reference>> {
    let parse = |name: &String| match parse_reference(name)? {
        reference if reference.digest().is_some() => Err(Error::Invalid(format!("{name}: a tag cannot have a digest"))),
        reference => Ok(reference),
    };
    names.iter().map(parse).collect()
}

impl Export<'_> {
    async fn image(&self, names: &[String], push: bool) -> Result<Descriptor> {
        let (store, names) = (&self.outcome.node.store, parse_names(names)?);
        if push && names.is_empty() {
            return Err(Error::Invalid("a push needs a name: build with --tag".to_owned()));
        }
        let mut documents = Documents::new(&self.outcome.node);
        let manifests = documents.write_images(&self.outcome.images).await?;

        // The store has one image for each name.
        let is_native = |manifest: &&Descriptor| {
            manifest.platform.as_ref().is_some_and(|it| it.architecture == host_architecture())
        };
        let stored = manifests.images.iter().find(is_native).or(manifests.images.first()).unwrap_or(&manifests.root);
        for name in names.iter().cloned().map(Some).chain(names.is_empty().then_some(None)).collect::<Vec<_>>() {
            store.add_built(&stored.digest, name).await.map_err(Error::system("store the image"))?;
        }
        self.task.done(format!("writing image {}", stored.digest), 0).await;

        for name in &names {
            self.task.done(format!("naming to {name}"), 0).await;
            if push {
                self.push_all(name, &manifests).await?;
                store.mark_pushed(name).map_err(Error::system("record the push"))?;
            }
        }
        Ok(if push { manifests.root.clone() } else { stored.clone() })
    }

    async fn push_by_digest(&self, names: &[String]) -> Result<Descriptor> {
        let has_tag = |name: &&String| name.rsplit('/').next().is_some_and(|last| last.contains(':'));
        if let Some(name) = names.iter().find(has_tag) {
            return Err(Error::Invalid(format!("{name} cannot be pushed by digest: remove its tag")));
        }

        let mut documents = Documents::new(&self.outcome.node);
        let manifests = documents.write_images(&self.outcome.images).await?;
        for name in parse_names(names)? {
            self.push_all(&name.pinned(&manifests.root.digest), &manifests).await?;
        }
        Ok(manifests.root)
    }

    async fn push_all(&self, name: &Reference, manifests: &Manifests) -> Result<()> {
        for manifest in manifests.images.iter().filter(|manifest| manifest.digest != manifests.root.digest) {
            self.push(&name.pinned(&manifest.digest), manifest).await?;
        }
        self.push(name, &manifests.root).await
    }

    async fn push(&self, name: &Reference, manifest: &Descriptor) -> Result<()> {
        let (store, credentials) = (&self.outcome.node.store, credentials(self.client, name).await?);
        let push =
            |progress| store.client().push(name, credentials.as_ref(), store.blobs(), &manifest.digest, Some(progress));
        self.task.track(&format!("pushing {name}"), push).await.map_err(Error::system("push"))
    }

    async fn cache(&self, name: &str) -> Result<()> {
        let mut documents = Documents::new(&self.outcome.node);
        let manifest = self.write_cache(&mut documents).await?;
        self.push(&parse_reference(name)?, &manifest).await
    }

    async fn cache_archive(&self, writer: Writer) -> Result<Descriptor> {
        let mut documents = Documents::new(&self.outcome.node);
        let manifest = self.write_cache(&mut documents).await?;
        self.send_layout(manifest, &[], writer).await
    }

    async fn write_cache(&self, documents: &mut Documents) -> Result<Descriptor> {
        let config = [("os", "linux"), ("architecture", host_architecture())];
        let config: Map<_, _> = config.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect_btree();
        documents.write_image(config, &exported_layers(&self.outcome.records)).await
    }

    async fn oci_archive(&self, names: &[String], writer: Writer) -> Result<Descriptor> {
        let mut documents = Documents::new(&self.outcome.node);
        let root = documents.write_images(&self.outcome.images).await?.root;
        self.send_layout(root, names, writer).await
    }

    /// Sends an OCI layout with one manifest or index, and returns that.
    async fn send_layout(&self, root: Descriptor, names: &[String], writer: Writer) -> Result<Descriptor> {
        let references = parse_names(names)?.into_iter().map(Some).chain(names.is_empty().then_some(None));
        let images: Vec<_> =
            references.map(|reference| ExportedImage { digest: root.digest.clone(), reference }).collect();

        let blobs = Arc::clone(self.outcome.node.store.blobs());
        self.send(writer, move |out| registry_client::archive::write(&images, &blobs, out)).await.map(|()| root)
    }

    async fn tar(&self, writer: Writer) -> Result<()> {
        let entries = self.files().await?;
        // The writer fails once the client is gone.
        self.send(writer, move |out| {
            archive::write(&entries, out, archive::Times::Seconds(None), &CancellationToken::new())
        })
        .await
    }

    async fn files(&self) -> Result<Vec<Entry>> {
        let [image] = self.outcome.images.as_slice() else {
            return Err(Error::Unsupported("exporting the files of several platforms: build one at a time".to_owned()));
        };
        let files = image.snapshot.tree(&self.outcome.node.mount_point()).await?;
        let mut entries =
            blocking("list the files", move || tree::walk(&*files, Path::new(""), |_| Verdict::Keep)).await?;

        let latest = self.outcome.epoch.map_or(i64::MAX, |epoch| epoch.saturating_mul(SECOND));
        for Entry { info, .. } in &mut entries {
            info.modified = info.modified.min(latest);
        }
        Ok(entries)
    }

    /// Sends the stream that a blocking function writes.
    async fn send(
        &self,
        mut writer: Writer,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
        let writing =
            blocking("write the archive", move || write(&mut BufWriter::with_capacity(CHUNK_SIZE, Chunks(sender))));

        let mut length = 0;
        let sending = async {
            while let Some(chunk) = chunks.recv().await {
                writer.write_all(&chunk).await.map_err(Error::system("send the archive"))?;
                length += chunk.len() as u64;
                self.task.advance("sending tarball", length, 0);
            }
            Ok(())
        };
        tokio::try_join!(sending, writing)?;

        writer.shutdown().await.map_err(Error::system("send the archive"))?;
        self.task.done("sending tarball", length).await;
        Ok(())
    }
}

/// A blocking writer into a channel.
struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
