//! Transfers a directory from the client. Files whose size and time are those of the last transfer are not sent again.
//!
//! The node stores files under names of its own, so no path of the client is ever opened here.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use registry_client::Digest;
use registry_client::digest::Hasher;
use registry_client::unpack::UNPACKED_MAX;
use runtime_contract::runfile;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::build::Build;
use crate::cache::{Kind, Record};
use crate::contract::{FILES_IN_FLIGHT_MAX, FileInfo, FileKind, Filter, Transfer};
use crate::error::{Error, Result, blocking};
use crate::scratch;
use crate::task::Task;
use crate::tree::{self, Content, Entry, SECOND, checked_path};

/// Maximum number of chunks that wait for the disk.
const CHUNKS_MAX: usize = 64;
/// Name of the index in the directory of a context.
const INDEX: &str = "index.json";

/// The files of a context that the node has.
#[derive(Default, Serialize, Deserialize)]
struct Index {
    /// The files are not synced, so they can be trusted only until the next boot.
    boot_id: String,
    /// By their paths in the context. Files whose names are not UTF-8 are transferred each time.
    files: BTreeMap<String, StoredFile>,
}

/// The content of a file.
#[derive(Clone, Serialize, Deserialize)]
struct StoredFile {
    name: String,
    size: u64,
    modified: i64,
    digest: Digest,
}

impl Index {
    fn read(directory: &Path) -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let stored = runfile::read::<Self>(&directory.join(INDEX)).ok().flatten();
        stored.filter(|index| index.boot_id == boot_id).unwrap_or(Self { boot_id, files: BTreeMap::new() })
    }

    fn unchanged(&self, info: &FileInfo) -> Option<&StoredFile> {
        // Archives and package managers set times in whole seconds, often the same for every version of a file.
        let is_telling = info.modified % SECOND != 0;
        let file = self.files.get(info.path.to_str()?).filter(|_| is_telling);
        file.filter(|file| (file.size, file.modified) == (info.size, info.modified))
    }
}

/// Returns the files of a directory. With a key, they are kept for the next transfer.
pub(super) async fn receive(
    build: &Build,
    name: &str,
    filter: &Filter,
    key: Option<&str>,
    task: &Task,
) -> Result<Vec<Entry>> {
    let attempt = format!("transfer the {name}");
    let record = key.map(|key| build.node.cache.directory(Kind::Context, key, &format!("local source for {name}")));
    let transferring = match &record {
        Some(record) => Some(Arc::clone(&record.lock).lock_owned().await),
        None => None,
    };

    let kept = record.as_ref().map(|record| record.directory.clone());
    let index = blocking(&attempt, move || Ok(kept.map(|kept| Index::read(&kept)).unwrap_or_default()));
    let listed = async { list(build, name, filter).await.map_err(Error::system(&attempt)) };
    let (index, (transfer, infos)) = tokio::try_join!(index, listed)?;

    let is_needed = |info: &FileInfo| info.kind == FileKind::File && info.size > 0 && index.unchanged(info).is_none();
    let positions: Vec<usize> = (0..infos.len()).filter(|position| is_needed(&infos[*position])).collect();
    let received = download(build, transfer, positions).await.map_err(Error::system(&attempt))?;
    task.done(format!("transferring {name}:"), received.values().map(|file| file.size).sum()).await;

    // The thread takes the record and its lock, because it continues if the build is cancelled.
    let (scratch, is_whole) = (build.scratch.clone(), filter.paths.is_empty());
    let assembled = blocking(&attempt, move || {
        let entries = match &record {
            Some(record) => keep(record, index, infos, &received, scratch.path(), is_whole),
            None => assemble(infos, &index, &received, scratch.path()),
        };
        drop(transferring);
        Ok((entries?, record))
    });
    let (entries, record) = assembled.await?;
    build.hold(record);
    Ok(entries)
}

/// Reads the listing, and checks that it is a tree.
async fn list(build: &Build, name: &str, filter: &Filter) -> io::Result<(Box<dyn Transfer>, Vec<FileInfo>)> {
    let mut transfer = build.client.open_directory(name, filter).await?;
    let (mut infos, mut size) = (Vec::new(), 0_u64);
    let mut directories = HashSet::from([PathBuf::new()]);

    while let Some(mut info) = transfer.next_entry().await? {
        info.path = checked_path(&info.path)?;
        if !info.path.parent().is_some_and(|parent| directories.contains(parent)) || directories.contains(&info.path) {
            return Err(io::Error::other(format!("the client has listed {} out of order", info.path.display())));
        }
        if info.kind == FileKind::Directory {
            directories.insert(info.path.clone());
        }

        info.size = if info.kind == FileKind::File { info.size } else { 0 };
        info.xattrs.retain(|name, _| tree::is_portable(name));
        size = size.saturating_add(info.size);
        infos.push(info);
        tree::check_count(infos.len()).and(check_size(size))?;
    }
    Ok((transfer, infos))
}

fn check_size(size: u64) -> io::Result<()> {
    match size <= UNPACKED_MAX {
        true => Ok(()),
        false => Err(io::Error::other(format!("it has more than {UNPACKED_MAX} bytes: add patterns to .dockerignore"))),
    }
}

