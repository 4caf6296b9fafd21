//! The build cache: layers by the keys of their steps, transferred contexts, and cache mounts.
//!
//! ```text
//! records/<id>.json   a run file, whose modification time is the record's last use
//! data/<id>/          the files of a context or of a cache mount
//! ```
//!
//! Layers are in the image store, where their records lease them. Records are not synced, because a lost one only costs
//! a repeated step.

pub(crate) mod remote;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use file_io::file_tree::{clear_directory, remove_tree};
use parking_lot::{Mutex, MutexGuard};
use registry_client::Digest;
use registry_client::keyed_lock::KeyedLocks;
use registry_client::manifest::Descriptor;
use runtime::images::{BuildLayer, ImageStore, Lease};
use runtime_contract::runfile;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::contract::{CacheRecord, PruneOptions};
use crate::error::{Error, Result, blocking};
use crate::layer;
use crate::scratch::{self, Scratch};

/// Maximum number of records. Beyond it, the least recently used ones are removed.
const RECORDS_MAX: usize = 10_000;
/// Maximum number of characters of a record's description.
const DESCRIPTION_LENGTH_MAX: usize = 200;
/// Maximum number of digests of mounted files that are kept in memory. Beyond it, all are forgotten.
const CONTENTS_MAX: usize = 1024;

/// The kinds of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    Layer,
    Context,
    Mount,
}

/// The stored form of a record.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stored {
    kind: Kind,
    description: String,
    /// Bytes on disk.
    size: u64,
    layer: Option<BuildLayer>,
    execution: Option<Execution>,
}

/// The run of a step that has made a layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Execution {
    /// The id of its build.
    pub(crate) build: String,
    /// The executions of the steps before it, if it depends on these. It is outdated once one of them has run again.
    pub(crate) parent: Option<Digest>,
}

/// A hold on the present files of a cache mount. If they are replaced, it owns them until the last clone is gone.
pub(crate) type Generation = Arc<OnceLock<Scratch>>;

/// A record, which is not removed while a build holds it.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) key: Digest,
    /// The directory of a context or of a cache mount.
    pub(crate) directory: PathBuf,
    /// Held while a context is transferred, and by steps that use a cache mount exclusively.
    pub(crate) lock: Arc<tokio::sync::Mutex<()>>,
    file: PathBuf,
    state: Mutex<(Stored, SystemTime)>,
    leases: Mutex<Vec<Lease>>,
    generation: Mutex<Generation>,
}

impl Record {
    pub(crate) fn layer(&self) -> Option<BuildLayer> {
        self.state().0.layer.clone()
    }

    pub(crate) fn execution(&self) -> Option<Execution> {
        self.state().0.execution.clone()
    }

    pub(crate) fn generation(&self) -> Generation {
        Arc::clone(&self.generation.lock())
    }

    /// Keeps the directory that has the replaced files of a cache mount until no step uses them any more.
    pub(crate) fn retire(&self, files: Scratch) {
        let old = std::mem::take(&mut *self.generation.lock());
        old.get_or_init(|| files);
    }

    pub(crate) fn size(&self) -> u64 {
        self.state().0.size
    }

    /// Changes the size, and writes the record.
    pub(crate) fn save(&self, size: u64) -> io::Result<()> {
        let mut state = self.state();
        state.0.size = size;
        runfile::write(&self.file, &state.0).map_err(io::Error::other)
    }

    /// Adds the blob that its layer has lacked.
    fn add_blob(&self, blob: &Descriptor, lease: Lease) -> io::Result<()> {
        self.leases.lock().push(lease);
        if let Some(layer) = &mut self.state().0.layer {
            layer.blob = Some(blob.clone());
        }
        self.save(self.size() + blob.size)
    }

    fn touch(&self) {
        let now = SystemTime::now();
        self.state().1 = now;
        // If this fails, the record only seems older after a restart.
        std::fs::File::open(&self.file).and_then(|file| file.set_modified(now)).unwrap_or_default();
    }

    fn state(&self) -> MutexGuard<'_, (Stored, SystemTime)> {
        self.state.lock()
    }
}

