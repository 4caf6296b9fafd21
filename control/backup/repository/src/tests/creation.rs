//! The creation of a repository never harms an existing one.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Barrier};

use parking_lot::Mutex;
use rustic_core::repofile::MasterKey;

use super::PASSPHRASE;
use super::site::{FAST, FaultyDirectory};
use crate::backend::Backend;
use crate::lock::Timing;
use crate::{Directory, RepositoryError, Result, Storage, keys};

fn create(directory: &Path, refused: Option<&'static str>, timing: &Timing) -> Result<MasterKey> {
    let storage = FaultyDirectory(Directory(directory.to_owned()), Arc::new(Mutex::new(refused)));
    keys::master_key(&Backend::new(Arc::new(storage)), PASSPHRASE, true, timing)
}

fn key_files(directory: &Path) -> Vec<(String, u64)> {
    Directory(directory.to_owned()).list("keys").unwrap()
}

#[test]
fn two_commands_that_create_a_repository_get_one_key_and_no_later_command_replaces_it() {
    let (dir, barrier) = (tempfile::tempdir().unwrap(), Barrier::new(2));
    let race = || {
        barrier.wait();
        create(dir.path(), None, &Timing { creation: Timing::DEFAULT.wait, retry: FAST.retry * 40, ..Timing::DEFAULT })
            .unwrap()
    };
    let [first, second] =
        std::thread::scope(|scope| [scope.spawn(race), scope.spawn(race)].map(|it| it.join().unwrap()));
    assert_eq!(first.encrypt, second.encrypt);

    let files = || (fs::read(dir.path().join("config")).unwrap(), key_files(dir.path()));
    let before = files();
    assert_eq!(before.1.len(), 1);
    assert!(matches!(create(dir.path(), Some("list"), &FAST), Err(RepositoryError::KeysMissing(_))));
    assert!(matches!(create(dir.path(), Some("read config"), &FAST), Err(RepositoryError::Io(_))));
    assert_eq!(files(), before);
}

#[test]
fn an_interrupted_creation_is_finished_with_its_own_key() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path(), Some("write config"), &FAST).unwrap_err();
    let [left] = key_files(dir.path()).try_into().unwrap();

    let key = create(dir.path(), None, &FAST).unwrap();
    for (name, _) in key_files(dir.path()).into_iter().filter(|file| *file != left) {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    assert_eq!(create(dir.path(), None, &FAST).unwrap().encrypt, key.encrypt);
}
