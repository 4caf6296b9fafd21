//! One build: it plans the Dockerfile for each platform, loads the contexts that the plans read, and runs the stages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dockerfile::Dockerfile;
use dockerfile::plan::{ImageConfigs, ImageRequest, Options, Plan, Planning, Platform, Source};
use futures::future::try_join_all;
use parking_lot::Mutex;
use registry_client::manifest::host_architecture;
use registry_client::{Credentials, Digest, Reference};
use std_ext::CollectBTree;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::base::{self, Image};
use crate::cache::Record;
use crate::cache::remote::ImportedCache;
use crate::context::OpenContext;
use crate::contract::{BuildRequest, Built, Client, Context, Progress};
use crate::error::{Error, Failure, Result, blocking};
use crate::scratch::{self, Scratch};
use crate::service::Node;
use crate::source::SourceFile;
use crate::stage::{Contexts, Stages};
use crate::steps::read_paths;
use crate::task::Task;
use crate::tree::Tree;

/// Prefix of the references that stand for the results of other builds. No valid reference has it.
const LINKED_PREFIX: &str = "linked build ";

/// The state that the tasks of a build share.
pub(crate) struct Build {
    /// A text that no other build of the node has.
    pub(crate) id: String,
    pub(crate) node: Arc<Node>,
    pub(crate) request: BuildRequest,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) progress: Progress,
    pub(crate) scratch: Scratch,
    /// `SOURCE_DATE_EPOCH`.
    pub(crate) epoch: Option<i64>,
    /// Stops the threads of the build, once it has ended or its future was dropped.
    pub(crate) cancelled: CancellationToken,
    records: Mutex<Vec<Arc<Record>>>,
    /// The keys of the cache mounts that `--no-cache` has emptied.
    emptied: Mutex<BTreeSet<Digest>>,
    _cancel_on_drop: DropGuard,
}

/// The content of a [`Built`].
pub(crate) struct Outcome {
    /// One for each platform.
    pub(crate) images: Vec<Image>,
    /// The records of the cache that the build has used.
    pub(crate) records: Vec<Arc<Record>>,
    pub(crate) epoch: Option<i64>,
    pub(crate) node: Arc<Node>,
}

impl Outcome {
    pub(crate) fn of(built: &Built) -> Result<&Self> {
        built.0.downcast_ref().ok_or_else(|| Error::Invalid("the result is not one of this builder".to_owned()))
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        self.images.clear();
        self.records.clear();
        self.node.enforce_limit(false);
    }
}

/// The plan for one platform, and the images that it names.
pub(crate) struct PlatformPlan {
    pub(crate) platform: Platform,
    pub(crate) plan: Plan,
    pub(crate) images: BTreeMap<ImageRequest, Image>,
}

pub(crate) fn host_platform() -> Platform {
    Platform { os: "linux".to_owned(), architecture: host_architecture().to_owned(), variant: String::new() }
}

impl Build {
    pub(crate) fn new(
        node: &Arc<Node>,
        request: BuildRequest,
        client: Arc<dyn Client>,
        progress: Progress,
    ) -> Result<Self> {
        let epoch = request.arguments.get("SOURCE_DATE_EPOCH").filter(|epoch| !epoch.is_empty()).map(|epoch| {
            let seconds =
                epoch.parse().ok().filter(|seconds| *seconds >= 0 && jiff::Timestamp::from_second(*seconds).is_ok());
            seconds.ok_or_else(|| {
                Error::Invalid(format!("invalid SOURCE_DATE_EPOCH {epoch:?}: expected seconds since 1970"))
            })
        });
        let cancelled = CancellationToken::new();

        Ok(Self {
            id: scratch::unique_name(),
            epoch: epoch.transpose()?,
            scratch: Scratch::create(&node.temporary()).map_err(Error::system("create a directory for the build"))?,
            node: Arc::clone(node),
            request,
            client,
            progress,
            records: Mutex::default(),
            emptied: Mutex::default(),
            _cancel_on_drop: cancelled.clone().drop_guard(),
            cancelled,
        })
    }