/// The cache of a node.
#[derive(Debug)]
pub(crate) struct Cache {
    directory: PathBuf,
    store: Arc<ImageStore>,
    records: Mutex<BTreeMap<Digest, Arc<Record>>>,
    /// Held while the layer of a key is made, so that simultaneous builds run a step once.
    pub(crate) steps: KeyedLocks<Digest>,
    /// Digests of files in stages, by a digest of their layers and paths.
    contents: Mutex<HashMap<Digest, Digest>>,
}

impl Cache {
    pub(crate) async fn open(directory: &Path, store: Arc<ImageStore>) -> Result<Self> {
        let (records, steps, contents) = (Mutex::default(), KeyedLocks::default(), Mutex::default());
        let cache = Self { directory: directory.to_owned(), store, records, steps, contents };
        let path = directory.to_owned();

        for (key, stored, last_used) in blocking("read the build cache", move || load(&path)).await? {
            let lease = cache.lease(stored.layer.as_ref()).await;
            let record = cache.new_record(key.clone(), stored, last_used, lease);
            cache.records().insert(key, record);
        }
        Ok(cache)
    }

    /// Returns the record of a step, if its layer is here.
    pub(crate) async fn find(&self, key: &Digest) -> Option<Arc<Record>> {
        let record = self.records().get(key).cloned()?;
        // Garbage collection knows no leases while the builder is off.
        if !self.store.has_layer(&record.layer()?).await {
            return None;
        }
        record.touch();
        Some(record)
    }

    /// Records the layer of a step, which the caller has leased.
    pub(crate) async fn insert(
        &self,
        key: Digest,
        description: &str,
        layer: BuildLayer,
        size: u64,
        execution: Option<Execution>,
    ) -> Result<Arc<Record>> {
        let lease = self.lease(Some(&layer)).await;
        let stored =
            Stored { kind: Kind::Layer, description: shorten(description), size, layer: Some(layer), execution };
        let record = self.new_record(key.clone(), stored, SystemTime::now(), lease);

        self.records().insert(key, Arc::clone(&record));
        record.save(size).map_err(Error::system("write to the build cache"))?;
        Ok(record)
    }

    /// Returns and leases the blob of a leased layer. It is made if it is missing.
    pub(crate) async fn blob(&self, layer: &BuildLayer) -> Result<(Descriptor, Lease)> {
        let BuildLayer { diff_id, blob, annotations } = layer.clone();
        let (mut blob, lease) = match blob {
            Some(blob) => (blob, self.store.lease(layer.digests()).await),
            None => self.make_blob(&diff_id).await?,
        };
        blob.annotations.extend(annotations);
        Ok((blob, lease))
    }

    async fn make_blob(&self, diff_id: &Digest) -> Result<(Descriptor, Lease)> {
        let _packing = self.steps.lock(diff_id).await;
        let is_same = |record: &&Arc<Record>| record.layer().is_some_and(|layer| layer.diff_id == *diff_id);
        let records: Vec<_> = self.records().values().filter(is_same).cloned().collect();

        // The blob of an imported layer has annotations of its own, and may be compressed in another way.
        let is_usable = |blob: &Descriptor| blob.annotations.is_empty() && self.store.blobs().has(&blob.digest);
        let known = records.iter().find_map(|record| record.layer()?.blob.filter(is_usable));
        let (blob, lease) = if let Some(blob) = known {
            let lease = self.store.lease(vec![blob.digest.clone()]).await;
            (blob, lease)
        } else {
            let cancelled = CancellationToken::new();
            let _cancel_on_drop = cancelled.clone().drop_guard();
            let packed = self.store.pack_layer(diff_id, move |files, out| layer::archive(files, out, None, &cancelled));
            packed.await.map_err(Error::system("compress the layer"))?
        };

        for record in records.iter().filter(|record| record.layer().is_some_and(|layer| layer.blob.is_none())) {
            let lease = self.store.lease(vec![blob.digest.clone()]).await;
            record.add_blob(&blob, lease).map_err(Error::system("write to the build cache"))?;
        }
        Ok((blob, lease))
    }

