//! Backups of a directory that a thread serves like a node.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Cursor};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use tempfile::TempDir;
use volume_transfer::{CaptureReport, Connection, Entry, Item, Kind, Reply, Request, Session, Source, Time, Writers};

use super::*;

mod creation;
mod damage;
mod locks;
mod retention;
mod site;
mod sparse_files;

const PASSPHRASE: &str = "correct horse battery";
const VOLUME: &str = "pvc/shop/data";

struct Fixture {
    dir: TempDir,
    volume: PathBuf,
    /// Whether the storage refuses packs.
    is_full: Arc<AtomicBool>,
}

#[derive(Debug)]
struct FillingDisk(Directory, Arc<AtomicBool>);

impl Storage for FillingDisk {
    fn location(&self) -> String {
        self.0.location()
    }
    fn list(&self, name: &str) -> io::Result<Vec<(String, u64)>> {
        self.0.list(name)
    }
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.0.read(name, range)
    }
    fn write(&self, name: &str, content: Bytes) -> io::Result<()> {
        let is_refused = name.starts_with("data/") && self.1.load(Ordering::Relaxed);
        if is_refused { Err(io::Error::other("the disk is full")) } else { self.0.write(name, content) }
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir(&volume).unwrap();
        Self { dir, volume, is_full: Arc::default() }
    }

    fn storage(&self) -> Box<dyn Storage> {
        Box::new(FillingDisk(Directory(self.dir.path().join("repository")), Arc::clone(&self.is_full)))
    }

    fn repository(&self) -> Repository {
        Repository::open_or_create(self.storage(), PASSPHRASE).unwrap()
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.volume.join(name);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, content)).unwrap();
    }

    /// Serves the volume as if all its files were settled.
    fn session(&self) -> Session {
        let (client, node) = UnixStream::pair().unwrap();
        let (mut node, mut source) =
            (Connection::new(node).unwrap(), Source::open(&self.volume, self.dir.path()).unwrap());
        let mut answer = move || match node.receive()? {
            Request::Scan(_) => {
                source.scan(Time { seconds: i64::MAX, nanoseconds: 0 }).and_then(|()| source.send_listing(&mut node))
            }
            Request::Capture => {
                let has_changes = vec![source.adopt(source.capture(Writers::Stopped, &AtomicBool::new(false))?)];
                node.send(&Reply::Captured(CaptureReport { has_changes, frozen_ms: None }))
            }
            Request::Read(_, files) => source.send_files(&files, &mut node),
            _ => source.send_listing(&mut node),
        };
        std::thread::spawn(move || while answer().is_ok() {});
        Session::new(Connection::new(client).unwrap())
    }

    /// Takes a backup, and returns the number of bytes that its live pass has fetched.
    fn back_up(&self, repository: &mut Repository, after_scan: impl FnOnce()) -> Result<u64> {
        let (session, fetched) = (self.session(), Arc::new(AtomicU64::new(0)));
        let mut writer = repository.begin_backup();
        let mut volume = writer.begin_volume(VOLUME, 0);

        let (listing, counter) = (session.scan(0)?, Arc::clone(&fetched));
        after_scan();
        writer.copy(
            &mut volume,
            &session,
            listing,
            Pass::Live,
            Arc::new(move |done, _| counter.store(done, Ordering::Relaxed)),
        )?;
        if session.capture()?.has_changes[0] {
            writer.copy(&mut volume, &session, session.list(0)?, Pass::Captured, Arc::new(|_, _| ()))?;
        }

        writer.finish_volumes(&[volume])?;
        writer.commit("cluster-1", 0, vec![("note", 5, Box::new(Cursor::new("hello")))])?;
        Ok(fetched.load(Ordering::Relaxed))
    }
}

fn newest_items(repository: &mut Repository) -> Result<Vec<Item>> {
    let (backup, mut items) = (repository.backups().remove(0), Vec::new());
    let mut send = |item| {
        items.push(item);
        Ok(())
    };
    repository.read_volume(&backup, VOLUME, &mut send, &(Arc::new(|_, _| ()) as _))?;
    Ok(items)
}

fn newest_files(repository: &mut Repository) -> String {
    let describe = |item| match item {
        Item::Entry(entry) if entry.kind == Kind::File => format!(" {}=", entry.path().display()),
        Item::Data(data) => String::from_utf8(data.into()).unwrap(),
        _ => String::new(),
    };
    newest_items(repository).unwrap().into_iter().map(describe).collect::<String>().trim().to_owned()
}

