//! Random sequences of writes, backups, restores, moves and faults, in two clusters that share a repository.
//!
//! Each cluster runs a pod with two volumes. After every step, the volumes must have the data that the model expects: that
//! of the backup after a success, and that from before after a failure. No pod may ever start with a mix of both.
//!
//! `BACKUP_SEED` and `BACKUP_STEPS` choose another run, and `BACKUP_BINARY` tests another release.

#![allow(clippy::print_stdout, reason = "the steps explain a failure")]

mod site;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use seam::Random;

use self::site::{Data, Outcome, Site, Sites};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Write,
    Empty,
    /// With `--keep 1` or `--keep 2` in most cases.
    Backup,
    /// From the newest backup or from a named one, and in most cases with `--overwrite`.
    Restore,
    Undo,
    Move,
    Cancel,
    DeleteVolume,
    Damage,
    KillBackup,
    KillRestore,
    KillMove,
    /// Kills the agent of the first node during a restore, which also stops the control plane.
    KillNode,
}

/// The steps with their weights.
const STEPS: [(Step, usize); 13] = [
    (Step::Write, 5),
    (Step::Empty, 2),
    (Step::Backup, 5),
    (Step::Restore, 5),
    (Step::Undo, 2),
    (Step::Move, 1),
    (Step::Cancel, 1),
    (Step::DeleteVolume, 1),
    (Step::Damage, 2),
    (Step::KillBackup, 1),
    (Step::KillRestore, 4),
    (Step::KillMove, 2),
    (Step::KillNode, 1),
];

struct SavedBackup {
    id: String,
    data: Data,
    /// Whether nothing can have damaged or deleted it, so that its restore must succeed.
    is_safe: bool,
}

/// The expected state of a cluster.
#[derive(Default)]
struct Expected {
    data: Data,
    /// Its complete backups, the newest last.
    backups: Vec<SavedBackup>,
    /// The ID with which the last restore can be undone, and the data that it has replaced.
    replaced: Option<(String, Data)>,
    /// Whether a PersistentVolume has been deleted.
    is_lost: bool,
    /// Whether a backup may have succeeded without the model knowing its ID.
    has_unknown_backup: bool,
}

struct Run {
    sites: Sites,
    expected: [Expected; 2],
    random: Random,
    writes: u32,
    /// Numbers of steps by their kind and result.
    counts: BTreeMap<String, usize>,
}

fn pick<'a, T>(random: &Random, items: &'a [T]) -> Option<&'a T> {
    items.get(usize::try_from(random.below(items.len().max(1) as u64)).unwrap())
}

/// Returns the word that follows a text.
fn word_after(output: &str, text: &str) -> Option<String> {
    Some(output.split_once(text)?.1.chars().take_while(char::is_ascii_alphanumeric).collect())
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return path.is_file().then(|| path.to_owned()).into_iter().collect() };
    let mut files: Vec<PathBuf> = entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect();
    files.sort_by_key(|file| fs::metadata(file).unwrap().modified().unwrap());
    files
}

impl Run {
    fn site(&self, cluster: usize) -> &Site {
        &self.sites.sites[cluster]
    }

    /// Replaces a step that is not possible in the present state.
    fn adapt(&self, cluster: usize, step: Step) -> Step {
        let expected = &self.expected[cluster];
        let is_restorable =
            expected.backups.last().is_some_and(|backup| backup.is_safe) && !expected.has_unknown_backup;
        match step {
            Step::Backup | Step::Write | Step::Empty if expected.is_lost => Step::Backup,
            _ if expected.is_lost => Step::Restore,
            Step::Restore | Step::KillRestore | Step::KillNode if expected.backups.is_empty() => Step::Backup,
            Step::DeleteVolume if !is_restorable => Step::Backup,
            Step::Damage if expected.backups.is_empty() || self.expected.iter().any(|it| it.is_lost) => Step::Backup,
            Step::Undo if expected.replaced.is_none() => Step::Write,
            Step::Move | Step::KillMove if self.site(cluster).nodes.len() < 2 => Step::Write,
            step => step,
        }
    }

    fn step(&mut self, cluster: usize, step: Step) {
        let step = self.adapt(cluster, step);
        println!("cluster {cluster}: {step:?}, with {:?}", self.expected[cluster].data);
        let result = match step {
            Step::Write | Step::Empty => {
                self.writes += 1;
                self.expected[cluster].data = Data((step == Step::Write).then_some(self.writes));
                self.site(cluster).write(self.expected[cluster].data);
                "done"
            }
            Step::Backup => self.back_up(cluster),
            Step::Restore => self.restore(cluster),
            Step::Undo => self.undo(cluster),
            Step::Move => {
                let target = self.site(cluster).other_node();
                self.site(cluster).run(&Site::move_command(&target)).assert_success();
                assert_eq!(self.site(cluster).volume_nodes(), [target.clone(), target]);
                "done"
            }
            Step::Cancel => self.site(cluster).run("volume cancel data-app-0").assert_success(),
            Step::DeleteVolume => {
                self.site(cluster).delete_volume(pick(&self.random, &site::CLAIMS).unwrap());
                self.expected[cluster].is_lost = true;
                "done"
            }
            Step::Damage => self.damage(cluster),
            Step::KillBackup => self.kill_backup(cluster),
            Step::KillRestore | Step::KillMove | Step::KillNode => self.kill_transfer(cluster, step),
        };
        *self.counts.entry(format!("{step:?} {result}")).or_default() += 1;

        for (site, expected) in self.sites.sites.iter_mut().zip(&self.expected) {
            site.assert_data(expected.data, expected.is_lost);
        }
    }