    /// Keeps records of the cache until the build and its result are gone.
    pub(crate) fn hold(&self, records: impl IntoIterator<Item = Arc<Record>>) {
        self.records.lock().extend(records);
    }

    /// Notes that a cache mount is emptied, and returns whether this build has not done that yet.
    pub(crate) fn begin_emptying(&self, key: &Digest) -> bool {
        self.emptied.lock().insert(key.clone())
    }

    pub(crate) async fn credentials(&self, reference: &Reference) -> Result<Option<Credentials>> {
        credentials(&*self.client, reference).await
    }

    pub(crate) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        self.client.secret(id).await.map_err(Error::system(format!("read the secret {id}")))
    }

    /// Plans the Dockerfile for each platform.
    pub(crate) async fn plan(&self, source: &SourceFile) -> std::result::Result<Vec<PlatformPlan>, Failure> {
        let content = source.content.clone();
        let dockerfile = Arc::new(blocking("parse the Dockerfile", move || Ok(Dockerfile::parse(&content))).await??);
        let mut platforms = Vec::new();
        for name in &self.request.platforms {
            let platform: Platform = name.parse()?;
            platforms.extend((!platforms.contains(&platform)).then_some(platform));
        }
        platforms.extend(platforms.is_empty().then(host_platform));

        try_join_all(platforms.into_iter().map(|platform| self.plan_platform(&dockerfile, platform))).await
    }

    async fn plan_platform(
        &self,
        dockerfile: &Arc<Dockerfile>,
        platform: Platform,
    ) -> std::result::Result<PlatformPlan, Failure> {
        let options = self.options(platform.clone());
        let (mut configs, mut images) = (ImageConfigs::new(), BTreeMap::new());

        // The triggers of a base image may name further images.
        loop {
            let input = (Arc::clone(dockerfile), options.clone(), configs.clone());
            let planning = blocking("plan the build", move || Ok(input.0.plan(&input.1, &input.2)));
            let needed = match planning.await?? {
                Planning::Ready(plan) => return Ok(PlatformPlan { platform, plan, images }),
                Planning::NeedsImages(needed) => needed,
            };
            let resolving = needed.into_iter().map(|(request, lines)| async move {
                self.image(&request).await.map(|image| (request, image)).map_err(|error| error.at(lines))
            });
            for (request, image) in try_join_all(resolving).await? {
                configs.insert(request.clone(), image.document.clone());
                images.insert(request, image);
            }
        }
    }

    fn options(&self, target_platform: Platform) -> Options {
        let mut options = Options {
            target: self.request.target.clone(),
            arguments: self.request.arguments.clone(),
            labels: self.request.labels.clone(),
            build_platform: host_platform(),
            target_platform,
            ..Options::default()
        };
        for (name, context) in &self.request.named_contexts {
            let reference = match context {
                Context::Image(reference) => reference.clone(),
                Context::Built(_) => format!("{LINKED_PREFIX}{name}"),
                _ => {
                    options.file_contexts.insert(name.clone());
                    continue;
                }
            };
            options.image_contexts.insert(name.clone(), reference);
        }
        options
    }

    async fn image(&self, request: &ImageRequest) -> Result<Image> {
        match request.reference.strip_prefix(LINKED_PREFIX).and_then(|name| self.request.named_contexts.get(name)) {
            Some(Context::Built(built)) => Image::of_build(built, &request.platform),
            _ => base::resolve(self, request).await,
        }
    }

    /// Runs the plans.
    pub(crate) async fn run(&self, source: &SourceFile) -> std::result::Result<Outcome, Failure> {
        let (plans, imported) = tokio::join!(self.plan(source), ImportedCache::open(self));
        let plans = plans?;
        self.report_warnings(&plans).await;

        let loading = needed_paths(&plans).into_iter().map(|(name, paths)| async move {
            Box::pin(self.load_context(source, name.as_deref(), paths)).await.map(|files| (name, files))
        });
        let contexts: Contexts = try_join_all(loading).await?.into_iter().collect_btree();

        let has_several = plans.len() > 1;
        let all: Vec<_> = plans.iter().map(|plan| Stages::new(self, plan, &contexts, &imported, has_several)).collect();
        let images = try_join_all(all.iter().map(Stages::run)).await?;

        let records = std::mem::take(&mut *self.records.lock());
        Ok(Outcome { images, records, epoch: self.epoch, node: Arc::clone(&self.node) })
    }

    async fn report_warnings(&self, plans: &[PlatformPlan]) {
        let Some(PlatformPlan { plan, .. }) = plans.first() else { return };
        let unused = Some(plan.unused_arguments.join(" ")).filter(|names| self.request.is_classic && !names.is_empty());
        let unused = unused.map(|names| format!("One or more build-args [{names}] were not consumed"));
        let warnings: Vec<String> = plan.warnings.iter().cloned().chain(unused).collect();
        if warnings.is_empty() {
            return;
        }

        let task = Task::start(&self.progress, "[internal] check the Dockerfile").await;
        for warning in warnings {
            task.warn(warning).await;
        }
        task.finish(Ok(())).await.unwrap_or_default();
    }

    /// Loads the build context, or a named one.
    async fn load_context(
        &self,
        source: &SourceFile,
        name: Option<&str>,
        paths: BTreeSet<String>,
    ) -> Result<Arc<dyn Tree>> {
        // A filter can express neither the root nor any number of directories.
        let is_whole = paths.iter().any(|path| path.is_empty() || path.contains("**"));
        let paths = if is_whole { Vec::new() } else { paths.into_iter().collect() };

        let files = match name.and_then(|name| self.request.named_contexts.get_key_value(name)) {
            None => source.context.load(self, "[internal] load build context", paths, source.excludes.clone()).await,
            Some((name, context)) => {
                let context = OpenContext::open(self, context).await?;
                let excludes = context.excludes(self).await?;
                context.load(self, &format!("[context {name}] load from client"), paths, excludes).await
            }
        };
        Ok(Arc::new(files?))
    }
}

