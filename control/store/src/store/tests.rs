//! Tests of the whole store on the real disk.

use std::collections::BTreeSet;
use std::time::Duration;

use api::meta::{Epoch, Resource, Revision};
use openraft::async_runtime::watch::WatchReceiver;
use seam::sim::{SimDisk, Simulation};
use seam::{EncryptionKeys, Random, Seam};

use super::{Start, Store, StoreConfig};
use crate::error::{OpenError, ProposeError};
use crate::members::Role;
use crate::testing::{PlainTransport, command, delete, key, keys, open, put, text, write};

impl Store {
    /// Whether writes need a majority of the old and of the new voters.
    pub(crate) fn changes_voters(&self) -> bool {
        let metrics = self.member.replica.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Makes this leader the only member.
    pub(crate) async fn remove_other_voters(&self) {
        let voters = BTreeSet::from([self.id()]);
        Box::pin(self.member.replica.raft.change_membership(voters, false)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_read_back_after_a_clean_restart() {
    let dir = tempfile::tempdir().unwrap();
    let seam = Seam::real();
    let store = open(dir.path()).await;
    let opened = seam.moment();
    assert!(store.leadership().borrow().is_some(), "a single member leads at once");
    let revision = write(&store, "a", "1").await;
    let written = seam.moment();
    assert_eq!((revision, text(&store.view(), "a")), (Revision(1), Some("1".to_owned())));
    store.read_barrier().await.unwrap();
    let other_handle = store.clone();
    store.close().await.unwrap();
    assert!(matches!(other_handle.read_barrier().await, Err(ProposeError::Stopped { .. })));

    let closed = seam.moment();
    let store = open(dir.path()).await;
    let reopened = seam.moment();
    assert_eq!(text(&store.view(), "a"), Some("1".to_owned()));
    assert_eq!(write(&store, "a", "2").await, Revision(2));
    println!(
        "opened at {opened:?}, written at {written:?}; reopened after {:?}, written after {:?}",
        reopened.since(closed),
        seam.moment().since(closed)
    );
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_has_the_metrics_of_etcd_dashboards() {
    let dir = tempfile::tempdir().unwrap();
    let seam = Seam::real();
    let store = Store::open(StoreConfig::new(dir.path().to_owned()), seam.clone()).await.unwrap();
    write(&store, "a", "1").await;
    let text = seam.metrics().text().unwrap();
    let metric = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse::<f64>().unwrap()
    };
    for name in [
        "etcd_server_has_leader",
        "etcd_server_is_leader",
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_applied_total",
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_server_apply_duration_seconds_count",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_mvcc_put_total",
    ] {
        assert!(metric(name) > 0.0, "{name}");
    }
    for name in ["leader_changes_seen_total", "proposals_failed_total", "proposals_pending", "slow_apply_total"] {
        assert!(metric(&format!("etcd_server_{name}")) < 10.0, "{name}");
    }
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    write(&store, "a", "1").await;
    let last_seen = write(&store, "a", "2").await;
    write(&store, "b", "1").await;
    write(&store, "a", "3").await;
    let retried = command(77, vec![], vec![delete("b"), put("c", "1")]);
    let outcome = store.propose(retried.clone()).await.unwrap();
    let before = store.events(last_seen).await.unwrap();
    let all = store.events(Revision::ZERO).await.unwrap();
    store.close().await.unwrap();

    let store = open(dir.path()).await;
    assert_eq!(store.events(last_seen).await.unwrap(), before);
    assert_eq!(store.events(Revision::ZERO).await.unwrap(), all);
    assert_eq!(store.propose(retried).await.unwrap(), outcome, "a retry across the restart is applied once");
    let newest = store.view().revision();
    let (events, _) = tokio::join!(store.events(newest), write(&store, "d", "1"));
    assert_eq!(events.unwrap()[0].key().unwrap().name(), "d");
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paged_list_continues_at_its_first_revision() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    for value in 1..=5 {
        write(&store, "a", &value.to_string()).await;
    }
    for value in 1..=5 {
        let view = store.view_at(&key("a").resource(), Revision(value)).await.unwrap();
        assert_eq!((view.revision(), text(&view, "a")), (Revision(value), Some(value.to_string())));
    }
    assert!(store.view_at(&key("a").resource(), Revision(6)).await.is_none());
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_watches_reach_back_into_the_compressed_history_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let content = |value: u64| format!("{value} {}", "x".repeat(100_000));
    let mut store = open(dir.path()).await;
    for value in 1..=30 {
        write(&store, "a", &content(value)).await;
    }
    for _ in 0..2 {
        let compressed = async {
            // Only compressed events can be skipped.
            while store.unchanged_until(&Resource::new("", "others"), Revision::ZERO) == Revision::ZERO {
                store.member.seam.sleep(Duration::from_millis(50)).await;
            }
        };
        store.member.seam.timeout(Duration::from_secs(120), compressed).await.unwrap();
        let view = store.view_at(&key("a").resource(), Revision(2)).await.unwrap();
        assert!(text(&view, "a") == Some(content(2)));
        assert_eq!(store.events(Revision(1)).await.unwrap()[0].after.as_ref(), view.get(&key("a")));
        store.close().await.unwrap();
        store = open(dir.path()).await;
    }
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_above_the_size_limit_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let text = "x".repeat(1_500_000);
    let writes = (0..12).map(|nth| put(&format!("n{nth}"), &text)).collect();
    let error = store.propose(command(1, vec![], writes)).await.unwrap_err();
    assert!(matches!(error, ProposeError::TooLarge { max: 16_777_216, .. }), "{error}");
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writers_get_distinct_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let writers = (0..200).map(|nth| {
        let store = store.clone();
        async move { write(&store, &format!("n{nth}"), "1").await }
    });
    let mut revisions = futures::future::join_all(writers).await;
    revisions.sort();
    assert_eq!(revisions, (1..=200).map(Revision).collect::<Vec<_>>());
    assert_eq!(store.events(Revision(100)).await.unwrap().len(), 100);
    store.close().await.unwrap();
}

/// In virtual time, because a pause of the machine costs a leader its lease.
#[test]
fn an_idle_leader_keeps_its_leadership() {
    let world = Simulation::new(1);
    let seam = world.seam();
    let idle = async {
        let store = Store::open(StoreConfig::new("/d".into()), seam.clone()).await.unwrap();
        assert_eq!(*store.leadership().borrow(), Some(Epoch(1)));

        // Twice the longest election timeout: a leader that had lost its lease would reject the read.
        seam.sleep(Duration::from_millis(2_800)).await;
        store.read_barrier().await.unwrap();
        write(&store, "a", "1").await;
        assert_eq!(*store.leadership().borrow(), Some(Epoch(1)));
        store.close().await.unwrap();
    };
    world.run(idle).unwrap();
}

/// Covers what the simulation can't: threads, and the system's sockets and disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_agree_over_real_sockets_and_transfer_leadership() {
    let seam = Seam::real();
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut stores: Vec<Store> = Vec::new();
    let mut addresses = Vec::new();
    for dir in &dirs {
        let start = if addresses.is_empty() { Start::Bootstrap } else { Start::Join(addresses.clone()) };
        let config = StoreConfig { start, ..StoreConfig::new(dir.path().to_owned()) };
        let config = PlainTransport::at(seam.sockets(), "127.0.0.1:0", config).await;
        addresses.push(config.address.clone());
        stores.push(Store::open(config, seam.clone()).await.unwrap());
    }
    let writes = (0..150).map(|nth| {
        let store = stores[nth % 3].clone();
        async move { write(&store, &format!("n{nth}"), "1").await }
    });
    let mut revisions = futures::future::join_all(writes).await;
    revisions.sort();
    assert_eq!(revisions, (1..=150).map(Revision).collect::<Vec<_>>());
    let all: BTreeSet<_> = stores.iter().map(Store::id).collect();
    let mut voters = BTreeSet::new();
    while voters != all {
        let changed = stores[0].wait_for_other_voters(&voters).await;
        assert!(changed.is_superset(&voters) && changed.len() > voters.len(), "{voters:?} became {changed:?}");
        voters = changed;
    }
    // Two members are a majority only once the change of voters is complete.
    for store in &stores {
        while store.members().await.iter().any(|member| member.role == Role::Learner) || store.changes_voters() {
            seam.sleep(Duration::from_millis(50)).await;
        }
    }
    // The member that created the cluster leads until it ends.
    stores.remove(0).close().await.unwrap();
    write(&stores[1], "after", "1").await;
    for store in &stores {
        store.read_barrier().await.unwrap();
        assert_eq!((store.view().len(), store.view().revision()), (151, Revision(151)));
    }
    for store in stores {
        store.close().await.unwrap();
    }
}

/// Runs the whole store, openraft included, on a disk that loses power while eight writers are active.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_of_the_whole_store_survive_power_cuts() {
    for seed in 0..6 {
        let disk = SimDisk::new(Random::seeded(seed));
        let open = || Store::open(StoreConfig::new("/d".into()), Seam::real().with_disk(disk.disk()));
        let mut acknowledged: Vec<(String, Revision)> = Vec::new();
        for round in 0..3 {
            let store = open().await.unwrap();
            for (name, revision) in &acknowledged {
                assert_eq!(
                    store.view().get(&key(name)).map(|record| record.revision),
                    Some(*revision),
                    "seed {seed}, {name}"
                );
            }
            disk.cut_after(50 + seed * 37 + round * 101);
            let writers = (0..8).map(|writer| write_until_it_fails(&store, format!("r{round}-w{writer}")));
            acknowledged.extend(futures::future::join_all(writers).await.into_iter().flatten());
            drop(store);
            disk.power_cycle();
        }
        assert!(acknowledged.len() > 10, "seed {seed}: {}", acknowledged.len());
    }
}

async fn write_until_it_fails(store: &Store, prefix: String) -> Vec<(String, Revision)> {
    let mut acknowledged = Vec::new();
    loop {
        let name = format!("{prefix}-{}", acknowledged.len());
        let command = command(store.new_request_id().0, vec![], vec![put(&name, "1")]);
        // A short pause of the machine costs the member its lease, until it has elected itself again.
        let outcome = loop {
            match store.propose(command.clone()).await {
                Err(ProposeError::Unavailable { .. }) => {}
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(applied) => acknowledged.push((name, applied.revision)),
            Err(ProposeError::Stopped { .. }) => return acknowledged,
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purged_log_still_opens() {
    let dir = tempfile::tempdir().unwrap();
    let seam = Seam::real();
    let store = open(dir.path()).await;
    let text = "x".repeat(1_000_000);
    for nth in 0..20 {
        write(&store, &format!("n{nth}"), &text).await;
    }
    let purged = || store.member.replica.raft.metrics().borrow_watched().purged.map(|at| at.index);
    let enough = async {
        while purged() < Some(10) {
            seam.sleep(Duration::from_millis(100)).await;
        }
    };
    seam.timeout(Duration::from_secs(120), enough).await.expect("the log is not purged");
    let metrics = store.member.replica.raft.metrics().borrow_watched().clone();
    assert!(metrics.purged <= metrics.last_applied, "{metrics}");
    store.close().await.unwrap();
    let store = open(dir.path()).await;
    assert_eq!(store.view().len(), 20);
    write(&store, "more", "1").await;
    store.close().await.unwrap();
}

/// Whether any file of the directory contains the text unencrypted.
fn contains_text(dir: &std::path::Path, text: &str) -> bool {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| std::fs::read(entry.unwrap().path()).unwrap());
    files.into_iter().any(|file| file.windows(text.len()).any(|part| part == text.as_bytes()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_the_key_makes_the_old_one_unnecessary() {
    let dir = tempfile::tempdir().unwrap();
    let secret = "a secret that no file may contain";
    let open = |keys: EncryptionKeys| {
        Store::open(StoreConfig { keys, ..StoreConfig::new(dir.path().to_owned()) }, Seam::real())
    };
    let store = open(EncryptionKeys::none()).await.unwrap();
    write(&store, "a", secret).await;
    assert!(contains_text(dir.path(), secret), "an unencrypted log contains the text");
    store.close().await.unwrap();
    assert!(contains_text(dir.path(), secret), "an unencrypted checkpoint contains the text");
    // Switch encryption on, then rotate the key; each time, the next start has only the new key.
    for (both_keys, new_key) in [(keys([1]), keys([1])), (keys([2, 1]), keys([2]))] {
        for keys in [both_keys, new_key] {
            let store = open(keys).await.unwrap();
            assert!(!contains_text(dir.path(), secret));
            assert_eq!(text(&store.view(), "a").as_deref(), Some(secret));
            write(&store, "b", secret).await;
            assert!(!contains_text(dir.path(), secret));
            store.close().await.unwrap();
        }
    }
    for (keys, expected) in
        [(keys([1]), "and only"), (EncryptionKeys::none(), "and no key is given; add that key to the file")]
    {
        let error = open(keys).await.unwrap_err().to_string();
        assert!(error.contains("is encrypted with key") && error.contains(expected), "{error}");
    }
}

/// Opens a directory that must be rejected, and compares the message; `DIR` stands for the directory.
async fn check_rejected(dir: &std::path::Path, expected: &str) -> OpenError {
    let error = Store::open(StoreConfig::new(dir.to_owned()), Seam::real()).await.unwrap_err();
    assert_eq!(error.to_string().replace(dir.to_str().unwrap(), "DIR"), expected);
    error
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unusable_directory_is_rejected_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let expected = format!(
        "cannot open the store in DIR: process {} has it open; stop that process or choose another directory",
        std::process::id()
    );
    check_rejected(dir.path(), &expected).await;
    store.close().await.unwrap();

    let format = dir.path().join("format");
    std::fs::write(&format, "bireme store format 3\n").unwrap();
    let expected = "cannot open the store in DIR: its format is version 3, this release reads 1 to 2; \
                use the newer release that wrote it";
    check_rejected(dir.path(), expected).await;
    std::fs::remove_file(&format).unwrap();
    let expected = "cannot open the store in DIR: format is damaged: it is missing, but state.redb exists; \
                move the directory away, then join the cluster again with --join or restore a backup \
                (see docs/operations/recovery.md)";
    check_rejected(dir.path(), expected).await;
    std::fs::write(&format, "bireme store format 2\n").unwrap();
    std::fs::remove_file(dir.path().join("log.1")).unwrap();
    let expected = "cannot open the store in DIR: log is damaged: it is missing or empty, while the checkpoint ends at entry \
                1; move the directory away, then join the cluster again with --join or restore a backup \
                (see docs/operations/recovery.md)";
    check_rejected(dir.path(), expected).await;
}
