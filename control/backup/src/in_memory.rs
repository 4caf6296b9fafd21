//! A backup in memory, for an upload that cannot rely on the disk.

use std::fs::File;
use std::io::{self, Seek};
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use anyhow::Context;
use cli::Client;
use nix::fcntl::{FcntlArg, SealFlag, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};
use store::backup::Manifest;

use super::encryption::Passphrase;
use super::file;

/// Maximum size of the backup in GiB.
const SIZE_MAX_GIB: u64 = 2;

/// A verified backup in an anonymous file.
pub(super) struct InMemoryBackup {
    file: File,
    pub(super) manifest: Manifest,
}

impl InMemoryBackup {
    /// Downloads a backup, which is a full one if there is a passphrase.
    pub(super) async fn download(client: &Client, passphrase: Option<&Passphrase>) -> anyhow::Result<Self> {
        let failed = || format!("cannot take a backup in memory, where it is limited to {SIZE_MAX_GIB} GiB");
        let mut file = create_limited_file().with_context(failed)?;
        let path = path_of(&file);

        file::write(client, &mut file, &path, passphrase).await.with_context(failed)?;
        file.stream_position().and_then(|length| file.set_len(length)).with_context(failed)?;

        Ok(Self { file, manifest: file::verify_download(&path, passphrase)? })
    }

    /// Returns a path at which this process can open the backup until it is dropped.
    pub(super) fn path(&self) -> PathBuf {
        path_of(&self.file)
    }
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Creates a file of the maximum size that cannot grow. Only the parts that are written take memory.
fn create_limited_file() -> io::Result<File> {
    let file = File::from(memfd_create(c"backup", MFdFlags::MFD_CLOEXEC | MFdFlags::MFD_ALLOW_SEALING)?);
    file.set_len(SIZE_MAX_GIB << 30)?;
    fcntl(&file, FcntlArg::F_ADD_SEALS(SealFlag::F_SEAL_GROW))?;
    Ok(file)
}
