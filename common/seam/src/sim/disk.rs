//! An in-memory disk that can lose power. Each unsynced sector survives by chance.
//!
//! Changes of names (create, rename) since the last directory sync survive up to a random point, as on a journalling
//! file system. Directories always exist.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::disk::{Disk, FreeSpace};
use crate::random::Random;

/// Unit that a disk writes atomically, in bytes.
const SECTOR: usize = 512;

/// Handle to a simulated disk. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    random: Random,
}

#[derive(Debug, Default)]
struct State {
    files: Vec<FileContent>,
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    /// File names after each change since the last directory sync.
    name_changes: Vec<BTreeMap<PathBuf, usize>>,
    locks: BTreeMap<PathBuf, String>,
    /// Incremented at each power cut: files opened before it can't be used any more.
    boot: u64,
    powered: bool,
    /// Changes left until the power fails.
    changes_until_cut: Option<u64>,
    ignore_syncs: bool,
    lose_writes: bool,
    fail_sync: bool,
    changes: u64,
}

#[derive(Debug, Default)]
struct FileContent {
    current: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Unsynced>,
}

#[derive(Debug)]
enum Unsynced {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

impl SimDisk {
    /// An empty disk; the random numbers decide what a power cut loses.
    #[must_use]
    pub fn new(random: Random) -> Self {
        Self { state: Arc::new(Mutex::new(State { powered: true, ..State::default() })), random }
    }

    /// The disk as the code under test uses it.
    #[must_use]
    pub fn disk(&self) -> Disk {
        Disk::simulated(self.clone(), FreeSpace::default())
    }

    /// Cuts the power after this number of further changes (writes, lengths, syncs, names).
    pub fn cut_after(&self, changes: u64) {
        self.lock_state().changes_until_cut = Some(changes);
    }

    /// Whether the power is on.
    #[must_use]
    pub fn powered(&self) -> bool {
        self.lock_state().powered
    }

    /// Number of changes since the disk was created.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.lock_state().changes
    }

    /// Makes every sync do nothing. It proves that a test of durability can fail.
    pub fn ignore_syncs(&self) {
        self.lock_state().ignore_syncs = true;
    }

    /// Makes writes succeed without effect, or ends that. It proves that a test of a full disk can fail.
    pub fn lose_writes(&self, enabled: bool) {
        self.lock_state().lose_writes = enabled;
    }

    /// Makes the next sync fail. Its writes are lost, and later syncs succeed nevertheless, as on Linux.
    pub fn fail_sync(&self) {
        self.lock_state().fail_sync = true;
    }

    /// Flips one bit of a file, counted from the file's beginning.
    ///
    /// # Errors
    /// When the file or the bit doesn't exist.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut state = self.lock_state();
        let file = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let byte = to_usize(bit / 8)?;
        let mask = 1 << (bit % 8);
        let FileContent { current, durable, .. } = &mut state.files[file];
        *current.get_mut(byte).ok_or(io::ErrorKind::UnexpectedEof)? ^= mask;
        if let Some(byte) = durable.get_mut(byte) {
            *byte ^= mask;
        }
        Ok(())
    }

    /// Cuts the power, if it is on, and switches it on again. A random part of the unsynced writes is lost; open files
    /// and locks become invalid.
    pub fn power_cycle(&self) {
        let mut state = self.lock_state();
        let State { files, names, durable_names, name_changes, .. } = &mut *state;
        let survived = self.random.below(name_changes.len() as u64 + 1);
        if let Some(index) = usize::try_from(survived).ok().and_then(|survived| survived.checked_sub(1)) {
            durable_names.clone_from(&name_changes[index]);
        }
        name_changes.clear();
        names.clone_from(durable_names);
        for file in files.iter_mut() {
            file.lose_unsynced(&self.random);
        }
        state.locks.clear();
        state.boot += 1;
        state.powered = true;
        state.changes_until_cut = None;
    }

    /// Replaces the disk by an empty one.
    pub fn replace(&self) {
        let mut state = self.lock_state();
        *state = State { boot: state.boot + 1, powered: true, ..State::default() };
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn exists(&self, path: &Path) -> io::Result<bool> {
        let state = self.lock_state();
        state.check_power()?;
        Ok(state.names.contains_key(path))
    }

    pub(crate) fn open(&self, path: &Path) -> io::Result<SimFile> {
        let mut state = self.lock_state();
        state.check_power()?;
        let file = if let Some(file) = state.names.get(path) {
            *file
        } else {
            state.change()?;
            state.files.push(FileContent::default());
            let file = state.files.len() - 1;
            state.names.insert(path.to_owned(), file);
            state.record_names();
            file
        };
        Ok(SimFile { disk: self.clone(), file, boot: state.boot })
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.lock_state();
        state.check_power()?;
        let file = state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(state.files[*file].current.clone())
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        state.change()?;
        let file = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), file);
        state.record_names();
        Ok(())
    }

    pub(crate) fn files(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.lock_state();
        state.check_power()?;
        Ok(state.names.keys().filter(|path| path.parent() == Some(dir)).cloned().collect())
    }

    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        state.change()?;
        state.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        state.record_names();
        Ok(())
    }

    pub(crate) fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.lock_state();
        state.change()?;
        if !state.ignore_syncs {
            state.durable_names = state.names.clone();
            state.name_changes.clear();
        }
        Ok(())
    }

    pub(crate) fn lock(&self, path: &Path, content: &str) -> Result<SimLock, String> {
        let mut state = self.lock_state();
        if let Some(holder) = state.locks.get(path) {
            return Err(holder.clone());
        }
        state.locks.insert(path.to_owned(), content.to_owned());
        Ok(SimLock { disk: self.clone(), path: path.to_owned(), boot: state.boot })
    }
}

