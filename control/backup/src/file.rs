//! Backup files, as `bireme backup` and the schedule of `up` download them from the API server.
//!
//! A file holds either the objects alone, in the format of [`store::backup`], or a [full backup](server::full_backup)
//! inside the [`encryption`] of a passphrase. A backup with volumes puts such a file into a repository, beside them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use api_client::empty_request;
use cli::Client;
use futures::AsyncBufReadExt;
use futures::future::LocalBoxFuture;
use http::Method;
use serde_json::Value;
use server::full_backup::{self, Header};
use store::backup::Manifest;

use crate::encryption::{self, DecryptingReader, EncryptingWriter, Passphrase};

/// Suffix of a file that is still being written.
pub(crate) const PARTIAL: &str = ".partial";
/// Maximum time without data from the server.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of the header of a full backup, in bytes.
const HEADER_MAX: u64 = 4 << 20;

/// An open backup file.
pub struct BackupFile {
    /// Keys and settings, if it is a full backup.
    pub header: Option<Header>,
    /// The objects, in the format of [`store::backup`].
    pub objects: Box<dyn BufRead>,
}

impl fmt::Debug for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The header has the cluster's keys.
        f.debug_struct("BackupFile").finish_non_exhaustive()
    }
}

impl BackupFile {
    /// Opens a backup of either kind. The passphrase is used only for a full backup.
    pub fn open(path: &Path, passphrase: Option<&Passphrase>) -> anyhow::Result<Self> {
        let cannot_read = || format!("cannot read {}", path.display());
        let mut file = BufReader::new(File::open(path).with_context(cannot_read)?);
        if !file.fill_buf().with_context(cannot_read)?.starts_with(encryption::MAGIC) {
            return Ok(Self { header: None, objects: Box::new(file) });
        }

        let passphrase = passphrase.with_context(|| {
            format!("{} is encrypted: pass the file with its passphrase as --passphrase-file", path.display())
        })?;
        let mut content = BufReader::new(DecryptingReader::new(file, passphrase).with_context(cannot_read)?);
        let mut line = Vec::new();
        content.by_ref().take(HEADER_MAX).read_until(b'\n', &mut line).with_context(cannot_read)?;

        let header: Value = serde_json::from_slice(&line).with_context(cannot_read)?;
        anyhow::ensure!(
            header["version"] == full_backup::VERSION,
            "{} has version {}, and this release reads {}: use the release that created it",
            path.display(),
            header["version"],
            full_backup::VERSION,
        );
        let header = serde_json::from_value(header).with_context(cannot_read)?;
        Ok(Self { header: Some(header), objects: Box::new(content) })
    }

    /// Reads the file to its end, and checks that it is complete and unchanged.
    pub fn verify(&mut self) -> anyhow::Result<Manifest> {
        let manifest = store::backup::inspect(&mut self.objects)?;
        io::copy(&mut self.objects, &mut io::sink()).context("cannot read the end of the backup")?;
        Ok(manifest)
    }
}

/// Downloads a backup, which is a full one if there is a passphrase. The file gets its name only when it is verified and
/// durable, and only its owner can read it.
pub fn save<'a>(
    client: &'a Client,
    path: &'a Path,
    passphrase: Option<&'a Passphrase>,
) -> LocalBoxFuture<'a, anyhow::Result<Manifest>> {
    Box::pin(save_durably(client, path, passphrase))
}

async fn save_durably(client: &Client, path: &Path, passphrase: Option<&Passphrase>) -> anyhow::Result<Manifest> {
    let mut partial = PathBuf::from(path);
    partial.as_mut_os_string().push(PARTIAL);

    let attempt = async {
        let mut file = create(&partial).with_context(|| format!("cannot write {}", partial.display()))?;
        write(client, &mut file, &partial, passphrase).await?;
        let manifest = verify_download(&partial, passphrase)?;
        file_io::rename_durably(&file, &partial, path).with_context(|| format!("cannot write {}", path.display()))?;
        anyhow::Ok(manifest)
    };
    let written = attempt.await;
    if written.is_err() && partial.exists() {
        fs::remove_file(&partial).with_context(|| format!("cannot remove {}", partial.display()))?;
    }
    written
}

fn create(path: &Path) -> io::Result<File> {
    // A file that exists may be readable by others, or be a link to another one.
    if path.symlink_metadata().is_ok() {
        fs::remove_file(path)?;
    }
    File::options().write(true).create_new(true).mode(file_io::OWNER_ONLY).open(path)
}

/// Downloads a backup into `file`, which is at `path`.
pub(crate) async fn write(
    client: &Client,
    file: &mut File,
    path: &Path,
    passphrase: Option<&Passphrase>,
) -> anyhow::Result<()> {
    let Some(passphrase) = passphrase else { return download(client, "/bireme/backup", file, path).await };

    let cannot_write = || format!("cannot write {}", path.display());
    let mut writer = EncryptingWriter::new(file, passphrase).with_context(cannot_write)?;
    download(client, full_backup::PATH, &mut writer, path).await?;
    writer.finish().with_context(cannot_write)?;
    Ok(())
}

pub(crate) fn verify_download(path: &Path, passphrase: Option<&Passphrase>) -> anyhow::Result<Manifest> {
    BackupFile::open(path, passphrase).and_then(|mut file| file.verify()).context("the backup is incomplete; try again")
}

/// Copies the response from a URL of the API server to `out`, which writes the file at `path`.
async fn download(client: &Client, url: &str, out: &mut dyn Write, path: &Path) -> anyhow::Result<()> {
    let stalled = || format!("the API server sent no data for {IDLE_TIMEOUT:?}; try again");
    let response = client.stream(empty_request(Method::GET, url, "application/octet-stream")?);
    let body = tokio::time::timeout(IDLE_TIMEOUT, response).await.with_context(stalled)??;

    let mut body = std::pin::pin!(body);
    loop {
        let bytes = tokio::time::timeout(IDLE_TIMEOUT, body.fill_buf()).await.with_context(stalled)?;
        let bytes = bytes.context("the download of the backup failed; try again")?;
        if bytes.is_empty() {
            return Ok(());
        }
        out.write_all(bytes).with_context(|| format!("cannot write {}", path.display()))?;
        let length = bytes.len();
        body.consume_unpin(length);
    }
}

/// Describes the content of a backup for people.
pub fn describe(manifest: &Manifest) -> String {
    let Manifest { objects, revision, taken: taken_at, .. } = manifest;
    let taken_at = api::meta::Timestamp::from_second(*taken_at)
        .map_or_else(|_| "at an unknown time".to_owned(), |time| time.to_string());
    format!("{objects} objects as of revision {revision}, {taken_at}")
}
