//! Adds a backup to a repository.

use std::collections::{BTreeMap, HashSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{BackupOptions, Id, LsOptions, ParentOptions, RusticResult, StringList, TreeId};
use volume_transfer::{Entry, Kind, Session, Time, TransferError, total_size};

use crate::holes::{self, VOLUME_TIB_MAX};
use crate::index::View;
use crate::repository::{self, BACKUP_TAG, CLUSTER, CLUSTER_TAG, Indexed, MISSED_TAG, PARTIAL_TAG, VOLUMES_TAG};
use crate::source::{Entries, Stream, with_readers};
use crate::{ProgressCallback, Repository, RepositoryError, Result, node};

/// Number of hexadecimal digits in the ID of a backup.
const ID_LENGTH: usize = 8;

/// The state of a volume that is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// The volume is in use. Volatile files are left out, and the result only saves work for the next pass.
    Live,
    /// The volume has been captured.
    Captured,
}

/// A volume on its way into a backup.
#[derive(Debug)]
pub struct VolumeCopy {
    name: String,
    uid: Option<String>,
    /// Its position among the open volumes of the session.
    position: usize,
    /// The result of the latest pass, or else the volume in the newest backup.
    parent: Option<SnapshotFile>,
    /// The snapshots of all passes.
    partial: Vec<SnapshotFile>,
}

impl VolumeCopy {
    /// Sets an ID that tells the volume from earlier ones of the same name, so that retention keeps a copy of the last one.
    #[must_use]
    pub fn with_uid(self, uid: Option<String>) -> Self {
        Self { uid, ..self }
    }

    /// The size of the volume's files, and the number of bytes by which the repository has grown.
    #[must_use]
    pub fn sizes(&self) -> (u64, u64) {
        let summaries = || self.partial.iter().filter_map(|snapshot| snapshot.summary.as_ref());
        (
            summaries().next_back().map_or(0, |last| last.total_bytes_processed),
            summaries().map(|it| it.data_added_packed).sum(),
        )
    }
}

/// A backup that is being written. It becomes visible with [`BackupWriter::commit`].
#[derive(Debug)]
pub struct BackupWriter<'a> {
    repository: &'a mut Repository,
    id: String,
    started: Timestamp,
    /// The volumes that have been added, each with the top tree of its snapshot.
    finished: BTreeMap<String, TreeId>,
}

impl Repository {
    /// Starts a backup.
    pub fn begin_backup(&mut self) -> BackupWriter<'_> {
        self.set_view(View::Writing);
        BackupWriter {
            repository: self,
            id: Id::random().to_hex().as_str()[..ID_LENGTH].to_owned(),
            started: Timestamp::now(),
            finished: BTreeMap::new(),
        }
    }
}