    fn back_up(&mut self, cluster: usize) -> &'static str {
        let keep = *pick(&self.random, &["", " --keep 1", " --keep 1", " --keep 2"]).unwrap();
        let outcome = self.site(cluster).run(&format!("backup REPOSITORY --volumes{keep}"));
        let expected = &mut self.expected[cluster];
        if expected.is_lost {
            assert!(!outcome.is_success, "a backup without one of the volumes has succeeded");
            return "refused";
        }

        outcome.assert_success();
        let id =
            word_after(outcome.output.lines().rfind(|line| line.starts_with("backup ")).unwrap(), "backup ").unwrap();
        expected.backups.iter_mut().for_each(|backup| backup.is_safe &= keep.is_empty());
        expected.backups.push(SavedBackup { id, data: expected.data, is_safe: true });
        expected.has_unknown_backup = false;
        "done"
    }

    fn kill_backup(&mut self, cluster: usize) -> &'static str {
        let before = self.site(cluster).run("volume backups REPOSITORY").output;
        let mut process = self.site(cluster).spawn("backup REPOSITORY --volumes");
        // The first files that it writes show that the slow derivation of the key is over.
        let (repository, mut last) = (self.sites.repository(), None);
        site::wait_for_changes(&mut process, self.random.below(6) + 1, &mut || {
            let state = ["locks", "index", "snapshots"]
                .map(|name| fs::read_dir(repository.join(name)).map_or(0, Iterator::count));
            last.replace(state).is_some_and(|last| last != state)
        });
        process.kill().and_then(|()| process.wait()).unwrap();

        let (after, expected) = (self.site(cluster).run("volume backups REPOSITORY"), &mut self.expected[cluster]);
        let ids = after
            .output
            .lines()
            .filter_map(|line| line.split(' ').next())
            .filter(|id| id.len() == 8 && !before.contains(id));
        let count = expected.backups.len();
        for id in ids.filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            expected.backups.push(SavedBackup { id: id.to_owned(), data: expected.data, is_safe: true });
        }
        expected.has_unknown_backup |= !after.is_success;
        if expected.backups.len() > count { "finished" } else { "interrupted" }
    }

    fn restore(&mut self, cluster: usize) -> &'static str {
        let expected = &self.expected[cluster];
        let named = pick(&self.random, &expected.backups).filter(|_| self.random.below(3) == 0 && !expected.is_lost);
        let overwrite = expected.is_lost || (expected.data.0.is_some() && self.random.below(5) > 0);
        let option = named.map(|backup| format!(" --backup {}", backup.id)).unwrap_or_default();
        let flag = if overwrite { " --overwrite" } else { "" };
        let outcome = self.site(cluster).run(&format!("volume restore REPOSITORY --all{option}{flag}"));

        let wanted = named.or(expected.backups.last()).unwrap();
        if !outcome.is_success {
            let may_refuse = !wanted.is_safe || (!overwrite && expected.data.0.is_some());
            assert!(may_refuse, "the restore of an intact backup has failed");
            return "refused";
        }
        // A repeated command continues an interrupted one, and says that it leaves its volumes alone.
        if outcome.output.contains("an earlier run of this command") {
            assert!(!overwrite && expected.data.0.is_some());
            return "continued";
        }

        let id = word_after(&outcome.output, "from backup ").unwrap();
        let used =
            expected.backups.iter().find(|backup| backup.id == id).expect("the backup is not one of this cluster");
        assert!(used.id == wanted.id || (named.is_none() && !wanted.is_safe), "backup {} was expected", wanted.id);
        assert!(
            overwrite || expected.data.0.is_none() || expected.data == used.data,
            "data was replaced without --overwrite"
        );
        self.expect_replacement(cluster, used.data, &outcome);
        "done"
    }

    fn expect_replacement(&mut self, cluster: usize, data: Data, outcome: &Outcome) {
        let expected = &mut self.expected[cluster];
        let id = word_after(&outcome.output, "bireme volume undo ").filter(|_| !expected.is_lost);
        (expected.replaced, expected.data, expected.is_lost) = (id.map(|id| (id, expected.data)), data, false);
    }

    fn undo(&mut self, cluster: usize) -> &'static str {
        let (id, data) = self.expected[cluster].replaced.take().unwrap();
        let outcome = self.site(cluster).run(&format!("volume undo {id}"));
        self.expect_replacement(cluster, data, &outcome);
        outcome.assert_success()
    }

    /// Kills a restore, a move or their node at a random change of the volumes, and then cancels the transfer.
    fn kill_transfer(&mut self, cluster: usize, step: Step) -> &'static str {
        let (site, expected) = (&mut self.sites.sites[cluster], &mut self.expected[cluster]);
        let (command, after) = match expected.backups.last().filter(|_| step != Step::KillMove) {
            Some(backup) => {
                (format!("volume restore REPOSITORY --all --overwrite --backup {}", backup.id), backup.data)
            }
            None => (Site::move_command(&site.other_node()), expected.data),
        };

        let (mut process, mut last) = (site.spawn(&command), site.transfer_state());
        site::wait_for_changes(&mut process, self.random.below(9) + 1, &mut || {
            std::mem::replace(&mut last, site.transfer_state()) != last
        });
        std::thread::sleep(self.random.between(Duration::ZERO, Duration::from_millis(10)));
        if step == Step::KillNode {
            site.crash_and_restart();
        } else {
            process.kill().unwrap();
        }
        let is_success = process.wait().unwrap().success();

        // The command stops at once if the node's first answers are lost, so the cancellation may have to wait for it.
        let claim = pick(&self.random, &site::CLAIMS).unwrap();
        let output = site.run_until_success(&format!("volume cancel {claim}")).output;
        let (found, nodes) = (site.read_data(), site.volume_nodes());
        assert_eq!(nodes[0], nodes[1], "the volumes of the pod are on different nodes");

        let allowed = match () {
            () if is_success || output.contains("with its new data") => vec![after],
            () if output.contains("that it had before") => vec![expected.data],
            () => vec![expected.data, after],
        };
        assert!(allowed.contains(&found), "the volumes have {found:?} instead of one of {allowed:?}");
        (expected.data, expected.replaced) = (found, None);
        match () {
            () if output.contains("with its new data") => "completed by cancel",
            () if output.contains("that it had before") => "aborted by cancel",
            () => "outside the transaction",
        }
    }

    /// Deletes, empties or changes a file of the repository.
    fn damage(&mut self, cluster: usize) -> &'static str {
        let directory = pick(&self.random, &["data", "data", "index", "snapshots"]).unwrap();
        let Some(file) = pick(&self.random, &files_below(&self.sites.repository().join(directory))).cloned() else {
            return "nothing";
        };
        let kind = *pick(&self.random, &["deleted", "deleted", "emptied", "changed"]).unwrap();
        println!("{} is {kind}", file.display());

        let mut content = fs::read(&file).unwrap();
        match (kind, content.len() / 2) {
            ("deleted", _) => fs::remove_file(&file).unwrap(),
            ("changed", middle @ 1..) => {
                content[middle] ^= 1;
                fs::write(&file, content).unwrap();
            }
            _ => fs::write(&file, "").unwrap(),
        }
        self.expected.iter_mut().flat_map(|it| &mut it.backups).for_each(|backup| backup.is_safe = false);

        // No backup reads the data that it refers to, so only a check can notice a changed byte.
        if kind == "changed" {
            assert!(!self.site(cluster).run("volume check REPOSITORY --read-data").is_success || *directory == "data");
            self.site(cluster).run("volume check REPOSITORY --read-data --repair");
        }
        kind
    }
}