    /// Returns the digest of files in stages, if it has been computed for this origin.
    pub(crate) fn content_of(&self, origin: &Digest) -> Option<Digest> {
        self.contents.lock().get(origin).cloned()
    }

    pub(crate) fn remember_content(&self, origin: Digest, content: Digest) {
        let mut contents = self.contents.lock();
        if contents.len() >= CONTENTS_MAX {
            contents.clear();
        }
        contents.insert(origin, content);
    }

    /// Returns the record of a context or of a cache mount. The caller creates its directory, and saves it.
    pub(crate) fn directory(&self, kind: Kind, name: &str, description: &str) -> Arc<Record> {
        let key = Digest::of(format!("{kind:?} {name}").as_bytes());
        let stored = Stored { kind, description: shorten(description), size: 0, layer: None, execution: None };
        let created = || self.new_record(key.clone(), stored, SystemTime::now(), None);

        let record = Arc::clone(self.records().entry(key.clone()).or_insert_with(created));
        record.touch();
        record
    }

    /// Describes the records, the least recently used first.
    pub(crate) fn list(&self) -> Vec<CacheRecord> {
        describe(&self.records()).into_iter().map(|(_, description)| description).collect()
    }

    /// Removes records, with the layers that no image has. `trash` is a directory for temporary files. Blocks.
    pub(crate) fn prune(&self, options: &PruneOptions, trash: &Path) -> io::Result<Vec<CacheRecord>> {
        let mut records = self.records();
        let selected = select(describe(&records), options, SystemTime::now());
        if selected.is_empty() {
            return Ok(Vec::new());
        }

        // With the lock held, no build can create the record again before its files are out of the way.
        let trash = Scratch::create(trash).ok();
        for record in selected.iter().filter_map(|(key, _)| records.remove(key)).collect::<Vec<_>>() {
            std::fs::remove_file(&record.file).unwrap_or_default();
            // A full disk may have no room for the trash.
            if trash.as_ref().is_none_or(|trash| std::fs::rename(&record.directory, trash.new_path()).is_err()) {
                remove_tree(&record.directory)?;
            }
        }
        drop(records);

        trash.as_ref().map_or(Ok(()), |trash| clear_directory(trash.path()))?;
        self.store.collect_garbage().map_err(io::Error::other)?;
        Ok(selected.into_iter().map(|(_, description)| description).collect())
    }

    async fn lease(&self, layer: Option<&BuildLayer>) -> Option<Lease> {
        Some(self.store.lease(layer?.digests()).await)
    }