impl Drop for Build {
    fn drop(&mut self) {
        // The records of a successful build have moved to its result.
        let records = std::mem::take(self.records.get_mut());
        if !records.is_empty() {
            drop(records);
            self.node.enforce_limit(true);
        }
    }
}

/// Asks a client for its credentials for the registry of a reference.
pub(crate) async fn credentials(client: &dyn Client, reference: &Reference) -> Result<Option<Credentials>> {
    let registry = reference.registry();
    let found =
        client.credentials(registry).await.map_err(Error::system(format!("get the credentials for {registry}")))?;
    Ok(found.map(|(username, password)| Credentials {
        username: if username.is_empty() { "<token>".to_owned() } else { username },
        password,
    }))
}

/// Returns the paths that plans read in the build context, which has no name, and in the named ones.
fn needed_paths(plans: &[PlatformPlan]) -> BTreeMap<Option<String>, BTreeSet<String>> {
    let mut needed = BTreeMap::<_, BTreeSet<String>>::new();
    let mut add = |source: &Source, path: &str| {
        let name = match source {
            Source::Main => None,
            Source::Context(name) => Some(name.clone()),
            Source::Scratch | Source::Stage(_) | Source::Image(_) => return,
        };
        needed.entry(name).or_default().insert(dockerfile::path::clean(&format!("/{path}")).split_off(1));
    };

    for stage in plans.iter().flat_map(|plan| &plan.plan.stages) {
        add(&stage.base, "");
        stage.steps.iter().flat_map(|step| read_paths(&step.action)).for_each(|(source, path)| add(source, path));
    }
    needed
}
