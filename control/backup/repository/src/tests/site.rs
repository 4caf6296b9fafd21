//! A repository with several volumes and clusters, which opens without the slow derivation of a key.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Cursor};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::repofile::{BlobType, Chunker, MasterKey};
use rustic_core::{ConfigOptions, Credentials, FileType, KeyOptions};
use volume_transfer::Item;

use super::Fixture;
use crate::backend::{Backend, name};
use crate::lock::Timing;
use crate::repository::unopened;
use crate::{Access, BackupWriter, Directory, Pass, Repository, Result, RetentionReport, Storage, VolumeCopy};

pub(super) const FAST: Timing = Timing {
    settle: Duration::ZERO,
    retry: Duration::from_millis(5),
    wait: Duration::from_millis(20),
    creation: Duration::ZERO,
    ..Timing::DEFAULT
};

/// A directory that refuses the operations which start with a text, such as `write locks/`. Refused listings are empty.
#[derive(Debug)]
pub(super) struct FaultyDirectory(pub Directory, pub Arc<Mutex<Option<&'static str>>>);

impl FaultyDirectory {
    fn allow(&self, operation: &str, name: &str) -> io::Result<()> {
        let is_refused = self.1.lock().is_some_and(|start| format!("{operation} {name}").starts_with(start));
        if is_refused { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    }
}

impl Storage for FaultyDirectory {
    fn location(&self) -> String {
        self.0.location()
    }
    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        self.allow("list", name).map_or_else(|_| Ok(Vec::new()), |()| self.0.list(name))
    }
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.allow("read", name).and_then(|()| self.0.read(name, range))
    }
    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        self.allow("write", name).and_then(|()| self.0.write(name, content))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.allow("remove", name).and_then(|()| self.0.remove(name))
    }
}

pub(super) struct Site {
    dir: tempfile::TempDir,
    key: MasterKey,
    volumes: BTreeMap<&'static str, Fixture>,
    refused: Arc<Mutex<Option<&'static str>>>,
}

impl Site {
    /// Has the volumes `a` and `b`. The file of each contains the volume's name and `1`.
    pub(super) fn new() -> Self {
        let volumes = ["a", "b"].map(|name| (name, Fixture::new())).into();
        let site = Self { dir: tempfile::tempdir().unwrap(), key: MasterKey::new(), volumes, refused: Arc::default() };
        site.write("a", "a1");
        site.write("b", "b1");

        let (backend, credentials) = (site.backend(), Credentials::Masterkey(site.key.clone()));
        backend.lease.extend_to(jiff::Timestamp::MAX);
        let config = ConfigOptions::default().set_chunker(Chunker::FixedSize);
        unopened(&backend).unwrap().init(&credentials, &KeyOptions::default(), &config).unwrap();
        site
    }

    pub(super) fn backend(&self) -> Arc<Backend> {
        Arc::new(Backend::new(Arc::new(FaultyDirectory(Directory(self.path("")), Arc::clone(&self.refused)))))
    }

    pub(super) fn refuse(&self, operations: Option<&'static str>) {
        *self.refused.lock() = operations;
    }

    pub(super) fn open_with(&self, access: Access, timing: Timing, on_wait: &dyn Fn(&str)) -> Result<Repository> {
        Repository::load(self.backend(), self.key.clone(), access, timing, on_wait)
    }

