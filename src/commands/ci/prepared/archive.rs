//! The file of a prepared cluster: a tar archive of regular files, whose last entry is the checksum of all others.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use anyhow::Context;
use file_io::TarReader;
use ring::digest::{self, SHA256};
use tempfile::NamedTempFile;

use crate::commands::ci::account::Account;

const CHECKSUM: &str = "SHA256";
const BUFFER_SIZE: usize = 256 << 10;

/// A reader that adds its bytes to a checksum.
struct Hashed<'a, R>(R, &'a mut digest::Context);

impl<R: Read> Read for Hashed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}

/// Adds an entry's name and size to the checksum, and returns a reader that adds its content.
fn hashed<'a, R>(checksum: &'a mut digest::Context, name: &Path, size: u64, content: R) -> Hashed<'a, R> {
    checksum.update(&[name.as_os_str().as_bytes(), b"\0", &size.to_be_bytes()].concat());
    Hashed(content, checksum)
}

/// Creates a private file in the directory of `path`.
pub(super) fn create_beside(path: &Path, owner: &Account) -> anyhow::Result<NamedTempFile> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = owner.with_file_permissions(|| NamedTempFile::new_in(directory));
    file.with_context(|| format!("cannot write to {}", directory.display()))
}

/// Writes the files below a directory to an archive.
pub(super) fn pack(contents: &Path, path: &Path, owner: &Account) -> anyhow::Result<()> {
    let file = create_beside(path, owner)?;
    let mut archive = tar::Builder::new(BufWriter::with_capacity(BUFFER_SIZE, file.as_file()));
    let mut append = |name: &Path, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, content)
    };

    let (mut checksum, mut pending) = (digest::Context::new(&SHA256), vec![PathBuf::new()]);
    while let Some(name) = pending.pop() {
        let source = contents.join(&name);
        if source.is_dir() {
            for entry in fs::read_dir(&source)? {
                pending.push(name.join(entry?.file_name()));
            }
        } else {
            let content = File::open(&source)?;
            let size = content.metadata()?.len();
            append(
                &name,
                size,
                &mut hashed(&mut checksum, &name, size, BufReader::with_capacity(BUFFER_SIZE, content)),
            )?;
        }
    }
    let digits = hex::encode(checksum.finish());
    append(Path::new(CHECKSUM), digits.len() as u64, &mut digits.as_bytes())?;

    archive.into_inner()?.flush()?;
    file.as_file().sync_all()?;
    owner.with_file_permissions(|| file.persist(path).map(drop).map_err(|failed| failed.error))?;
    Ok(())
}

/// Unpacks an archive into an empty directory, and fails unless it is complete and unchanged.
pub(super) fn unpack(path: &Path, directory: &Path) -> anyhow::Result<()> {
    const DAMAGED: &str = "the file is damaged, or is not from `bireme ci --save`";
    let file = File::open(path).context("cannot open the file")?;
    let mut archive = TarReader::new(BufReader::with_capacity(BUFFER_SIZE, file));

    let mut checksum = digest::Context::new(&SHA256);
    for entry in archive.entries()? {
        let entry = entry.ok().filter(|entry| entry.header().entry_type().is_file()).context(DAMAGED)?;
        let (name, size) = (entry.path().context(DAMAGED)?.into_owned(), entry.size());
        anyhow::ensure!(name.components().all(|part| matches!(part, Component::Normal(_))), DAMAGED);

        if name == Path::new(CHECKSUM) {
            let (expected, mut saved) = (hex::encode(checksum.finish()), Vec::new());
            entry.take(expected.len() as u64).read_to_end(&mut saved)?;
            anyhow::ensure!(saved == expected.as_bytes(), DAMAGED);
            return Ok(());
        }

        let target = directory.join(&name);
        let copy = || {
            target.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut output = BufWriter::with_capacity(BUFFER_SIZE, File::create(&target)?);
            io::copy(&mut hashed(&mut checksum, &name, size, entry), &mut output).and_then(|_| output.flush())
        };
        copy().with_context(|| format!("cannot unpack it to {}", target.display()))?;
    }
    anyhow::bail!(DAMAGED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_of_a_byte_and_no_truncation_gives_other_files() {
        let directory = tempfile::tempdir().unwrap();
        let [contents, file, unpacked] = ["contents", "file", "unpacked"].map(|name| directory.path().join(name));
        fs::create_dir_all(contents.join("a")).unwrap();
        fs::write(contents.join("a/b"), "data").unwrap();
        pack(&contents, &file, &Account::Current).unwrap();
        let intact = fs::read(&file).unwrap();

        let is_accepted = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            let is_accepted = unpack(&file, &unpacked).is_ok();
            assert!(!is_accepted || fs::read(unpacked.join("a/b")).unwrap() == b"data");
            is_accepted
        };
        assert!(is_accepted(&intact));
        // Two headers, each followed by its content and then by padding.
        for at in (0..516).chain(1024..1600) {
            let mut changed = intact.clone();
            changed[at] ^= 0x40;
            assert!(!is_accepted(&changed), "byte {at}");
            assert!(!is_accepted(&intact[..at]), "{at} bytes");
        }
    }
}
