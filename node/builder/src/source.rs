//! The Dockerfile of a build, and the patterns that go with it.

use std::path::Path;

use bytes::Bytes;
use dockerfile::pattern::Patterns;

use crate::build::Build;
use crate::context::{IGNORE_FILE, OpenContext, read_excludes};
use crate::contract::{BuildError, Location};
use crate::error::{Error, Failure, Result};
use crate::task::Task;
use crate::tree::{self, Listing};

const DEFAULT_NAME: &str = "Dockerfile";

/// The text of a Dockerfile, and its build context.
pub(crate) struct SourceFile {
    pub(crate) name: String,
    pub(crate) content: Bytes,
    pub(crate) context: OpenContext,
    /// The patterns of `NAME.dockerignore`, or else those of the context.
    pub(crate) excludes: Patterns,
}

impl SourceFile {
    pub(crate) async fn load(build: &Build) -> Result<Self> {
        let context = OpenContext::open(build, &build.request.context).await?;
        let home = match &build.request.dockerfile_context {
            Some(home) => OpenContext::open(build, home).await?,
            None => context.clone(),
        };

        let name = Some(build.request.dockerfile.as_str()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_NAME);
        let definition = async {
            let task = Task::start(&build.progress, format!("[internal] load build definition from {name}")).await;
            task.finish(read(build, &home, name, &task).await).await
        };
        let (definition, of_context) = tokio::join!(definition, context.excludes(build));

        let (content, own_excludes) = definition?;
        let excludes = own_excludes.map_or(of_context, Ok)?;
        Ok(Self { name: name.to_owned(), content: content.into(), context, excludes })
    }

    /// Adds the place of the failed instruction to an error.
    pub(crate) fn locate(&self, Failure { error, lines }: Failure) -> BuildError {
        let location =
            lines.map(|lines| Box::new(Location { file: self.name.clone(), content: self.content.clone(), lines }));
        BuildError { location, ..error.into() }
    }
}

/// Returns the content of the Dockerfile, and its own patterns.
async fn read(build: &Build, home: &OpenContext, name: &str, task: &Task) -> Result<(Vec<u8>, Option<Patterns>)> {
    let own_patterns = format!("{name}{IGNORE_FILE}");
    let mut names = vec![name.to_owned()];
    // Docker accepts the default name in lower case too.
    names.extend(name.strip_suffix(DEFAULT_NAME).map(|directory| format!("{directory}dockerfile")));

    let files = match home {
        OpenContext::Dockerfile(file) => {
            names = vec![DEFAULT_NAME.to_owned()];
            Listing::of_context(vec![file.clone().moved_to(DEFAULT_NAME)]).into()
        }
        home => home.peek(build, names.iter().chain([&own_patterns]).cloned().collect(), task).await?,
    };

    // buildx applies the policy beside a local Dockerfile itself, and cannot see the one in an archive or a repository.
    let policy = format!("{name}.rego");
    if !build.request.is_classic && files.get(Path::new(&policy)).is_some() {
        return Err(Error::Unsupported(format!("source policies, and the context has {policy}")));
    }

    for candidate in &names {
        let content = tree::read(&*files, Path::new(candidate), dockerfile::SIZE_MAX);
        if let Some(content) = content.map_err(Error::system("read the Dockerfile"))? {
            return Ok((content, read_excludes(&*files, &own_patterns)?));
        }
    }
    Err(Error::Invalid(format!("failed to read dockerfile: open {name}: no such file or directory")))
}
