//! Writes files as a tar archive. The same files give the same bytes.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use registry_client::unpack::ExtractOptions;
use tar::{EntryType, Header};
use tokio_util::sync::CancellationToken;

use super::XATTR_PREFIX;
use crate::contract::FileKind;
use crate::tree::{CHUNK_SIZE, Content, Entry, SECOND};

/// The property that the names of one file have in common.
#[derive(PartialEq, Eq, Hash)]
enum Identity<'a> {
    Inode(u64, u64),
    Place(&'a Path, u64),
}

impl<'a> Identity<'a> {
    fn of(content: &'a Content) -> Self {
        content.inode.map_or(Self::Place(&content.path, content.offset), |(device, inode)| Self::Inode(device, inode))
    }
}

/// Writes files in their order. Times after `epoch`, in seconds since 1970, are replaced by it.
pub(crate) fn write(
    entries: &[Entry],
    out: &mut dyn Write,
    epoch: Option<i64>,
    cancelled: &CancellationToken,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(out);
    let mut first_names: HashMap<Identity<'_>, &Path> = HashMap::new();

    for entry in entries {
        check_cancelled(cancelled)?;
        let path = entry.info.path.as_path();
        let first = entry.content.as_ref().map(|content| *first_names.entry(Identity::of(content)).or_insert(path));
        append(&mut archive, entry, first.filter(|first| *first != path), epoch)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    }
    archive.into_inner()?.flush()
}

fn append(
    archive: &mut tar::Builder<&mut dyn Write>,
    entry: &Entry,
    first_name: Option<&Path>,
    epoch: Option<i64>,
) -> io::Result<()> {
    let info = &entry.info;
    let (kind, target) = match (&info.kind, first_name) {
        (_, Some(first)) => (EntryType::Link, Some(first)),
        (FileKind::File, _) => (EntryType::Regular, None),
        (FileKind::Directory, _) => (EntryType::Directory, None),
        (FileKind::Symlink(target), _) => (EntryType::Symlink, Some(target.as_path())),
        (FileKind::Fifo, _) => (EntryType::Fifo, None),
        // Containers get their devices from the node, and the format has no sockets.
        _ => return Ok(()),
    };

    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(info.mode);
    header.set_uid(info.uid.into());
    header.set_gid(info.gid.into());
    header.set_mtime(u64::try_from((info.modified / SECOND).min(epoch.unwrap_or(i64::MAX))).unwrap_or(0));
    header.set_size(if kind == EntryType::Regular { info.size } else { 0 });

    let attributes: Vec<_> = info.xattrs.iter().map(|(name, value)| (format!("{XATTR_PREFIX}{name}"), value)).collect();
    archive.append_pax_extensions(attributes.iter().map(|(key, value)| (key.as_str(), value.as_slice())))?;

    match (kind, target) {
        // The library normalizes a target that fits into the header.
        (_, Some(target)) => match header.set_link_name_literal(target.as_os_str().as_encoded_bytes()) {
            Ok(()) => archive.append_data(&mut header, &info.path, io::empty()),
            Err(_) => archive.append_link(&mut header, &info.path, target),
        },
        (EntryType::Directory, _) => archive.append_data(&mut header, info.path.join(""), io::empty()),
        _ => archive.append_data(&mut header, &info.path, Exact { inner: entry.open()?, remaining: info.size }),
    }
}

/// Creates files below an existing directory of the node. No link among them leads a write out of it.
pub(crate) fn extract(entries: &[Entry], directory: &Path, cancelled: &CancellationToken) -> io::Result<()> {
    let (root, (reader, writer)) = (File::open(directory)?, io::pipe()?);
    std::thread::scope(|scope| {
        let writing =
            scope.spawn(|| write(entries, &mut BufWriter::with_capacity(CHUNK_SIZE, writer), None, cancelled));

        let mut reader = BufReader::with_capacity(CHUNK_SIZE, reader);
        let extracted = registry_client::unpack::extract(root, Path::new("/"), &mut reader, ExtractOptions::default());
        let drained = extracted.and_then(|()| io::copy(&mut reader, &mut io::sink()));
        drop(reader);

        let written = writing.join().unwrap_or_else(|_| Err(io::Error::other("the thread that copies has panicked")));
        drained.and(written)
    })
}

pub(super) fn check_cancelled(cancelled: &CancellationToken) -> io::Result<()> {
    if cancelled.is_cancelled() { Err(io::Error::other("the build was cancelled")) } else { Ok(()) }
}

/// A reader that fails if its file is shorter than the header says, which would corrupt the archive.
struct Exact {
    inner: Box<dyn Read + Send>,
    remaining: u64,
}

impl Read for Exact {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if count == 0 && self.remaining > 0 && !buffer.is_empty() {
            return Err(io::Error::other("the file has become shorter while it was read"));
        }
        self.remaining = self.remaining.saturating_sub(count as u64);
        Ok(count)
    }
}
