//! Build contexts: from their origins to trees of files.

pub(crate) mod git;
pub(crate) mod http;
pub(crate) mod upload;
mod transfer;

use std::path::Path;
use std::sync::Arc;

use dockerfile::pattern::Patterns;
use dockerfile::plan::GitUrl;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::archive;
use crate::build::Build;
use crate::contract::{Context, FileKind, Filter};
use crate::error::{Error, Result, blocking};
use crate::task::Task;
use crate::tree::{self, CHUNK_SIZE, Directory, Entry, Listing, Verdict};

/// Name of the file with the patterns of the files to leave out.
pub(crate) const IGNORE_FILE: &str = ".dockerignore";

/// A context that can be read several times.
#[derive(Clone)]
pub(crate) enum OpenContext {
    /// A directory of the client, of which only the needed part is transferred.
    Client { name: String, key: String },
    /// Files that are on the node.
    Files(Arc<Listing>),
    /// A Dockerfile in place of a context.
    Dockerfile(Box<Entry>),
}

impl OpenContext {
    /// Fetches a context, unless it is a directory of the client.
    pub(crate) async fn open(build: &Build, context: &Context) -> Result<Self> {
        let name = match context {
            Context::Directory { name, key } => return Ok(Self::Client { name: name.clone(), key: key.clone() }),
            Context::Empty => return Ok(Self::Files(Arc::default())),
            Context::Image(_) | Context::Built(_) => {
                return Err(Error::Invalid(
                    "an image cannot be the build context: use it as a named context".to_owned(),
                ));
            }
            Context::Upload(_) => "[internal] load the uploaded context".to_owned(),
            Context::Remote(url) => format!("[internal] load remote context {}", http::without_credentials(url)),
        };

        let task = Task::start(&build.progress, name).await;
        task.finish(Box::pin(Self::fetch(build, context, &task)).await).await
    }

    async fn fetch(build: &Build, context: &Context, task: &Task) -> Result<Self> {
        let file = match context {
            Context::Remote(url) => match GitUrl::parse(url) {
                Some(repository) => {
                    let entries = git::check_out(build, &repository, None, false, task).await?;
                    return Ok(Self::Files(Arc::new(Listing::of_context(entries))));
                }
                None => http::download(build, url, None, task).await?,
            },
            Context::Upload(name) => {
                let upload = build.client.upload(name).await.map_err(Error::system("receive the context"))?;
                store(build, upload, "transferring context:", task).await?
            }
            _ => return Ok(Self::Files(Arc::default())),
        };

        let (pack, cancelled) = (build.scratch.new_path(), build.cancelled.clone());
        let context = blocking("read the context", move || {
            // An archive without files is only zeros, which no Dockerfile is.
            let mut first = [1];
            let is_empty = std::io::Read::read(&mut file.open()?, &mut first)? == 1 && first == [0];
            if !is_empty && !archive::is_archive(file.open()?) {
                return Ok(Self::Dockerfile(Box::new(file)));
            }
            Ok(Self::Files(Arc::new(Listing::of_context(archive::read(file.open()?, &pack, &cancelled)?))))
        });
        context.await
    }

    /// Returns a tree with a few small files, which are always transferred.
    pub(crate) async fn peek(&self, build: &Build, paths: Vec<String>, task: &Task) -> Result<Arc<Listing>> {
        match self {
            Self::Client { name, .. } => {
                let filter = Filter { paths, excludes: Vec::new() };
                transfer::receive(build, name, &filter, None, task).await.map(|all| Arc::new(Listing::of_context(all)))
            }
            Self::Files(files) => Ok(Arc::clone(files)),
            Self::Dockerfile(_) => Ok(Arc::default()),
        }
    }

    /// Reads the context's `.dockerignore`.
    pub(crate) async fn excludes(&self, build: &Build) -> Result<Patterns> {
        let task = Task::start(&build.progress, format!("[internal] load {IGNORE_FILE}")).await;
        let read = async { read_excludes(&*self.peek(build, vec![IGNORE_FILE.to_owned()], &task).await?, IGNORE_FILE) };
        task.finish(read.await.map(Option::unwrap_or_default)).await
    }

    /// Returns the files that are not excluded, at least those in `paths`.
    pub(crate) async fn load(
        &self,
        build: &Build,
        title: &str,
        paths: Vec<String>,
        excludes: Patterns,
    ) -> Result<Listing> {
        let task = Task::start(&build.progress, title).await;
        let filter = Filter { paths, excludes: excludes.texts() };
        let load = async {
            let files = match self {
                // The client has applied the patterns.
                Self::Client { name, key } => {
                    return transfer::receive(build, name, &filter, Some(key), &task).await.map(Listing::of_context);
                }
                Self::Files(files) => Arc::clone(files),
                Self::Dockerfile(_) => Arc::default(),
            };
            let filter = move || tree::walk(&*files, Path::new(""), |path| Verdict::of_excludes(&excludes, path));
            blocking("read the context", move || filter().map(Listing::of_context)).await
        };
        task.finish(load.await).await
    }
}

/// Reads a file of patterns, if it exists.
pub(crate) fn read_excludes(files: &dyn tree::Tree, name: &str) -> Result<Option<Patterns>> {
    let text =
        tree::read(files, Path::new(name), dockerfile::SIZE_MAX).map_err(Error::system(format!("read {name}")))?;
    let invalid = |error| Error::Invalid(format!("{name}: {error}"));
    text.map(|text| Patterns::parse_ignore_file(&text).map_err(invalid)).transpose()
}

/// Lists the files of a directory of the node.
fn list_directory(root: &Path, filter: impl Fn(&Path) -> Verdict) -> std::io::Result<Vec<Entry>> {
    tree::walk(&Directory::new(root), Path::new(""), filter)
}

/// Copies a stream to a temporary file, and returns that without a name.
async fn store(build: &Build, mut from: impl AsyncRead + Unpin, activity: &str, task: &Task) -> Result<Entry> {
    let path = build.scratch.new_path();
    let (mut hasher, mut size) = (registry_client::digest::Hasher::default(), 0);

    let copy = async {
        let mut file = tokio::io::BufWriter::with_capacity(16 * CHUNK_SIZE, tokio::fs::File::create(&path).await?);
        let mut buffer = vec![0; CHUNK_SIZE];
        while let count @ 1.. = from.read(&mut buffer).await? {
            size += count as u64;
            if size > registry_client::unpack::UNPACKED_MAX {
                return Err(std::io::Error::other(format!(
                    "it has more than {} bytes",
                    registry_client::unpack::UNPACKED_MAX
                )));
            }
            hasher.update(&buffer[..count]);
            file.write_all(&buffer[..count]).await?;
            task.advance(activity, size, 0);
        }
        file.flush().await
    };
    copy.await.map_err(Error::system("transfer the file"))?;

    task.done(activity, size).await;
    Ok(if size == 0 {
        Entry::new("", FileKind::File, 0o600)
    } else {
        Entry::stored("", 0o600, path, size, hasher.finish())
    })
}
