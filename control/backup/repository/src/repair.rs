//! Makes the index match the packs, and replaces damaged packs with their intact parts.

use std::collections::HashSet;

use jiff::Timestamp;
use rustic_core::FileType;
use rustic_core::repofile::{IndexFile, IndexPack, PackId};

use crate::cipher::hash;
use crate::index::{Fault, IndexState, View};
use crate::lock::Mode;
use crate::{CheckReport, Repository, RepositoryError, Result};

/// Number of blobs at which an index file is full, as in restic.
const INDEX_BLOBS_MAX: usize = 50_000;

impl Repository {
    /// Removes the damage that a check has found, so that the next backup stores the lost data again. All data that is
    /// still readable stays. If it has to wait for the exclusive lock, `on_wait` gets a message that names the holder.
    ///
    /// # Errors
    /// If the repository stays locked, or the storage fails.
    pub fn repair(&mut self, report: &CheckReport, on_wait: &dyn Fn(&str)) -> Result<()> {
        self.lock.acquire(Mode::Exclusive, on_wait)?;
        self.then_downgrade(|repository| {
            repository.repair_index()?;
            let state = repository.survey()?;
            repository.add_to_index(state.not_indexed(&report.used_packs).into_iter().cloned())?;

            for id in &repository.unreadable_snapshots {
                // A file that matches its ID is not damaged, and another program may understand it.
                if hash(&repository.backend.read(FileType::Snapshot, id)?) != *id {
                    repository.backend.delete(FileType::Snapshot, id)?;
                }
            }
            Ok(report.damaged_partials.iter().try_for_each(|id| repository.backend.delete(FileType::Snapshot, id))?)
        })
    }

    /// Does work under the exclusive lock, which the caller has taken, and then returns to a shared one.
    pub(crate) fn then_downgrade<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = self.reload().and_then(|()| work(self));
        let downgraded = self.lock.downgrade();
        let value = result?;
        downgraded.and_then(|()| self.reload()).map(|()| value)
    }

    /// Repairs the index for the sake of restic, which would look for data in the lost packs.
    pub(crate) fn repair_if_unlocked(&mut self, state: &IndexState) -> Result<()> {
        if !state.needs_repair() {
            return Ok(());
        }
        match self.lock.try_upgrade()? {
            None => self.then_downgrade(Self::repair_index),
            // A survey does not show damaged content, so a restore could prefer it to the new copy.
            Some(holder) if state.damage().iter().any(|(_, fault)| *fault == Fault::WrongContent) => {
                Err(RepositoryError::Locked { location: self.location(), holder: holder.to_string() })
            }
            Some(_) => Ok(()),
        }
    }

    /// Needs the exclusive lock. New files come first, and a pack is deleted only when no index file lists it.
    pub(crate) fn repair_index(&mut self) -> Result<()> {
        let state = self.survey()?;
        if !state.needs_repair() {
            return Ok(());
        }
        let is_intact = |pack: &IndexPack| state.fault(pack).is_none();
        let intact = |packs: &[IndexPack]| packs.iter().filter(|it| is_intact(it)).cloned().collect::<Vec<_>>();

        let (mut added, mut replaced) = (intact(&state.unindexed), Vec::new());
        for pack in state.packs().into_iter().filter(|it| state.fault(it).is_some_and(|fault| fault != Fault::Missing))
        {
            let content = self.backend.read(FileType::Pack, &pack.id)?;
            if hash(&content) == *pack.id {
                // The listing or the earlier read was wrong.
                added.push(pack.clone());
            } else {
                added.extend(self.salvage(pack, &content)?);
                replaced.push(pack.id);
            }
        }
        self.add_to_index(added)?;

        let mut outdated = state.unreadable_files.clone();
        for (id, file) in
            state.files.iter().filter(|(_, it)| !it.packs.iter().chain(&it.packs_to_delete).all(is_intact))
        {
            let (packs, packs_to_delete) = (intact(&file.packs), intact(&file.packs_to_delete));
            self.write_index(&IndexFile { packs, packs_to_delete, ..IndexFile::default() })?;
            outdated.push(*id);
        }

        self.lock.confirm()?;
        outdated.iter().try_for_each(|id| self.backend.delete(FileType::Index, id))?;
        replaced.iter().try_for_each(|id| self.backend.delete(FileType::Pack, id))?;
        self.corrupt_packs.clear();
        self.set_view(View::Reading);
        Ok(())
    }

    /// Removes the marks for deletion from these packs. The library would move them to a list that restic does not know,
    /// so that restic could neither restore their data nor keep it. Needs the exclusive lock.
    pub(crate) fn unmark(&self, used: &HashSet<PackId>) -> Result<()> {
        for (id, file) in IndexState::read(self)?.files {
            let (marked, packs_to_delete): (Vec<_>, _) =
                file.packs_to_delete.into_iter().partition(|it| used.contains(&it.id));
            if !marked.is_empty() {
                self.write_index(&IndexFile {
                    packs: [file.packs, marked].concat(),
                    packs_to_delete,
                    ..IndexFile::default()
                })?;
                self.lock.confirm()?;
                self.backend.delete(FileType::Index, &id)?;
            }
        }
        Ok(())
    }

    /// Writes index files that list these packs.
    pub(crate) fn add_to_index(&self, packs: impl IntoIterator<Item = IndexPack>) -> Result<()> {
        let (mut file, mut blobs) = (IndexFile::default(), 0);
        for mut pack in packs {
            blobs += pack.blobs.len();
            pack.time = Some(Timestamp::now());
            file.packs.push(pack);
            if blobs >= INDEX_BLOBS_MAX {
                self.write_index(&std::mem::take(&mut file))?;
                blobs = 0;
            }
        }
        self.write_index(&file)
    }

    fn write_index(&self, file: &IndexFile) -> Result<()> {
        if !(file.packs.is_empty() && file.packs_to_delete.is_empty()) {
            self.backend.add(FileType::Index, self.cipher.encode(file)?)?;
        }
        Ok(())
    }
}
