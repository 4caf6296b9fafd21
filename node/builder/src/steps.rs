//! Runs one step: it takes the step's layer from the cache, or makes it.

mod copy;
mod run;
mod owner;
pub(crate) mod ssh;

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use dockerfile::plan::{Action, Input, Mount, Source, Step};
use futures::FutureExt;
use registry_client::Digest;
use runtime::images::BuildLayer;
use serde_json::{Value, json};

use crate::build::Build;
use crate::cache::Record;
use crate::cache::remote::{CREATED, KEY};
use crate::error::{Error, Result, blocking};
use crate::layer::{self, LayerFiles};
use crate::snapshot::Snapshot;
use crate::stage::{Files, Stages};
use crate::task::Task;
use crate::tree::{self, Changes, Tree};

/// A part of every key. It must change whenever the same step would make a different layer.
const KEY_VERSION: u32 = 1;

/// A step that has begun.
pub(crate) struct StepRunner<'a> {
    build: &'a Build,
    stages: &'a Stages<'a>,
    step: &'a Step,
    /// The stage before this step.
    parent: &'a Snapshot,
    task: Task,
    options: StepOptions,
}

/// The settings of all steps of a stage.
#[derive(Clone, Copy)]
pub(crate) struct StepOptions {
    pub(crate) uses_cache: bool,
    /// Whether a blob will be needed, which is cheaper to make at once than later.
    pub(crate) is_packed: bool,
}

impl<'a> StepRunner<'a> {
    /// Waits for the stages that a step reads, and reports its start.
    pub(crate) async fn start(
        stages: &'a Stages<'a>,
        step: &'a Step,
        parent: &'a Snapshot,
        title: String,
        options: StepOptions,
    ) -> Self {
        for (source, _) in read_paths(&step.action) {
            stages.files(source).await;
        }
        let task = Task::start(&stages.build.progress, title).await;
        Self { build: stages.build, stages, step, parent, task, options }
    }

    /// Returns the step's layer, unless it only changes the config.
    pub(crate) async fn run(self) -> Result<Option<BuildLayer>> {
        let layer = match &self.step.action {
            Action::None => {
                // Such a step costs nothing, which the classic output calls a use of the cache.
                if self.options.uses_cache && !(self.is_only_imported() && self.stages.imported.is_empty()) {
                    self.task.mark_cached();
                }
                Ok(None)
            }
            Action::MakeDirectory { path, owner } => self.make_directory(path, owner).boxed().await.map(Some),
            Action::Copy(copy) => self.copy(copy).boxed().await.map(Some),
            Action::Run(run) => self.run_command(run).boxed().await.map(Some),
        };
        self.task.finish(layer).await
    }

    async fn make_directory(&self, path: &str, owner: &str) -> Result<BuildLayer> {
        let parameters = json!({"parent": self.parent.id(), "directory": path, "owner": owner});
        let (path, owner) = (path.to_owned(), owner.to_owned());

        let make = |()| async move {
            let base = self.tree(&Files::Layers(self.parent.clone())).await?;
            let attempt = format!("create the directory {path}");
            let entries = blocking(&attempt, move || {
                if tree::follow(&*base, Path::new(&path))?.is_some_and(|entry| entry.is_directory()) {
                    return Ok(Vec::new());
                }
                let mut changes = Changes::new(&*base, owner::look_up(&*base, &owner)?);
                changes.make_directories(Path::new(&path))?;
                Ok(changes.into_entries())
            });
            Ok(LayerFiles::Copied(entries.await?, Box::new(())))
        };
        self.cached(&parameters, None, async { Ok(((), Digest::of(b""))) }, make).await
    }

