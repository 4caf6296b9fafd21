//! The location of a backup repository: a directory, or a bucket of S3-compatible storage.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use backup_repository::{Directory, Storage};
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::s3::{RequestError, S3Client, S3Settings, Upload};

/// Starts of the names that show a repository, even one that has lost some of its files.
const REPOSITORY_NAMES: [&str; 3] = ["config", "keys/", "snapshots/"];

/// The location of a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RepositoryLocation {
    Directory(PathBuf),
    Bucket(S3Settings),
}

impl RepositoryLocation {
    /// Parses an argument as restic does: a directory, or `s3:URL/BUCKET/PREFIX`.
    pub(crate) fn parse(argument: &Path) -> anyhow::Result<Self> {
        match argument.to_str().and_then(|text| text.strip_prefix("s3:")) {
            Some(url) => S3Settings::from_url(url).map(Self::Bucket).with_context(|| argument.display().to_string()),
            None => {
                let name = argument.display();
                anyhow::ensure!(!argument.is_file(), "{name} is a file, but backups with volumes are in a directory");
                Ok(Self::Directory(argument.to_owned()))
            }
        }
    }

    /// Whether an argument names a repository rather than a backup file.
    pub(crate) fn is_repository(argument: &Path) -> bool {
        argument.is_dir() || argument.to_str().is_some_and(|text| text.starts_with("s3:"))
    }

    /// Returns the storage. The runtime must have threads of its own.
    pub(crate) fn storage(&self, runtime: &Handle) -> anyhow::Result<Box<dyn Storage>> {
        Ok(match self {
            Self::Directory(path) => Box::new(Directory(path.clone())),
            Self::Bucket(settings) => {
                let client = Arc::new(runtime.block_on(S3Client::open(settings, &REPOSITORY_NAMES))?);
                Box::new(Bucket { client, runtime: runtime.clone() })
            }
        })
    }

    /// Returns the argument that names this location.
    pub(super) fn argument(&self) -> String {
        match self {
            Self::Directory(path) => path.display().to_string(),
            Self::Bucket(settings) => settings.url(),
        }
    }
}

struct Bucket {
    client: Arc<S3Client>,
    runtime: Handle,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.location())
    }
}

impl Bucket {
    /// Runs a request as a task. The library's threads can outlive the runtime after a failure; a task is then cancelled,
    /// whereas a timer that such a thread polled itself would panic.
    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = anyhow::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        self.runtime.block_on(self.runtime.spawn(request))?.map_err(|error| {
            let is_missing = error.downcast_ref().is_some_and(RequestError::is_missing_object);
            io::Error::new(
                if is_missing { io::ErrorKind::NotFound } else { io::ErrorKind::Other },
                format!("{error:#}"),
            )
        })
    }
}

impl Storage for Bucket {
    fn location(&self) -> String {
        self.client.url("")
    }

    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        let (client, start) = (Arc::clone(&self.client), name.to_owned());
        let mut objects = self.run(async move { client.list_with_sizes(&start).await })?;
        objects.retain(|(found, _)| Path::new(found).starts_with(name));
        Ok(objects)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let (client, name) = (Arc::clone(&self.client), name.to_owned());
        self.run(async move { client.download(&name, range).await })
    }

    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        // The runtime has one thread for all transfers, so the caller's thread computes the checksum.
        let upload = self.runtime.block_on(Upload::from_bytes(content))?;
        let (client, name) = (Arc::clone(&self.client), name.to_owned());
        self.run(async move { client.upload(&name, &upload).await })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let (client, name) = (Arc::clone(&self.client), name.to_owned());
        self.run(async move { client.delete(&name).await })
    }
}