/// Writes the files at these positions of the listing to the build's temporary directory.
async fn download(
    build: &Build,
    transfer: Box<dyn Transfer>,
    positions: Vec<usize>,
) -> io::Result<HashMap<usize, StoredFile>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let (scratch, count) = (build.scratch.clone(), positions.len());
    let writing = tokio::task::spawn_blocking(move || write_files(receiver, scratch.path()));

    let sent = transfer.read(positions, sender).await;
    // A full disk makes the transfer fail too, and is the better explanation.
    let files = writing.await??;
    sent?;
    if files.len() == count { Ok(files) } else { Err(io::Error::other("the client has not sent all files")) }
}

fn write_files(mut chunks: mpsc::Receiver<(usize, Bytes)>, directory: &Path) -> io::Result<HashMap<usize, StoredFile>> {
    let mut open: HashMap<usize, (String, File, Hasher, u64)> = HashMap::new();
    let (mut complete, mut total) = (HashMap::new(), 0);

    while let Some((position, chunk)) = chunks.blocking_recv() {
        let (name, mut file, mut hasher, size) = match open.remove(&position) {
            Some(begun) => begun,
            None if open.len() >= FILES_IN_FLIGHT_MAX => {
                return Err(io::Error::other("the client sends too many files at once"));
            }
            None => {
                let name = scratch::unique_name();
                (name.clone(), File::create_new(directory.join(name))?, Hasher::default(), 0)
            }
        };
        if chunk.is_empty() {
            complete.insert(position, StoredFile { name, size, modified: 0, digest: hasher.finish() });
            continue;
        }

        total += chunk.len() as u64;
        check_size(total)?;
        file.write_all(&chunk)?;
        hasher.update(&chunk);
        open.insert(position, (name, file, hasher, size + chunk.len() as u64));
    }
    Ok(complete)
}

/// Joins the listing with the content of its files, which is in `directory`.
fn assemble(
    infos: Vec<FileInfo>,
    index: &Index,
    received: &HashMap<usize, StoredFile>,
    directory: &Path,
) -> io::Result<Vec<Entry>> {
    let mut entries: Vec<Entry> = Vec::with_capacity(infos.len());
    let mut positions: HashMap<PathBuf, usize> = HashMap::new();
    let has_links = infos.iter().any(|info| matches!(info.kind, FileKind::HardLink(_)));

    for (position, mut info) in infos.into_iter().enumerate() {
        if let FileKind::HardLink(target) = &info.kind {
            let missing = || io::Error::other(format!("{} is a hard link to a missing file", info.path.display()));
            let original = entries[*positions.get(target).ok_or_else(missing)?].clone();
            entries.push(original.moved_to(info.path));
            continue;
        }
        if has_links && info.kind != FileKind::Directory {
            positions.insert(info.path.clone(), position);
        }

        let file = received.get(&position).or_else(|| index.unchanged(&info)).filter(|file| file.size > 0);
        info.size = file.map_or(0, |file| file.size);
        let content = file.map(|file| Content {
            path: directory.join(&file.name),
            offset: 0,
            digest: Some(file.digest.clone()),
            inode: None,
        });
        entries.push(Entry { info, content });
    }
    Ok(entries)
}

/// Moves received files from `temporary` into the cache, and returns all files. With `is_whole`, the listing has every
/// file that the directory still has.
fn keep(
    record: &Arc<Record>,
    mut index: Index,
    infos: Vec<FileInfo>,
    received: &HashMap<usize, StoredFile>,
    temporary: &Path,
    is_whole: bool,
) -> io::Result<Vec<Entry>> {
    let (directory, known) = (&record.directory, index.files.len());
    if is_whole {
        let listed: HashSet<&str> = infos.iter().filter_map(|info| info.path.to_str()).collect();
        index.files.retain(|path, _| listed.contains(path.as_str()));
    }
    if received.is_empty() && index.files.len() == known {
        return assemble(infos, &index, received, directory);
    }

    scratch::create_private(directory)?;
    for (position, file) in received {
        std::fs::rename(temporary.join(&file.name), directory.join(&file.name))?;
        if let Some((info, path)) = infos.get(*position).and_then(|info| Some((info, info.path.to_str()?))) {
            index.files.insert(path.to_owned(), StoredFile { modified: info.modified, ..file.clone() });
        }
    }
    runfile::write(&directory.join(INDEX), &index).map_err(io::Error::other)?;
    record.save(index.files.values().map(|file| file.size).sum())?;

    // The cache and this transfer hold the record. Any other holder is a build that may read older files.
    if Arc::strong_count(record) <= 2 {
        let names = index.files.values().chain(received.values()).map(|file| file.name.as_str());
        remove_others(directory, &names.chain([INDEX]).collect())?;
    }
    assemble(infos, &index, received, directory)
}

fn remove_others(directory: &Path, names: &HashSet<&str>) -> io::Result<()> {
    for file in std::fs::read_dir(directory)? {
        let file = file?;
        if !names.contains(&*file.file_name().to_string_lossy()) {
            std::fs::remove_file(file.path())?;
        }
    }
    Ok(())
}