impl BackupWriter<'_> {
    /// Starts the copy of a volume. Its name is a relative path.
    #[must_use]
    pub fn begin_volume(&mut self, name: &str, position: usize) -> VolumeCopy {
        let is_earlier = |it: &&SnapshotFile| repository::name(it) == name && repository::tag(it, BACKUP_TAG).is_some();
        let parent =
            self.repository.snapshots.iter().filter(is_earlier).max_by_key(|snapshot| snapshot.time.timestamp());

        // A parent only saves work. If the storage keeps failing, the copy reports it.
        let parent = parent.cloned().filter(|parent| self.repository.is_usable_parent(parent).unwrap_or(false));
        VolumeCopy { name: name.to_owned(), uid: None, position, parent, partial: Vec::new() }
    }

    /// Stores a listing, and fetches the files that have changed since the last pass or backup.
    ///
    /// # Errors
    /// If any file cannot be fetched or stored. The session is then unusable.
    pub fn copy(
        &mut self,
        volume: &mut VolumeCopy,
        session: &Session,
        listing: Vec<Entry>,
        pass: Pass,
        progress: ProgressCallback,
    ) -> Result<()> {
        if total_size(&listing) > (VOLUME_TIB_MAX as u64) << 40 {
            let what = "TiB in its files, including the holes of sparse files";
            return Err(TransferError::TooLarge { limit: VOLUME_TIB_MAX, what }.into());
        }
        // The index must include what an earlier pass has added.
        if volume.partial.last().and_then(|last| last.summary.as_ref()).is_some_and(|sum| sum.data_added > 0) {
            self.repository.forget_index();
        }
        let index = self.repository.indexed()?;
        let stored = volume.parent.as_ref().map(|parent| stored_files(&index, parent, &volume.name, &listing));
        let stored = self.repository.explain("read the previous backup", stored.transpose())?.unwrap_or_default();

        let is_included = |entry: &Entry| pass == Pass::Captured || !entry.is_volatile;
        let is_requested = |position, entry: &Entry| entry.kind == Kind::File && !stored.contains(&position);
        let requested = (0..).zip(&listing).filter(|(position, it)| is_included(it) && is_requested(*position, it));
        let (positions, sizes): (Vec<u32>, Vec<u64>) =
            requested.map(|(position, entry)| (position, entry.size)).unzip();
        session.request_files(volume.position, positions)?;

        let entries = (0..).zip(listing).filter(|(_, entry)| is_included(entry));
        let entries: Vec<_> = entries.map(|(position, entry)| (is_requested(position, &entry), entry)).collect();
        let expected = Totals::of(entries.iter().map(|(_, entry)| entry), pass);
        let (total, unit) = (sizes.iter().sum(), holes::unit(self.repository.open.config()));
        let stream = Arc::new(Stream::new(session.clone(), pass == Pass::Captured, progress, total, unit));

        let entries = with_readers(entries, Arc::clone(&stream));
        let archived = self.archive(&volume.name, entries, volume.parent.as_ref(), Totals { bytes: None, ..expected });
        let holes = stream.finish()?;
        let snapshot = self.repository.add_holes(archived?, holes)?;
        if !expected.are_reached_by(&snapshot) {
            return Err(RepositoryError::Incomplete(volume.name.clone()));
        }
        volume.partial.push(volume.parent.insert(snapshot).clone());
        Ok(())
    }

    /// Adds the results of the last passes of volumes to the backup: all of them, or none.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn finish_volumes(&mut self, volumes: &[VolumeCopy]) -> Result<()> {
        for volume in volumes {
            let tag = volume.uid.as_ref().map(|uid| format!("{}{uid}", repository::UID_TAG));
            self.publish(&volume.name, &volume.partial, tag.as_slice())?;
        }
        self.finished
            .extend(volumes.iter().filter_map(|volume| Some((volume.name.clone(), volume.partial.last()?.tree))));
        Ok(())
    }

    /// Stores the cluster's own files, each with its name and size, and makes the backup visible. Returns its ID.
    ///
    /// # Errors
    /// If a file cannot be read, the repository lacks data of the backup, the lock was lost, or the storage fails.
    pub fn commit(
        mut self,
        cluster: &str,
        missed: usize,
        mut files: Vec<(&str, u64, Box<dyn Read + Send>)>,
    ) -> Result<String> {
        let modified = Time { seconds: self.started.as_second(), nanoseconds: 0 };
        let entry =
            |name: &str, kind, mode, size| Entry { path: name.into(), kind, mode, size, modified, ..Entry::default() };
        files.sort_by_key(|(name, ..)| *name);
        let files =
            files.into_iter().map(|(name, size, content)| (entry(name, Kind::File, 0o600, size), Some(content)));
        let entries: Vec<_> = [(entry("", Kind::Directory, 0o700, 0), None)].into_iter().chain(files).collect();

        let expected = Totals::of(entries.iter().map(|(entry, _)| entry), Pass::Captured);
        let snapshot = self.archive(CLUSTER, entries.into_iter(), None, expected)?;
        let state = self.repository.verify_backup(&self.id, &self.finished, &snapshot)?;
        self.repository.repair_if_unlocked(&state)?;

        self.repository.lock.confirm()?;
        let tags = [
            format!("{CLUSTER_TAG}{cluster}"),
            format!("{MISSED_TAG}{missed}"),
            format!("{VOLUMES_TAG}{}", self.finished.len()),
        ];
        self.publish(CLUSTER, std::slice::from_ref(&snapshot), &tags)?;

        // A client that takes no locks may have marked data of this backup for deletion in the meantime.
        if self.repository.was_pruned()? {
            self.repository.verify_backup(&self.id, &self.finished, &snapshot)?;
        }
        self.repository.reload()?;
        Ok(self.id)
    }

    /// Writes a partial snapshot, and checks that it has every entry: the library leaves out files that it cannot store.
    fn archive<R: Read + Send + 'static>(
        &mut self,
        name: &str,
        entries: impl Iterator<Item = (Entry, Option<R>)> + Send + 'static,
        parent: Option<&SnapshotFile>,
        expected: Totals,
    ) -> Result<SnapshotFile> {
        let parents: Vec<String> = parent.map(|parent| parent.id.to_hex().as_str().to_owned()).into_iter().collect();
        // The library also compares inodes. Without them, a file could pass for another one with the same size and times,
        // after their directories were exchanged.
        let parent = ParentOptions::default().force(parents.is_empty()).parents(parents);
        let options = BackupOptions::default().no_scan(true).parent_opts(parent);

        let snapshot = SnapshotFile {
            time: self.started.to_zoned(TimeZone::UTC),
            hostname: "bireme".to_owned(),
            tags: tags([PARTIAL_TAG.to_owned()]),
            ..SnapshotFile::default()
        };
        let root = PathBuf::from(format!("/{name}"));
        let source = Entries::new(root.clone(), entries, Timestamp::now());
        let snapshot = self.repository.indexed()?.archive(&options, &source, snapshot, &[root]);
        let snapshot = self.repository.explain("store the files", snapshot)?;

        if expected.are_reached_by(&snapshot) {
            Ok(snapshot)
        } else {
            Err(RepositoryError::Incomplete(name.to_owned()))
        }
    }

    /// Replaces partial snapshots with a copy of the last one that belongs to the backup.
    fn publish(&self, name: &str, partial: &[SnapshotFile], extra_tags: &[String]) -> Result<()> {
        let last = partial.last().ok_or_else(|| RepositoryError::Incomplete(name.to_owned()))?;
        let tags = tags(extra_tags.iter().cloned().chain([format!("{BACKUP_TAG}{}", self.id)]));
        let snapshot = SnapshotFile { tags, parent: None, parents: Vec::new(), ..last.clone() };

        let (open, ids) = (&self.repository.open, partial.iter().map(|snapshot| snapshot.id).collect::<Vec<_>>());
        let saved = open.save_snapshots(vec![snapshot]).and_then(|()| open.delete_snapshots(&ids));
        self.repository.explain("save the snapshot", saved)
    }
}