    pub(super) fn open(&self) -> Repository {
        self.open_with(Access::Write, FAST, &|_| ()).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the names of the repository's files below a directory.
    pub(super) fn files(&self, directory: &str) -> Vec<String> {
        let mut names: Vec<_> = Directory(self.path("")).list(directory).unwrap().into_iter().map(|it| it.0).collect();
        names.sort();
        names
    }

    /// Returns the name of the pack with the top tree of a volume's newest snapshot, or with the content of its first file.
    pub(super) fn pack_of(&self, volume: &str, kind: BlobType) -> String {
        let mut repository = self.open();
        let (index, id) = (repository.indexed().unwrap(), repository.backups().remove(0).id);
        let tree = repository.snapshots_of(&id).find(|it| crate::repository::name(it) == volume).unwrap().tree;
        let file = index.node_from_path(tree, format!("{volume}/dir/file").as_ref()).unwrap();
        let entry = match kind {
            BlobType::Tree => index.get_index_entry(&tree),
            BlobType::Data => index.get_index_entry(&file.content.unwrap()[0]),
        };
        name(FileType::Pack, &entry.unwrap().pack)
    }

    /// Changes the first byte of a file of the repository.
    pub(super) fn corrupt(&self, name: &str) {
        let mut content = fs::read(self.path(name)).unwrap();
        content[0] ^= 1;
        fs::write(self.path(name), content).unwrap();
    }

    pub(super) fn write(&self, volume: &str, content: &str) {
        self.write_file(volume, "dir/file", content);
    }

    pub(super) fn write_file(&self, volume: &str, file: &str, content: &str) {
        self.volumes[volume].write(file, content);
    }

    /// Starts a backup, and adds volumes whose names are separated by spaces.
    pub(super) fn begin<'a>(&self, repository: &'a mut Repository, volumes: &str) -> BackupWriter<'a> {
        let mut writer = repository.begin_backup();
        for name in volumes.split_whitespace() {
            let copy = writer.begin_volume(name, 0);
            let copy = self.copy(&mut writer, copy, name);
            writer.finish_volumes(&[copy]).unwrap();
        }
        writer
    }

    pub(super) fn copy(&self, writer: &mut BackupWriter<'_>, mut copy: VolumeCopy, volume: &str) -> VolumeCopy {
        let session = self.volumes[volume].session();
        writer.copy(&mut copy, &session, session.scan(0).unwrap(), Pass::Live, Arc::new(|_, _| ())).unwrap();
        copy
    }

    /// Takes a backup of the cluster `one`, and returns its ID.
    pub(super) fn back_up(&self, volumes: &str) -> String {
        commit(self.begin(&mut self.open(), volumes), "one").unwrap()
    }

    /// Applies the retention of the cluster `one`.
    pub(super) fn keep(&self, count: usize) -> RetentionReport {
        self.open().expire("one", count.try_into().unwrap()).unwrap()
    }

    /// Returns the content of all volumes, with `|` between backups and `?` for a volume that cannot be restored.
    pub(super) fn contents(&self) -> String {
        let (mut repository, mut backups) = (self.open_with(Access::Read, FAST, &|_| ()).unwrap(), Vec::new());
        for backup in repository.backups() {
            let restore = |(name, _): &(String, u64)| {
                let mut content = Vec::new();
                let mut send = |item| {
                    if let Item::Data(data) = item {
                        content.extend_from_slice(&data);
                    }
                    Ok(())
                };
                let read = repository.read_volume(&backup, name, &mut send, &(Arc::new(|_, _| ()) as _));
                read.map_or_else(|_| "?".to_owned(), |()| String::from_utf8(content).unwrap())
            };
            backups.push(backup.volumes.iter().map(restore).collect::<Vec<_>>().join(" "));
        }
        backups.join(" | ")
    }

    /// Returns the number of packs that are marked for deletion.
    pub(super) fn marked_packs(&self) -> usize {
        self.open().survey().unwrap().files.iter().map(|(_, file)| file.packs_to_delete.len()).sum()
    }

    /// Asserts that the repository is intact for Bireme, and for a client that believes the index.
    #[track_caller]
    pub(super) fn assert_intact(&self) {
        let mut repository = self.open();
        let report = repository.check(100).unwrap();
        assert!(report.is_ok(), "{report}");
        let results = repository.open.check(rustic_core::CheckOptions::default().read_data(true)).unwrap();
        results.is_ok().unwrap();
    }
}

pub(super) fn commit(writer: BackupWriter<'_>, cluster: &str) -> Result<String> {
    writer.commit(cluster, 0, vec![("note", 5, Box::new(Cursor::new("hello")))])
}
