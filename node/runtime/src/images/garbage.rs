//! Garbage collection: removes unused images and the content that only they need.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use file_io::file_tree::remove_tree;
use registry_client::local::referenced_blobs;
use runtime_contract::disk::usage_of;
use std_ext::CollectBTree;

use super::names;
use super::store::{ImageStore, StoreError, StoredImage};

/// Name of the directory for unfinished content. It is emptied when the store is opened.
const PARTIAL: &str = "partial";

impl ImageStore {
    /// Keeps these layers, which containers use although the index has lost their images. Only the first call counts.
    pub fn keep_layers(&self, layers: Vec<PathBuf>) {
        self.unindexed_layers.get_or_init(|| layers);
    }

    /// Removes all images that are not in `used` ([`runtime_contract::Image::id`]), and every layer and blob that no
    /// image needs. Returns the freed bytes. Does nothing while an image is being compiled, imported or
    /// exported, which would lose content without a lease. Blocks.
    ///
    /// # Errors
    /// The index or a directory cannot be changed.
    pub fn retain(&self, used: &BTreeSet<String>) -> Result<u64, StoreError> {
        let Ok(_lock) = self.pull_lock.try_write() else { return Ok(0) };
        self.remove_unreferenced(&self.retain_images(used)?)
    }

    /// Removes every layer and blob that neither an image nor the built-in registry needs. Returns the freed bytes.
    /// Does nothing at the same times as [`ImageStore::retain`]. Blocks.
    ///
    /// # Errors
    /// Same as [`ImageStore::retain`].
    pub fn collect_garbage(&self) -> Result<u64, StoreError> {
        let Ok(_lock) = self.pull_lock.try_write() else { return Ok(0) };
        self.remove_unreferenced(&self.list())
    }

    /// Removes everything that neither these images, leases nor the built-in registry need. Images keep all blobs that
    /// they were pulled with, so that they can be exported. The caller has the write lock on `pull_lock`.
    pub(super) fn remove_unreferenced(&self, images: &[Arc<StoredImage>]) -> Result<u64, StoreError> {
        let freed_code = self.remove_unused_code(images)?;
        let unindexed = self.unindexed_layers.get().into_iter().flatten().filter_map(|layer| layer.file_name());
        let mut layers: BTreeSet<String> = unindexed.map(|name| name.to_string_lossy().into_owned()).collect_btree();
        let mut blobs = BTreeSet::from_iter(self.leases.names());
        layers.extend(blobs.iter().cloned());
        let registry = self.repositories.pause_writes()?;
        blobs.extend(registry.referenced.iter().map(|digest| digest.hex().to_owned()));
        blobs.extend(self.compositions_of(images).iter().map(|digest| digest.hex().to_owned()));
        for image in images {
            let manifest = names::digest(&image.image.id);
            let parts = manifest.map(|manifest| referenced_blobs(&self.blobs, &manifest)).transpose();
            let parts = parts.map_err(|source| StoreError::Sweep { dir: self.blobs.dir().to_owned(), source })?;
            blobs.extend(parts.into_iter().flatten().map(|digest| digest.hex().to_owned()));
            blobs.extend(image.content.binaries().iter().map(|binary| binary.hex().to_owned()));
            layers.extend(image.content.layers().iter().map(|layer| layer.hex().to_owned()));
        }
        let clean = |dir: &Path, partial: &Path, kept| {
            remove_all_except(dir, partial, kept).map_err(|source| StoreError::Sweep { dir: dir.to_owned(), source })
        };
        let partial = self.layers.partial();
        let freed_content =
            clean(self.layers.dir(), partial, &layers)?.saturating_add(clean(self.blobs.dir(), partial, &blobs)?);
        let records = self.records.retain(|name| blobs.contains(name));
        records.map_err(|source| StoreError::Sweep { dir: self.blobs.dir().to_owned(), source })?;
        Ok(freed_content.saturating_add(freed_code))
    }
}

/// Removes all entries of a directory that are not in `kept`; returns their bytes. Each entry is first moved away, so
/// that a name always stands for complete content.
fn remove_all_except(dir: &Path, partial: &Path, kept: &BTreeSet<String>) -> io::Result<u64> {
    let mut freed = 0_u64;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if kept.contains(&name) || name == PARTIAL {
            continue;
        }
        let removed = partial.join(format!("going-{name}"));
        std::fs::rename(entry.path(), &removed)?;
        if removed.is_dir() {
            freed = freed.saturating_add(usage_of(&removed)?.bytes);
            remove_tree(&removed)?;
        } else {
            freed = freed.saturating_add(removed.metadata()?.len());
            std::fs::remove_file(&removed)?;
        }
    }
    Ok(freed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_entries_are_removed() {
        let store = tempfile::tempdir().unwrap();
        let dir = store.path().join("layers");
        let partial = store.path().join("layers/partial");
        std::fs::create_dir_all(&partial).unwrap();
        for name in ["kept", "unused"] {
            std::fs::create_dir(dir.join(name)).unwrap();
            std::fs::write(dir.join(name).join("file"), vec![1; 8192]).unwrap();
        }
        std::fs::write(dir.join("blob"), vec![1; 100]).unwrap();
        let freed = remove_all_except(&dir, &partial, &BTreeSet::from(["kept".to_owned()])).unwrap();
        assert!(freed >= 8192 + 100, "{freed}");
        let mut left: Vec<_> = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["kept", "partial"]);
        assert_eq!(std::fs::read_dir(&partial).unwrap().count(), 0);
    }
}