impl State {
    fn check_power(&self) -> io::Result<()> {
        if self.powered { Ok(()) } else { Err(io::Error::other("the simulated disk has no power")) }
    }

    /// Counts a change; fails if the power fails with it.
    fn change(&mut self) -> io::Result<()> {
        self.check_power()?;
        self.changes += 1;
        if let Some(remaining) = &mut self.changes_until_cut {
            match remaining.checked_sub(1) {
                Some(less) => *remaining = less,
                None => self.powered = false,
            }
        }
        self.check_power()
    }

    fn record_names(&mut self) {
        self.name_changes.push(self.names.clone());
    }
}

impl FileContent {
    /// Keeps the synced content and a random part of the unsynced writes.
    fn lose_unsynced(&mut self, random: &Random) {
        let mut content = std::mem::take(&mut self.durable);
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                Unsynced::Length(len) if random.below(2) == 0 => content.resize(len, 0),
                Unsynced::Length(_) => {}
                Unsynced::Write { offset, data } => {
                    for (at, part) in sectors(offset, &data) {
                        if random.below(2) == 0 {
                            write_bytes(&mut content, at, part);
                        }
                    }
                }
            }
        }
        self.current.clone_from(&content);
        self.durable = content;
    }
}

/// Splits a write at sector boundaries; returns each part with its offset.
fn sectors(offset: usize, data: &[u8]) -> Vec<(usize, &[u8])> {
    let mut parts = Vec::new();
    let mut at = 0;
    while at < data.len() {
        let end = data.len().min(at + SECTOR - (offset + at) % SECTOR);
        parts.push((offset + at, &data[at..end]));
        at = end;
    }
    parts
}

fn write_bytes(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(data);
}

/// An open file of a simulated disk.
#[derive(Clone, Debug)]
pub(crate) struct SimFile {
    disk: SimDisk,
    file: usize,
    boot: u64,
}

impl SimFile {
    fn with<T>(&self, changes: bool, act: impl FnOnce(&mut FileContent, bool) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.lock_state();
        if state.boot != self.boot {
            return Err(io::Error::other("the simulated disk has lost power since the file was opened"));
        }
        if changes {
            state.change()?;
        }
        state.check_power()?;
        let ignore_syncs = state.ignore_syncs;
        act(&mut state.files[self.file], ignore_syncs)
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.with(false, |content, _| Ok(content.current.len() as u64))
    }

    pub(crate) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let offset = to_usize(offset)?;
        self.with(false, |content, _| {
            let part = content.current.get(offset..offset + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
            out.copy_from_slice(part);
            Ok(())
        })
    }

    pub(crate) fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = to_usize(offset)?;
        if self.disk.lock_state().lose_writes {
            return Ok(());
        }
        self.with(true, |content, _| {
            write_bytes(&mut content.current, offset, data);
            content.unsynced.push(Unsynced::Write { offset, data: data.to_vec() });
            Ok(())
        })
    }

    pub(crate) fn set_len(&self, len: u64) -> io::Result<()> {
        let len = to_usize(len)?;
        self.with(true, |content, _| {
            content.current.resize(len, 0);
            content.unsynced.push(Unsynced::Length(len));
            Ok(())
        })
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        if std::mem::take(&mut self.disk.lock_state().fail_sync) {
            self.with(true, |content, _| {
                content.unsynced.clear();
                Ok(())
            })?;
            return Err(io::Error::other("the simulated disk cannot write"));
        }
        self.with(true, |content, ignored| {
            if !ignored {
                // Replaying only the writes since the last sync keeps a sync as cheap as they were.
                for change in std::mem::take(&mut content.unsynced) {
                    match change {
                        Unsynced::Length(len) => content.durable.resize(len, 0),
                        Unsynced::Write { offset, data } => write_bytes(&mut content.durable, offset, &data),
                    }
                }
            }
            Ok(())
        })
    }
}

fn to_usize(number: u64) -> io::Result<usize> {
    usize::try_from(number).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// A lock of a simulated disk that is held.
#[derive(Debug)]
pub(crate) struct SimLock {
    disk: SimDisk,
    path: PathBuf,
    boot: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.lock_state();
        if state.boot == self.boot {
            state.locks.remove(&self.path);
        }
    }
}
