//! The location of a backup repository: a directory, or a bucket of S3-compatible storage.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use backup_repository::{Directory, Storage};
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::s3::{S3Client, S3Settings};

/// Delays before the retries of a request whose connection has failed. One lost request must not end a long backup.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(3), Duration::from_secs(15)];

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
            Self::Bucket(settings) => Box::new(Bucket { client: S3Client::new(settings)?, runtime: runtime.clone() }),
        })
    }
}

struct Bucket {
    client: S3Client,
    runtime: Handle,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.location())
    }
}

impl Bucket {
    /// Runs a request. All of them are idempotent.
    fn run<T>(&self, request: impl AsyncFn() -> anyhow::Result<T>) -> io::Result<T> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let error = match self.runtime.block_on(request()) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            match delays.next().filter(|_| error.is::<reqwest::Error>()) {
                Some(delay) => std::thread::sleep(delay),
                None => return Err(io::Error::other(format!("{error:#}"))),
            }
        }
    }
}

impl Storage for Bucket {
    fn location(&self) -> String {
        self.client.url("")
    }

    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        self.run(async || self.client.list_with_sizes(name).await)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.run(async || self.client.download(name, range.clone()).await)
    }

    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        self.run(async || self.client.upload_bytes(name, &content).await)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.run(async || self.client.delete(name).await)
    }
}
