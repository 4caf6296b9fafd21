//! The sources of bind mounts. Stages and images are mounted. Contexts are copied, because they are not directories.

use std::path::{Path, PathBuf};

use dockerfile::pattern::Patterns;
use dockerfile::plan::{Mount, Run, Source};
use registry_client::Digest;
use registry_client::digest::Hasher;
use runtime::linux::LayerMount;
use serde_json::{Value, json};

use crate::error::{Error, Result, blocking};
use crate::layer::is_storable;
use crate::scratch::{self, Scratch};
use crate::snapshot::Snapshot;
use crate::stage::Files;
use crate::steps::copy::select::{self, Selection};
use crate::steps::{StepRunner, mounted_path};
use crate::tree::{self, Entry};

/// Name of what is mounted, in the directory that is made for it.
pub(super) const ROOT: &str = "root";

/// The files of a bind mount.
pub(super) enum BindSource {
    Files(Vec<Entry>),
    Stage(Snapshot),
}

/// The files of a stage, mounted on the node. The fields are dropped in this order.
pub(super) struct MountedStage {
    _mount: LayerMount,
    _directory: Scratch,
    _layers: Snapshot,
}

fn binds(run: &Run) -> Vec<(&Source, &str)> {
    run.mounts.iter().filter(|mount| matches!(mount, Mount::Bind { .. })).filter_map(mounted_path).collect()
}

impl StepRunner<'_> {
    /// Identifies the files of the bind mounts without reading them, if all are those of stages or images.
    pub(super) async fn origin_of_binds(&self, run: &Run) -> Option<Value> {
        let mut origins = Vec::new();
        for (from, path) in binds(run) {
            let Files::Layers(snapshot) = self.stages.files(from).await else { return None };
            origins.push(json!([snapshot.id(), path]));
        }
        (!origins.is_empty()).then(|| origins.into())
    }

    /// Returns the sources of the bind mounts in their order, and the digest of their content.
    pub(super) async fn read_binds(&self, run: &Run, origin: Option<Value>) -> Result<(Vec<BindSource>, Digest)> {
        let origin = origin.map(|origin| Digest::of(origin.to_string().as_bytes()));
        let known = origin.as_ref().and_then(|origin| self.build.node.cache.content_of(origin));

        let (mut sources, mut hasher) = (Vec::new(), Hasher::default());
        for (from, path) in binds(run) {
            let stage = match self.stages.files(from).await {
                Files::Layers(snapshot) if !snapshot.layers().is_empty() => Some(snapshot),
                _ => None,
            };
            let is_needed = known.is_none() || stage.is_none();
            let entries = if is_needed { self.mounted_files(from, path).await? } else { Vec::new() };

            let hashed = blocking("read the files to mount", move || {
                tree::hash_entries(&mut hasher, &entries).map(|()| (hasher, entries))
            });
            let (updated, entries) = hashed.await?;
            hasher = updated;
            sources.push(stage.map_or(BindSource::Files(entries), BindSource::Stage));
        }

        let content = known.unwrap_or_else(|| hasher.finish());
        if let Some(origin) = origin {
            self.build.node.cache.remember_content(origin, content.clone());
        }
        Ok((sources, content))
    }

    /// Lists the file or directory at a path, as [`ROOT`] and the files below it.
    pub(super) async fn mounted_files(&self, from: &Source, path: &str) -> Result<Vec<Entry>> {
        let (files, source) = (self.tree(&self.stages.files(from).await).await?, PathBuf::from(path));
        let found = blocking("find the files to mount", move || {
            let Some(root) = tree::follow(&*files, &source)? else { return Ok(None) };
            let below = match select::at(&*files, &source, &Patterns::default(), false)? {
                Some(Selection::Directory(entries) | Selection::Archive(entries)) => entries,
                Some(Selection::File { .. }) | None => Vec::new(),
            };
            let moved = |entry: Entry| {
                let path = Path::new(ROOT).join(&entry.info.path);
                entry.moved_to(path)
            };
            Ok(Some([root.moved_to(ROOT)].into_iter().chain(below.into_iter().map(moved)).collect()))
        });
        found.await?.ok_or_else(|| Error::Invalid(format!("{path:?}: not found, so it cannot be mounted")))
    }

    /// Creates the files of [`Self::mounted_files`] in a new directory, and returns the path of their root.
    pub(super) async fn copy_out(&self, mut entries: Vec<Entry>, parent: &Scratch) -> Result<PathBuf> {
        let (parent, cancelled) = (parent.clone(), self.build.cancelled.clone());
        let copied = blocking("copy the files to mount", move || {
            let directory = parent.new_path();
            scratch::create_private(&directory)?;
            entries.retain(|entry| is_storable(&entry.info.kind));
            tree::create(&entries, &directory, &cancelled).map(|()| directory.join(ROOT))
        });
        copied.await
    }

    /// Mounts a stage, and returns the place of a path in it. Writes go to a temporary layer.
    pub(super) async fn mount_stage(
        &self,
        snapshot: Snapshot,
        path: &str,
        read_only: bool,
    ) -> Result<(MountedStage, PathBuf)> {
        let (files, layers) = (self.tree(&Files::Layers(snapshot.clone())).await?, snapshot.directories().await?);
        let (directory, path) = (self.create_writable_layer()?, PathBuf::from(path));

        let mounted = blocking("mount the files of the stage", move || {
            let mount = LayerMount::new(&layers, directory.path(), !read_only)?;
            // The kernel would follow the links of the stage to files of the node.
            let place = mount.path().join(tree::resolve(&*files, &path)?);
            Ok((MountedStage { _mount: mount, _directory: directory, _layers: snapshot }, place))
        });
        mounted.await
    }
}