#[test]
fn a_backup_keeps_unusual_names_and_all_metadata() {
    let fixture = Fixture::new();
    for name in [&b"a/b"[..], b"a.b", b"a b/\"quoted\"\\\n", b"\xff\xfe", "é\u{200b}".as_bytes(), b"empty/z"] {
        let path = fixture.volume.join(OsStr::from_bytes(name));
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, name)).unwrap();
    }
    fs::remove_file(fixture.volume.join("empty/z")).unwrap();
    fs::set_permissions(fixture.volume.join("a"), fs::Permissions::from_mode(0o3770)).unwrap();
    symlink(OsStr::from_bytes(b"\xfftarget"), fixture.volume.join("link")).unwrap();
    let before_1970 = std::time::UNIX_EPOCH - std::time::Duration::from_millis(1500);
    fs::File::open(fixture.volume.join("a.b")).unwrap().set_modified(before_1970).unwrap();

    let mut repository = fixture.repository();
    assert!(fixture.back_up(&mut repository, || ()).unwrap() > 0);
    assert_eq!(fixture.back_up(&mut repository, || ()).unwrap(), 0);

    let entries = newest_items(&mut repository).unwrap().into_iter();
    let entries: Vec<Entry> =
        entries.filter_map(|item| if let Item::Entry(entry) = item { Some(entry) } else { None }).collect();
    let listed: Vec<Entry> =
        fixture.session().scan(0).unwrap().into_iter().map(|it| Entry { device: 0, ..it }).collect();
    assert_eq!(entries, listed);

    let (backup, mut note) = (repository.backups().remove(0), Vec::new());
    repository.read_file(&backup, "note", &mut note).unwrap();
    assert_eq!(note, b"hello");
}

#[test]
fn a_backup_has_the_captured_state_and_fetches_only_changes() {
    let fixture = Fixture::new();
    ["kept", "shrinks", "vanishes"].into_iter().for_each(|name| fixture.write(name, "first"));
    let mut repository = fixture.repository();

    let change = || {
        fixture.write("shrinks", "2");
        fixture.write("appears", "3");
        fs::remove_file(fixture.volume.join("vanishes")).unwrap();
    };
    fixture.back_up(&mut repository, change).unwrap();
    assert_eq!(newest_files(&mut repository), "appears=3 kept=first shrinks=2");

    // The two captured files are read once more, because their timestamps were not yet reliable.
    assert_eq!(fixture.back_up(&mut repository, || ()).unwrap(), 2);
    assert_eq!(fixture.back_up(&mut repository, || ()).unwrap(), 0);
    assert_eq!(repository.snapshots.len(), 6, "no partial snapshot is left");

    assert_eq!(repository.expire("other-cluster", 1.try_into().unwrap()).unwrap().deleted, 0);
    assert_eq!(repository.expire("cluster-1", 1.try_into().unwrap()).unwrap().deleted, 2);
    assert_eq!(repository.snapshots.len(), 2);
    assert_eq!(newest_files(&mut repository), "appears=3 kept=first shrinks=2");
}

#[test]
fn exchanged_directories_with_files_of_the_same_size_and_times_are_read_again() {
    let fixture = Fixture::new();
    let times = |name| fixture.session().scan(0).unwrap().iter().find(|it| it.path == name).map(|it| it.changed);
    // The kernel's clock for files ticks every few milliseconds.
    for _ in 0..100 {
        [("a/f", "1"), ("b/f", "2")].into_iter().for_each(|(name, content)| fixture.write(name, content));
        if times(b"a/f") == times(b"b/f") {
            break;
        }
    }
    let mut repository = fixture.repository();
    fixture.back_up(&mut repository, || ()).unwrap();

    for (from, to) in [("a", "c"), ("b", "a"), ("c", "b")] {
        fs::rename(fixture.volume.join(from), fixture.volume.join(to)).unwrap();
    }
    fixture.back_up(&mut repository, || ()).unwrap();
    assert_eq!(newest_files(&mut repository), "a/f=2 b/f=1");
}

#[test]
fn failures_and_damage_are_errors() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    assert!(matches!(Repository::open(fixture.storage(), PASSPHRASE), Err(RepositoryError::Missing(_))));
    let mut repository = fixture.repository();

    fixture.is_full.store(true, Ordering::Relaxed);
    assert_eq!(fixture.back_up(&mut repository, || ()).unwrap_err().to_string(), "the disk is full");
    fixture.is_full.store(false, Ordering::Relaxed);

    // Each backup opens the repository anew. Threads of the failed one may still report their errors to the old value.
    let mut repository = fixture.repository();
    fixture.back_up(&mut repository, || ()).unwrap();
    assert_eq!(repository.backups().len(), 1);
    assert!(matches!(Repository::open(fixture.storage(), "another one"), Err(RepositoryError::WrongPassphrase(_))));

    let storage = fixture.storage();
    for (name, _) in storage.list("data").unwrap() {
        let damaged: Vec<u8> = storage.read(&name, None).unwrap().iter().map(|byte| byte ^ 1).collect();
        storage.write(&name, damaged.into()).unwrap();
    }
    assert!(newest_items(&mut fixture.repository()).is_err());

    storage.remove("config").unwrap();
    assert!(matches!(Repository::open_or_create(storage, PASSPHRASE), Err(RepositoryError::ConfigMissing(_))));
}
