//! Compares the index of a repository with its packs, because the library believes whatever the index says.

use std::collections::{HashMap, HashSet};
use std::{fmt, io};

use rustic_core::repofile::{IndexBlob, IndexFile, IndexPack, PackId};
use rustic_core::{FileType, Id};

use crate::backend::{IndexOverlay, in_parallel, name};
use crate::cipher::{Cipher, hash};
use crate::{Repository, packs};

/// The blobs that the loaded index offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    /// All that can be read, also in packs that are damaged, not indexed, or marked for deletion.
    Reading,
    /// Only those in intact, indexed packs. A backup stores all others again.
    Writing,
}

/// The defect of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Missing,
    WrongSize,
    /// Only reading a whole pack shows this.
    WrongContent,
    Unreadable,
    /// A snapshot needs the pack, but the index does not offer it.
    NotIndexed,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "is missing",
            Self::WrongSize => "has the wrong size",
            Self::WrongContent => "has damaged content",
            Self::Unreadable => "is unreadable",
            Self::NotIndexed => "is missing from the index",
        })
    }
}

/// The index files and the packs of a repository at one time.
#[derive(Debug)]
pub(crate) struct IndexState {
    pub files: Vec<(Id, IndexFile)>,
    pub unreadable_files: Vec<Id>,
    /// The packs that no index file lists: their backup is running or was interrupted, or their index file is lost.
    pub unindexed: Vec<IndexPack>,
    sizes: HashMap<PackId, u32>,
    corrupt_packs: HashMap<PackId, Vec<IndexBlob>>,
}

impl IndexState {
    pub(crate) fn read(repository: &Repository) -> io::Result<Self> {
        let Repository { backend, cipher, open, .. } = repository;
        let (mut files, mut unreadable_files) = (Vec::new(), Vec::new());
        for id in backend.fetch_all(FileType::Index)? {
            match open.get_file::<IndexFile>(&id.into()) {
                Ok(mut file) => {
                    // rustic has a second list of packs that the index does not offer.
                    file.packs_to_delete.append(&mut file.packs_to_recover);
                    files.push((id, file));
                }
                Err(_) => unreadable_files.push(id),
            }
        }

        // A pack is written before its index file, so this listing has all packs of those files.
        let sizes: HashMap<PackId, u32> =
            backend.sizes(FileType::Pack)?.into_iter().map(|(id, size)| (id.into(), size)).collect();
        let corrupt_packs = repository.corrupt_packs.clone();
        let mut state = Self { files, unreadable_files, unindexed: Vec::new(), sizes, corrupt_packs };

        let listed: HashSet<PackId> = state.packs().iter().map(|pack| pack.id).collect();
        let others: Vec<_> = state.sizes.iter().filter(|(id, _)| !listed.contains(*id)).collect();
        let headers = in_parallel(&others, |(id, size)| packs::read_header(backend, cipher, **id, **size))?;
        state.unindexed = headers.into_iter().flatten().collect();
        Ok(state)
    }

    /// Returns the packs that the index offers.
    pub(crate) fn indexed(&self) -> impl Iterator<Item = &IndexPack> {
        self.files.iter().flat_map(|(_, file)| &file.packs)
    }

    /// Returns each known pack once: first the indexed ones, then those without an index, then those marked for deletion.
    pub(crate) fn packs(&self) -> Vec<&IndexPack> {
        let (marked, mut seen) = (self.files.iter().flat_map(|(_, file)| &file.packs_to_delete), HashSet::new());
        self.indexed().chain(&self.unindexed).chain(marked).filter(|pack| seen.insert(pack.id)).collect()
    }

    /// Returns the packs with these IDs that the index does not offer.
    pub(crate) fn not_indexed(&self, ids: &HashSet<PackId>) -> Vec<&IndexPack> {
        let indexed: HashSet<PackId> = self.indexed().map(|pack| pack.id).collect();
        self.packs().into_iter().filter(|pack| ids.contains(&pack.id) && !indexed.contains(&pack.id)).collect()
    }

    pub(crate) fn fault(&self, pack: &IndexPack) -> Option<Fault> {
        match self.sizes.get(&pack.id) {
            None => Some(Fault::Missing),
            Some(size) if *size != pack.pack_size() => Some(Fault::WrongSize),
            Some(_) => self.corrupt_packs.contains_key(&pack.id).then_some(Fault::WrongContent),
        }
    }

    /// Returns the names of the damaged index files and packs. A missing pack that was to be deleted is no damage.
    pub(crate) fn damage(&self) -> Vec<(String, Fault)> {
        let indexed: HashSet<PackId> = self.indexed().map(|pack| pack.id).collect();
        let describe = |pack: &IndexPack| {
            let fault = self.fault(pack).filter(|fault| *fault != Fault::Missing || indexed.contains(&pack.id))?;
            Some((name(FileType::Pack, &pack.id), fault))
        };
        let files = self.unreadable_files.iter().map(|id| (name(FileType::Index, id), Fault::Unreadable));
        files.chain(self.packs().into_iter().filter_map(describe)).collect()
    }

    /// Whether a repair would change anything.
    pub(crate) fn needs_repair(&self) -> bool {
        let has_faults = self.packs().into_iter().any(|pack| self.fault(pack).is_some());
        has_faults || !self.unreadable_files.is_empty() || !self.unindexed.is_empty()
    }

    /// Returns the changes that make the library see a view.
    pub(crate) fn overlay(&self, view: View, cipher: &Cipher) -> io::Result<IndexOverlay> {
        let is_intact = |pack: &&IndexPack| self.fault(pack).is_none();
        let (mut hidden, mut packs): (HashSet<Id>, Vec<IndexPack>) = Default::default();
        hidden.extend(&self.unreadable_files);
        for (id, file) in self.files.iter().filter(|(_, file)| !file.packs.iter().all(|pack| is_intact(&pack))) {
            hidden.insert(*id);
            packs.extend(file.packs.iter().filter(is_intact).cloned());
        }
        if view == View::Reading {
            packs.extend(self.fallback_packs());
        }

        let content = (!packs.is_empty()).then(|| cipher.encode(&IndexFile { packs, ..IndexFile::default() }));
        Ok(IndexOverlay { hidden, extra: content.transpose()?.map(|content| (hash(&content), content)) })
    }

    /// Returns the readable blobs that no intact, indexed pack has. Damaged packs are the last choice.
    fn fallback_packs(&self) -> Vec<IndexPack> {
        let offered: HashSet<PackId> = self.indexed().filter(|it| self.fault(it).is_none()).map(|it| it.id).collect();
        let (regular, mut others): (Vec<_>, Vec<_>) = self.packs().into_iter().partition(|it| offered.contains(&it.id));
        if others.is_empty() {
            return Vec::new();
        }
        others.sort_by_key(|pack| self.fault(pack).is_some());

        let mut seen: HashSet<_> = regular.iter().flat_map(|pack| &pack.blobs).map(|it| (it.tpe, it.id)).collect();
        let remainder = |pack: &IndexPack| {
            let size = u64::from(*self.sizes.get(&pack.id)?);
            let mut blobs = self.corrupt_packs.get(&pack.id).unwrap_or(&pack.blobs).clone();
            blobs.retain(|blob| {
                u64::from(blob.location.offset) + u64::from(blob.location.length) <= size
                    && seen.insert((blob.tpe, blob.id))
            });
            (!blobs.is_empty()).then(|| packs::index_pack(pack.id, blobs))
        };
        others.into_iter().filter_map(remainder).collect()
    }
}