pub(crate) fn tags(tags: impl IntoIterator<Item = String>) -> StringList {
    let mut list = StringList::default();
    tags.into_iter().for_each(|tag| list.add(tag));
    list
}

/// The totals that a complete snapshot must reach.
#[derive(Clone, Copy)]
struct Totals {
    /// Number of entries that are not directories.
    files: u64,
    /// Their size. In a live pass, files can shrink before they are read.
    bytes: Option<u64>,
}

impl Totals {
    fn of<'a>(entries: impl Iterator<Item = &'a Entry> + Clone, pass: Pass) -> Self {
        let files = entries.clone().filter(|entry| entry.kind != Kind::Directory).count() as u64;
        Self { files, bytes: (pass == Pass::Captured).then(|| entries.map(|entry| entry.size).sum()) }
    }

    fn are_reached_by(self, snapshot: &SnapshotFile) -> bool {
        snapshot.summary.as_ref().is_some_and(|summary| {
            summary.total_files_processed == self.files
                && self.bytes.is_none_or(|bytes| bytes == summary.total_bytes_processed)
        })
    }
}

/// Returns the positions of the listed files whose content the library will take from the parent snapshot.
fn stored_files(index: &Indexed, parent: &SnapshotFile, name: &str, listing: &[Entry]) -> RusticResult<HashSet<u32>> {
    let has_content = |node: &Node| node.content.iter().flatten().all(|blob| index.get_index_entry(blob).is_ok());
    let mut listed = (0..).zip(listing).peekable();
    let mut stored = HashSet::new();

    // Both are in the order in which paths compare: depth first, and by name.
    for item in index.ls(&index.node_from_path(parent.tree, Path::new(name))?, &LsOptions::default())? {
        let (path, node) = item?;
        while listed.next_if(|(_, entry)| entry.path() < path.as_path()).is_some() {}
        let same = listed.next_if(|(_, entry)| entry.path() == path);
        let same = same.filter(|(_, entry)| node::matches_parent(entry, &node) && has_content(&node));
        stored.extend(same.map(|(position, _)| position));
    }
    Ok(stored)
}