/// Runs the given steps, and then random ones.
fn run(seed: u64, first: &[(usize, Step)], random_steps: u64) {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let first = if setting("BACKUP_SEED").is_some() { &[] } else { first };
    let (seed, random_steps) =
        (setting("BACKUP_SEED").unwrap_or(seed), setting("BACKUP_STEPS").unwrap_or(random_steps));
    println!("BACKUP_SEED={seed}");

    let (random, counts) = (Random::seeded(seed), BTreeMap::new());
    let mut run = Run { sites: Sites::start(), expected: Default::default(), random, writes: 0, counts };
    let weighted: Vec<Step> = STEPS.iter().flat_map(|(step, weight)| [*step].repeat(*weight)).collect();
    for (cluster, step) in [(0, Step::Write), (1, Step::Write)].iter().chain(first) {
        run.step(*cluster, *step);
    }
    for _ in 0..random_steps {
        run.step(usize::from(run.random.below(3) == 0), *pick(&run.random, &weighted).unwrap());
    }
    println!("{:#?}", run.counts);
}

#[test]
fn volumes_have_the_data_of_the_backup_after_a_success_and_their_own_after_a_failure() {
    use Step::{Backup, DeleteVolume, KillMove, KillRestore, Restore, Undo, Write};
    // A short run cannot leave it to chance that the clusters get in each other's way.
    run(
        1,
        &[
            (0, Backup),
            (1, Backup),
            (0, Write),
            (0, Restore),
            (0, Undo),
            (0, KillRestore),
            (0, KillMove),
            (1, DeleteVolume),
            (1, Restore),
        ],
        6,
    );
}

mod extended {
    #[test]
    fn first_long_sequence() {
        super::run(2, &[], 150);
    }

    #[test]
    fn second_long_sequence() {
        super::run(3, &[], 150);
    }
}
