//! Finds the master key of a repository, and creates new repositories.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::repofile::{Chunker, KeyFile, MasterKey};
use rustic_core::{ConfigOptions, Credentials, FileType, Id, KeyOptions};

use crate::backend::{Backend, if_present, lock, name};
use crate::cipher::{Cipher, hash};
use crate::error::failed;
use crate::lock::Timing;
use crate::repository::unopened;
use crate::{RepositoryError, Result, Storage};

/// Maximum number of attempts to become the only command that creates a repository.
const ATTEMPTS_MAX: usize = 10;

/// Returns the master key of the repository, which is created first if that is allowed and the storage has none.
pub(crate) fn master_key(backend: &Backend, passphrase: &str, may_create: bool, timing: &Timing) -> Result<MasterKey> {
    let location = || backend.storage.location();
    for _ in 0..ATTEMPTS_MAX {
        if let Some(config) = backend.config()? {
            return find_key(backend, passphrase, |key| Cipher::new(key).decrypt(&config).is_some());
        }

        if has_data(backend)? {
            // Another command may have created the repository since the first look.
            if backend.config()?.is_none() {
                return Err(RepositoryError::ConfigMissing(location()));
            }
        } else if !may_create {
            return Err(RepositoryError::Missing(location()));
        } else if let Some(key) = try_create(backend, passphrase, timing)? {
            return Ok(key);
        }
    }
    Err(RepositoryError::NotCreated(location()))
}

fn has_data(backend: &Backend) -> io::Result<bool> {
    for kind in [FileType::Snapshot, FileType::Index, FileType::Pack] {
        if !backend.ids(kind)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the first master key that the passphrase opens and that fits. An interrupted creation can leave one that does not.
fn find_key(backend: &Backend, passphrase: &str, fits: impl Fn(&MasterKey) -> bool) -> Result<MasterKey> {
    let (mut has_intact, mut has_opened) = (false, false);
    for id in backend.ids(FileType::Key)? {
        let Some(content) = if_present(backend.read(FileType::Key, &id))? else { continue };
        has_intact |= hash(&content) == id;
        let Ok(file) = serde_json::from_slice::<KeyFile>(&content) else { continue };
        let Ok(opened) = file.key_from_password(&passphrase) else { continue };

        let mut key = MasterKey::new();
        (key.encrypt, key.mac.k, key.mac.r) = opened.to_keys();
        if fits(&key) {
            return Ok(key);
        }
        has_opened = true;
    }

    let location = backend.storage.location();
    Err(match (has_opened, has_intact) {
        (true, _) => RepositoryError::ConfigDamaged(location),
        (false, true) => RepositoryError::WrongPassphrase(location),
        (false, false) => RepositoryError::KeysMissing(location),
    })
}

/// Creates the repository, unless another command does the same.
///
/// A storage cannot create a file exclusively, so the key file serves as a lock: a command writes the configuration only if
/// it sees no new key but its own. It never deletes the key of another one.
fn try_create(backend: &Backend, passphrase: &str, timing: &Timing) -> Result<Option<MasterKey>> {
    let (earlier, started) = (backend.ids(FileType::Key)?, Instant::now());
    while !earlier.is_empty() && started.elapsed() < timing.creation {
        std::thread::sleep(timing.settle);
        if backend.config()?.is_some() || backend.ids(FileType::Key)? != earlier {
            return Ok(None);
        }
    }

    // The command that left a key may only be slow. With the same master key, either configuration serves both.
    let key = if earlier.is_empty() { MasterKey::new() } else { find_key(backend, passphrase, |_| true)? };
    let (key_file, config) = first_files(&key, passphrase)?;
    let own = hash(&key_file);
    if backend.config()?.is_some() {
        return Ok(None);
    }
    backend.storage.write(&name(FileType::Key, &own), key_file)?;
    std::thread::sleep(timing.settle);

    let listed = backend.ids(FileType::Key)?;
    let is_alone = listed.contains(&own) && listed.iter().all(|id| *id == own || earlier.contains(id));
    if is_alone && backend.config()?.is_none() {
        backend.storage.write(&name(FileType::Config, &Id::default()), config)?;
        return Ok(Some(key));
    }

    backend.storage.remove(&name(FileType::Key, &own))?;
    std::thread::sleep(timing.retry_delay());
    Ok(None)
}

/// Returns the key file and the configuration of a new repository.
fn first_files(key: &MasterKey, passphrase: &str) -> Result<(Bytes, Bytes)> {
    let draft = Arc::new(Backend::new(Arc::new(Memory::default())));
    draft.lease.extend_to(jiff::Timestamp::MAX);

    // Files are split at fixed offsets, which suits databases and logs. The library's content-defined chunker computes its
    // tables again for each file, which would take a fifth of the time of a first backup.
    let (config, options) = (ConfigOptions::default().set_chunker(Chunker::FixedSize), KeyOptions::default());
    let created = unopened(&draft).and_then(|it| it.init(&Credentials::Masterkey(key.clone()), &options, &config));
    let id = created.and_then(|it| it.add_key(passphrase, &options)).map_err(failed("create the repository"))?;
    Ok((draft.read(FileType::Key, &id)?, draft.read(FileType::Config, &Id::default())?))
}

/// Receives the files that the library writes for a new repository.
#[derive(Debug, Default)]
struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl Storage for Memory {
    fn location(&self) -> String {
        "memory".to_owned()
    }

    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        let files = lock(&self.0);
        Ok(files
            .iter()
            .filter(|(it, _)| it.starts_with(name))
            .map(|(it, data)| (it.clone(), data.len() as u64))
            .collect())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        if range.is_some() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        lock(&self.0).get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        lock(&self.0).insert(name.to_owned(), content);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.0).remove(name);
        Ok(())
    }
}