    /// Returns the layer of a step, and runs `make` only if the cache lacks it.
    ///
    /// `read` returns the step's input with a digest of its content, which is a part of the key. Reading may be costly,
    /// so `origin` can identify the input in a cheaper way, such as by the layers of a stage. That gives a second key.
    async fn cached<I, F: Future<Output = Result<LayerFiles>>>(
        &self,
        parameters: &Value,
        origin: Option<Value>,
        read: impl Future<Output = Result<(I, Digest)>>,
        make: impl FnOnce(I) -> F,
    ) -> Result<BuildLayer> {
        let key =
            |input: Value| Digest::of(json!([KEY_VERSION, self.build.epoch, parameters, input]).to_string().as_bytes());
        let alias = origin.map(|origin| key(json!({"origin": origin})));
        if let Some(alias) = &alias
            && let Some((_, layer)) = self.find(alias).await?
        {
            return Ok(layer);
        }

        let (input, content) = read.await?;
        let key = key(json!({"content": content}));
        let _making = self.build.node.cache.steps.lock(&key).await;
        let (size, layer) = match self.find(&key).await? {
            Some(found) => found,
            None => self.store(key, make(input).await?).await?,
        };

        if let Some(alias) = alias {
            self.build.hold([self.build.node.cache.insert(alias, &self.step.text, layer.clone(), size).await?]);
        }
        Ok(layer)
    }

    /// Looks up a key, first on the node and then in the imported cache. Returns the layer with its size on disk.
    async fn find(&self, key: &Digest) -> Result<Option<(u64, BuildLayer)>> {
        if !self.options.uses_cache {
            return Ok(None);
        }
        let local = if self.is_only_imported() { None } else { self.build.node.cache.find(key).await };
        let record: Option<Arc<Record>> = match local {
            Some(record) => Some(record),
            None => self.stages.imported.import(self.build, key, &self.step.text, &self.task).boxed().await?,
        };

        let found = record.as_ref().and_then(|record| Some((record.size(), record.layer()?)));
        if found.is_some() {
            self.task.mark_cached();
        }
        self.build.hold(record);
        Ok(found)
    }

    /// Whether `--cache-from` replaces the node's cache, as it does in the classic API.
    fn is_only_imported(&self) -> bool {
        self.build.request.is_classic && !self.build.request.cache_from.is_empty()
    }

    /// Writes a layer, and adds it to the cache.
    async fn store(&self, key: Digest, files: LayerFiles) -> Result<(u64, BuildLayer)> {
        let (epoch, cancelled, scratch) = (self.build.epoch, self.build.cancelled.clone(), self.build.scratch.clone());
        let also_cancelled = cancelled.clone();
        let fill = move |directory: &Path| {
            let (_scratch, files) = (scratch, files);
            files.fill(directory, epoch, &cancelled)
        };
        let archive = move |directory: &Path, out: &mut dyn Write| layer::archive(directory, out, &also_cancelled);
        let created = self.build.node.store.create_layer(fill, archive, self.options.is_packed);
        let (mut layer, length, _lease) = created.await.map_err(Error::system("write the layer"))?;

        let created = epoch.map_or_else(|| jiff::Timestamp::now().to_string(), timestamp);
        layer.annotations.extend([(KEY.to_owned(), key.to_string()), (CREATED.to_owned(), created)]);
        let size = length + layer.blob.as_ref().map_or(0, |blob| blob.size);
        self.build.hold([self.build.node.cache.insert(key, &self.step.text, layer.clone(), size).await?]);
        Ok((size, layer))
    }

    async fn tree(&self, files: &Files) -> Result<Arc<dyn Tree>> {
        match files {
            Files::Context(tree) => Ok(Arc::clone(tree)),
            Files::Layers(snapshot) => snapshot.tree(&self.build.node.mount_point()).await,
        }
    }
}

/// Lists the paths and wildcards that an action reads, each with its tree.
pub(crate) fn read_paths(action: &Action) -> Vec<(&Source, &str)> {
    match action {
        Action::Copy(copy) => copy.inputs.iter().filter_map(local_path).map(|path| (&copy.from, path)).collect(),
        Action::Run(run) => run.mounts.iter().filter_map(mounted_path).collect(),
        Action::None | Action::MakeDirectory { .. } => Vec::new(),
    }
}

fn local_path(input: &Input) -> Option<&str> {
    if let Input::Path { pattern, .. } = input { Some(pattern) } else { None }
}

fn mounted_path(mount: &Mount) -> Option<(&Source, &str)> {
    match mount {
        Mount::Bind { from, source, .. } | Mount::Cache { from, source, .. } => Some((from, source)),
        Mount::Tmpfs { .. } | Mount::Secret { .. } | Mount::Ssh { .. } => None,
    }
}

/// Formats seconds since 1970 as an image's config has them.
pub(crate) fn timestamp(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::UNIX_EPOCH).to_string()
}
