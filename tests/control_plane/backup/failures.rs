//! Scheduled backups and checks that fail, and the places where an operator sees that.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::rebuild::{instance_id, wait_for_metric};
use crate::support::control_plane::Member;
use crate::support::wait::{self, LIMIT};

const STATUS_MAPS: [&str; 5] = ["get", "configmaps", "-A", "-l=backup.bireme.dev/status", "-o=jsonpath={..data}"];

/// Waits until `bireme doctor` reports a state for the backups, with certain words.
#[track_caller]
pub(super) fn wait_for_doctor(member: &Member, state: &str, words: &str) {
    wait::until_ok(|| {
        let output = member.bireme(&["doctor", "-o", "json", "--data-dir", member.data().to_str().unwrap()]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let check = report["checks"].as_array().unwrap().iter().find(|check| check["name"] == "backups").unwrap();
        let is_expected = check["state"] == state && check["found"].as_str().unwrap().contains(words);
        is_expected.then_some(()).ok_or_else(|| check.clone())
    });
}

#[track_caller]
pub(super) fn wait_for_warning(member: &Member, reason: &str, words: &str) {
    let selector = format!("--field-selector=type=Warning,reason={reason}");
    let arguments = ["get", "events", "-A", &selector, "-o=jsonpath={..message}"];
    let found = wait::poll(LIMIT, || member.kubectl().run(&arguments).stdout.contains(words).then_some(()));
    assert!(found.is_some(), "no event {reason} says {words:?}\n{}", member.logs());
}

/// A temporary file system, which stands for a backup disk.
struct Disk(PathBuf);

impl Disk {
    fn mount(path: &Path) -> Self {
        assert!(Command::new("mount").args(["-t", "tmpfs", "backups"]).arg(path).status().unwrap().success());
        Self(path.to_owned())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        assert!(Command::new("umount").arg("--lazy").arg(&self.0).status().unwrap().success());
    }
}

#[test]
fn a_schedule_whose_disk_is_unmounted_fails_until_it_is_started_anew() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Disk::mount(directory.path());
    let settings = format!("backup: {{interval: 1s, directory: {}}}", directory.path().display());
    let mut member = Member::new().with_settings(&settings);
    member.start(&["--cluster-init"]);
    wait_for_metric(&member, "bireme_backup_last_success_timestamp_seconds{destination=\"directory\"}");
    member.stop();

    // An earlier release has left a backup on the disk below.
    drop(disk);
    fs::write(directory.path().join(format!("bireme-{}-20260101T000000Z.bak", instance_id(&member))), "").unwrap();
    member.start(&[]);
    let record = member.data().join("backup-schedule/directory.json");
    let advice = format!("mount its disk, or delete {} to start anew", record.display());
    wait_for_warning(&member, "BackupFailed", &advice);
    wait_for_doctor(&member, "limited", &advice);
    assert!(member.kubectl().ok(&STATUS_MAPS).contains(&advice));
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);

    fs::remove_file(record).unwrap();
    wait_for_doctor(&member, "ok", "");
    assert!(wait::poll(LIMIT, || (!member.kubectl().ok(&STATUS_MAPS).contains(&advice)).then_some(())).is_some());
}

mod extended {
    use super::*;
    use crate::support::page::{DashboardCommand, Page};

    #[test]
    fn a_damaged_or_lost_repository_shows_until_the_next_success() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("passphrase"), "correct horse battery").unwrap();
        let mut member = Member::new().with_settings(&format!(
            "backup: {{interval: 15s, directory: {}, passphraseFile: {}, volumes: true, \
             check: {{interval: 15s, readDataPercent: 100}}}}",
            path("backups").display(),
            path("passphrase").display(),
        ));
        member.start(&["--cluster-init"]);
        let dashboard = DashboardCommand::run(&member.kubeconfig());
        let mut page = Page::open(&dashboard.link);
        wait_for_metric(&member, "bireme_backup_check_last_success_timestamp_seconds");

        // Only a check that reads the data finds a changed byte in the largest pack, which has the cluster's file.
        let repository = path("backups").join(format!("bireme-{}", instance_id(&member)));
        let entries = |directory: PathBuf| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let packs = entries(repository.join("data")).flat_map(entries);
        let pack = packs.max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
        let intact = fs::read(&pack).unwrap();
        fs::write(&pack, [&[!intact[0]], &intact[1..]].concat()).unwrap();
        wait_for_warning(&member, "BackupCheckFailed", "the scheduled check of");
        page.shows(".failures", &["the scheduled check of", "failed"]);
        member.stop();
        wait_for_doctor(&member, "limited", "the scheduled check of");

        fs::write(&pack, intact).unwrap();
        fs::rename(&repository, path("away")).unwrap();
        member.start(&[]);
        wait_for_warning(&member, "BackupFailed", "no longer has the repository");
        assert!(!repository.exists());

        fs::rename(path("away"), &repository).unwrap();
        wait_for_doctor(&member, "ok", "");
        // The first link ended with its server.
        let dashboard = DashboardCommand::run(&member.kubeconfig());
        Page::open(&dashboard.link).shows(".failures", &["Nothing is failing."]);
    }

    #[test]
    fn the_status_of_a_lost_node_or_a_removed_schedule_goes_away() {
        let config = tempfile::NamedTempFile::new().unwrap();
        let header = "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n";
        fs::write(&config, format!("{header}backup: {{}}\n")).unwrap();
        let mut member = Member::new();
        let wait_for_maps = |member: &Member, expected: &str| {
            wait::until_ok(|| {
                let names = member.kubectl().ok(&[&STATUS_MAPS[..4], &["-o=name"]].concat());
                (names.trim() == expected).then_some(()).ok_or(names)
            });
        };

        member.start(&["--cluster-init"]);
        member.kubectl().ok(&["create", "configmap", "bireme-backup-bcdfgh", "-n=kube-system"]);
        member.kubectl().ok(&[
            "label",
            "configmap/bireme-backup-bcdfgh",
            "-n=kube-system",
            "backup.bireme.dev/status=true",
        ]);
        member.stop();
        member.start(&["--config", config.path().to_str().unwrap()]);
        wait_for_maps(&member, &format!("configmap/bireme-backup-{}", instance_id(&member)));

        member.stop();
        member.start(&[]);
        wait_for_maps(&member, "");
        wait_for_doctor(&member, "ok", "none are scheduled");
    }
}