    fn new_record(&self, key: Digest, stored: Stored, last_used: SystemTime, lease: Option<Lease>) -> Arc<Record> {
        Arc::new(Record {
            directory: self.directory.join("data").join(key.hex()),
            file: self.directory.join("records").join(key.hex()).with_extension("json"),
            key,
            lock: Arc::default(),
            state: Mutex::new((stored, last_used)),
            leases: Mutex::new(lease.into_iter().collect()),
            generation: Mutex::default(),
        })
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<Digest, Arc<Record>>> {
        self.records.lock()
    }
}

fn shorten(description: &str) -> String {
    description.chars().take(DESCRIPTION_LENGTH_MAX).collect()
}

/// Reads the records, and removes damaged ones and the files that have none.
fn load(directory: &Path) -> io::Result<Vec<(Digest, Stored, SystemTime)>> {
    let (records, data) = (directory.join("records"), directory.join("data"));
    [&records, &data].into_iter().try_for_each(|path| scratch::create_private(path))?;

    let mut loaded = Vec::new();
    for file in std::fs::read_dir(&records)? {
        let path = file?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")).unwrap_or_default();
        match (format!("sha256:{name}").parse(), runfile::read(&path)) {
            (Ok(key), Ok(Some(stored))) => loaded.push((key, stored, path.metadata()?.modified()?)),
            _ => {
                tracing::warn!(file = %path.display(), "discarding an unreadable record of the build cache");
                std::fs::remove_file(&path)?;
            }
        }
    }

    for files in std::fs::read_dir(&data)? {
        let files = files?;
        if !records.join(files.file_name()).with_extension("json").exists() {
            remove_tree(files.path())?;
        }
    }
    Ok(loaded)
}

/// Describes records, the least recently used first. A layer with several keys counts for the last of them.
fn describe(records: &BTreeMap<Digest, Arc<Record>>) -> Vec<(Digest, CacheRecord)> {
    let mut sorted: Vec<_> = records.values().map(|record| (record, record.state().clone())).collect();
    sorted.sort_by_key(|(_, (_, last_used))| *last_used);
    let layers = sorted.iter().filter_map(|(record, (stored, _))| Some((&stored.layer.as_ref()?.diff_id, &record.key)));
    let owners: HashMap<&Digest, &Digest> = layers.collect();

    let describe = |(record, (stored, last_used)): &(&Arc<Record>, (Stored, SystemTime))| {
        let is_counted = stored.layer.as_ref().is_none_or(|layer| owners.get(&layer.diff_id) == Some(&&record.key));
        let description = CacheRecord {
            id: record.key.hex().chars().take(25).collect(),
            kind: match stored.kind {
                Kind::Layer => "regular",
                Kind::Context => "source.local",
                Kind::Mount => "exec.cachemount",
            },
            description: stored.description.clone(),
            size: if is_counted { stored.size } else { 0 },
            last_used: *last_used,
            is_in_use: Arc::strong_count(record) > 1,
        };
        (record.key.clone(), description)
    };
    sorted.iter().map(describe).collect()
}

/// Chooses the records to remove among all, of which the least recently used is the first.
fn select<K>(all: Vec<(K, CacheRecord)>, options: &PruneOptions, now: SystemTime) -> Vec<(K, CacheRecord)> {
    let (mut size, mut count) = (all.iter().map(|(_, record)| record.size).sum::<u64>(), all.len());
    let allows = |list: &[String], value: &str| list.is_empty() || list.iter().any(|item| item == value);

    let is_selected = |(_, record): &(K, CacheRecord)| {
        let is_over_limit = options.keep_bytes == 0 || size > options.keep_bytes || count > RECORDS_MAX;
        let is_old = now.duration_since(record.last_used).unwrap_or_default() >= options.unused_for;
        let matches = allows(&options.kinds, record.kind) && allows(&options.ids, &record.id);

        let is_selected = is_over_limit && is_old && matches && !record.is_in_use;
        if is_selected {
            (size, count) = (size - record.size, count - 1);
        }
        is_selected
    };
    all.into_iter().filter(is_selected).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_record_of_an_earlier_release_keeps_its_blob_and_its_key() {
        let digest = Digest::of(b"");
        let blob = serde_json::json!({"mediaType": "layer", "digest": digest, "size": 1, "annotations": {"key": "k"}});
        let record = serde_json::json!({"kind": "layer", "description": "", "size": 2, "layer": {"blob": blob, "diffId": digest}});

        let layer = serde_json::from_value::<Stored>(record).unwrap().layer.unwrap();
        assert_eq!((layer.digests().len(), layer.annotation("key").unwrap().as_str()), (2, "k"));
    }

    #[test]
    fn the_least_recently_used_records_go_until_the_cache_fits_and_those_in_use_stay() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let record = |age: u64| {
            let (id, description) = (age.to_string(), String::new());
            (
                age,
                CacheRecord { id, kind: "regular", description, size: 10, last_used: at(9 - age), is_in_use: age == 4 },
            )
        };
        let removed = |options: PruneOptions| -> Vec<u64> {
            select([4, 3, 2, 1].map(record).into(), &options, at(9)).into_iter().map(|(age, _)| age).collect()
        };

        assert_eq!(removed(PruneOptions::default()), [3, 2, 1]);
        assert_eq!(removed(PruneOptions { keep_bytes: 25, ..PruneOptions::default() }), [3, 2]);
        assert_eq!(removed(PruneOptions { unused_for: Duration::from_secs(3), ..PruneOptions::default() }), [3]);
        assert!(removed(PruneOptions { kinds: vec!["source.local".into()], ..PruneOptions::default() }).is_empty());
    }
}
