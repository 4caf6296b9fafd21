//! Opens store directories written by earlier releases. One directory of each format is kept in the repository, and
//! every later release must open it, because members are upgraded one by one.
//!
//! After a change of the format, add a directory of the new one, once, and commit it:
//! `STORE_CREATE_SAMPLE=1 cargo xtask test -p store a_directory_of_every_format`.

use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::meta::{Epoch, Revision};
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use openraft::async_runtime::watch::WatchReceiver;
use seam::sim::SimDisk;
use seam::{Random, Seam};

use super::{Store, StoreConfig};
use crate::command::Command;
use crate::dir::{self, StoreDir};
use crate::format::Summary;
use crate::history::HistoryLimits;
use crate::log::{self, LogContents};
use crate::testing::{command, delete, open, put, text, write};

/// Number of additional objects, so that the log is purged once.
const FILLERS: usize = 10;

/// A request whose retry every release must recognise.
fn retried() -> Command {
    command(77, vec![], vec![delete("b"), put("c", "1")])
}

fn sample_dir(format: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("samples/format-{format}"))
}

/// Creates a directory whose log continues after its checkpoint: the member was killed after a vote, writes, a delete
/// and a purge.
async fn create_sample(sample_dir: &Path) {
    let disk = SimDisk::new(Random::seeded(1));
    let seam = Seam::real().with_disk(disk.disk());
    let config = StoreConfig { log_bytes: 2_000, ..StoreConfig::new("/d".into()) };
    let store = Store::open(config, seam.clone()).await.unwrap();
    for (name, text) in [("a", "1"), ("b", "1"), ("a", "2")] {
        write(&store, name, text).await;
    }
    store.propose(retried()).await.unwrap();
    for nth in 0..FILLERS {
        write(&store, &format!("n{nth}"), &"x".repeat(400)).await;
    }
    while store.member.replica.raft.metrics().borrow_watched().purged.is_none_or(|at| at.index < 6) {
        seam.sleep(Duration::from_millis(10)).await;
    }
    write(&store, "last", "1").await;
    disk.cut_after(0);
    drop(store);
    disk.power_cycle();

    std::fs::create_dir_all(sample_dir).unwrap();
    let mut files = log::segment_paths(&disk.disk(), &Path::new("/d").join(dir::LOG)).unwrap();
    files.extend([dir::FORMAT_FILE, dir::STATE].map(|name| Path::new("/d").join(name)));
    for path in files {
        let name = path.file_name().unwrap().to_str().unwrap();
        let file = std::fs::File::create(sample_dir.join(format!("{name}.gz"))).unwrap();
        let mut encoder = GzEncoder::new(file, flate2::Compression::best());
        encoder.write_all(&disk.disk().read(&path).unwrap()).unwrap();
        encoder.finish().unwrap();
    }
}

/// Unpacks the files of a sample directory.
pub(crate) fn unpack(format: u32, mut write: impl FnMut(&str, Vec<u8>)) {
    let dir = sample_dir(format);
    let files = std::fs::read_dir(&dir)
        .unwrap_or_else(|error| panic!("{}: {error}; see the first lines of compatibility_tests.rs", dir.display()));
    for file in files {
        let path = file.unwrap().path();
        let mut content = Vec::new();
        GzDecoder::new(std::fs::File::open(&path).unwrap()).read_to_end(&mut content).unwrap();
        write(path.file_stem().unwrap().to_str().unwrap(), content);
    }
}

/// Checks everything that was acknowledged when the directory was created.
pub(crate) async fn check_sample(store: &Store) {
    let view = store.view();
    for (name, expected) in [("a", Some("2")), ("b", None), ("c", Some("1")), ("last", Some("1"))] {
        assert_eq!(text(&view, name).as_deref(), expected, "{name}");
    }
    assert_eq!((view.len(), view.revision()), (3 + FILLERS, Revision(15)));
    assert_eq!(store.events(Revision::ZERO).await.unwrap().len(), 16, "the history is complete");
    assert_eq!(*store.leadership().borrow(), Some(Epoch(2)), "the election follows the stored vote");
    assert_eq!(store.propose(retried()).await.unwrap().revision, Revision(4), "the retry is recognised");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::disallowed_methods, reason = "creating a sample is requested by the environment")]
async fn a_directory_of_every_format_opens_with_all_its_data() {
    if std::env::var("STORE_CREATE_SAMPLE").is_ok() {
        create_sample(&sample_dir(dir::FORMAT)).await;
    }
    for format in dir::FORMAT_OLDEST..=dir::FORMAT {
        let dir = tempfile::tempdir().unwrap();
        unpack(format, |name, content| std::fs::write(dir.path().join(name), content).unwrap());
        let store = open(dir.path()).await;
        check_sample(&store).await;
        assert_eq!(write(&store, "new", "1").await, Revision(16));
        store.close().await.unwrap();
        let store = open(dir.path()).await;
        assert_eq!(text(&store.view(), "new").as_deref(), Some("1"), "format {format}");
        store.close().await.unwrap();
    }
}

/// A disk with a directory of format 1.
fn format_1_disk(seed: u64) -> SimDisk {
    let sim = SimDisk::new(Random::seeded(seed));
    unpack(1, |name, content| sim.disk().write_durably(&Path::new("/d").join(name), &content).unwrap());
    sim
}

/// Opens only the log, which converts it.
fn convert_log(sim: &SimDisk) -> std::io::Result<LogContents> {
    let disk = sim.disk();
    let member = Summary::empty(HistoryLimits { bytes: 1, events: 1 }, 1);
    let dir = StoreDir::open(&disk, Path::new("/d")).map_err(std::io::Error::other)?;
    Ok(log::open(&disk, &dir, &member, 0)?.1)
}

#[test]
fn a_power_cut_during_the_log_conversion_loses_nothing() {
    let disk = format_1_disk(0);
    let before = disk.changes();
    let contents = convert_log(&disk).unwrap();
    assert_eq!(contents.entries.last_key_value().map(|(last, _)| *last), Some(16));
    assert!(contents.metadata.ballot.is_some() && contents.metadata.purged.is_some(), "{:?}", contents.metadata);
    for cut in 0..disk.changes() - before {
        let sim = format_1_disk(cut);
        sim.cut_after(cut);
        assert!(convert_log(&sim).is_err(), "the power fails after {cut} changes");
        sim.power_cycle();
        assert_eq!(convert_log(&sim).unwrap(), contents, "cut after {cut} changes");
        assert!(!sim.disk().exists(Path::new("/d/raft.redb")).unwrap(), "the old log is removed");
    }
}
