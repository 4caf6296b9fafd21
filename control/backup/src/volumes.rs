//! Takes a backup with volumes: the control plane first, then each group of volumes from its node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Cursor, Read};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use api::json::text;
use backup_repository::{Access, BackupWriter, Pass, ProgressCallback, Repository, RetentionReport, VolumeCopy};
use cli::progress::{Progress, Step, format_bytes};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;
use volume_transfer::{CaptureReport, DockerVolume, Entry, Session};

use super::cluster::{Cluster, StorageNode};
use super::default_store;
use super::encryption::{FileKey, Passphrase};
use super::file::describe;
use super::inventory::{self, CLUSTER_FILE, CLUSTER_KEY_FILE, Definition, INVENTORY_FILE, Outcome, Plan, SavedVolume};
use super::lineage;
use super::location::RepositoryLocation;
use super::time_limits::TimeLimits;
use super::users;

/// A live pass that takes longer than this is repeated, so that fewer changes are left for the freeze.
const SHORT_PASS: Duration = Duration::from_secs(30);
const LIVE_PASSES_MAX: usize = 3;

/// The settings of a backup with volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeBackup {
    pub(crate) location: RepositoryLocation,
    pub(crate) passphrase_file: PathBuf,
    /// Patterns of the volumes to leave out.
    pub(crate) excluded: Vec<String>,
    /// Number of backups to keep; `None` keeps all.
    pub(crate) retention: Option<NonZeroUsize>,
}

impl VolumeBackup {
    /// Takes the backup, and returns its warnings and a last line that describes it. One that misses a volume is stored, but
    /// is an error.
    pub(crate) fn run(&self, cluster: &Cluster, progress: &Progress) -> anyhow::Result<String> {
        let passphrase = Passphrase::read(&self.passphrase_file)?;
        let (storage, secret) = (self.location.storage(cluster.runtime.handle())?, passphrase.text()?);

        // Both threads derive keys from the passphrase, which is slow by design.
        let (objects, repository) = std::thread::scope(|scope| {
            let on_wait = |line: &str| progress.print_line(line);
            let opening = scope.spawn(move || Repository::open_with(storage, secret, Access::Create, &on_wait));
            let objects = lineage::download_objects(cluster, &passphrase, progress).and_then(|(objects, lineage)| {
                let key = FileKey::derive(File::open(objects.path())?, &passphrase)?.0;
                Ok((objects, key, lineage))
            });
            (objects, opening.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        let ((objects, key, lineage), mut repository) = (objects?, repository?);

        let nodes = cluster.nodes()?;
        let plan = self.plan(cluster, &nodes)?;
        plan.skipped.iter().for_each(|(name, reason)| progress.print_line(&format!("skipping {name}: {reason}")));

        let mut writer = repository.begin_backup();
        let volumes = save_groups(cluster, &nodes, &mut writer, plan.into_groups(), progress)?;

        let missed = missed_lines(&volumes);
        let (file, inventory) = (File::open(objects.path())?, inventory::encode(&volumes, &lineage));
        let files: Vec<(&str, u64, Box<dyn Read + Send>)> = vec![
            (CLUSTER_FILE, file.metadata()?.len(), Box::new(file)),
            (CLUSTER_KEY_FILE, key.len() as u64, Box::new(Cursor::new(key))),
            (INVENTORY_FILE, inventory.len() as u64, Box::new(Cursor::new(inventory))),
        ];
        let cluster_id = lineage::cluster_id(&objects.manifest);
        let id = writer.commit(&cluster_id, missed.len(), files)?;
        lineage.note_repository(cluster, &repository.id(), progress);

        let name = format!("backup {id} in {}", repository.location());
        let expired = self.retention.map(|keep| repository.expire(&cluster_id, keep)).transpose();
        let notes = note_lines(&repository, expired.as_ref().ok().and_then(Option::as_ref));
        if !missed.is_empty() || expired.is_err() {
            notes.lines().for_each(|line| progress.print_line(line));
        }
        anyhow::ensure!(missed.is_empty(), "{name} is incomplete, because it lacks these volumes:{}", missed.concat());
        expired.with_context(|| format!("{name} is complete, but old backups were not deleted"))?;

        let plural = if volumes.len() == 1 { "" } else { "s" };
        Ok(format!("{notes}{name}: {} volume{plural} and {}", volumes.len(), describe(&objects.manifest)))
    }

    fn plan(&self, cluster: &Cluster, nodes: &[StorageNode]) -> anyhow::Result<Plan> {
        let mut plan = Plan::default();
        // Volumes are listed after claims, so that each bound claim finds its volume.
        let claims = cluster.list("/api/v1/persistentvolumeclaims")?;
        plan.add_claims(&claims, &cluster.list("/api/v1/persistentvolumes")?, &self.excluded);
        plan.users.add_workloads(
            cluster,
            None,
            &plan.volumes.iter().map(|volume| volume.name.clone()).collect_btree(),
        )?;

        for node in nodes.iter().filter(|node| node.has_docker) {
            let all = format!("docker/{}/*", node.name);
            if self.excluded.iter().any(|pattern| inventory::matches(pattern, &all)) {
                plan.skipped.push((all, "it is excluded"));
                continue;
            }
            match cluster.session(node).and_then(|session| Ok(session.docker_volumes()?)) {
                Ok(volumes) => plan.add_docker_volumes(&node.name, volumes, &self.excluded),
                Err(error) => {
                    let unknown = DockerVolume { name: "*".to_owned(), ..DockerVolume::default() };
                    let missed = SavedVolume::docker(&node.name, unknown, Outcome::Missed(format!("{error:#}")));
                    plan.volumes.push(missed);
                }
            }
        }
        Ok(plan)
    }
}

/// Returns a line for each warning about the repository, and for each thing that retention has kept.
fn note_lines(repository: &Repository, retention: Option<&RetentionReport>) -> String {
    let warnings = repository.warnings().into_iter().map(|warning| format!("warning: {warning}"));
    warnings.chain(retention.into_iter().flat_map(RetentionReport::notes)).map(|line| line + "\n").collect()
}

fn missed_lines(volumes: &[SavedVolume]) -> Vec<String> {
    let line = |volume: &SavedVolume| match &volume.outcome {
        Outcome::Missed(reason) => Some(format!("\n  {}: {reason}", volume.name)),
        Outcome::Saved | Outcome::Unused => None,
    };
    volumes.iter().filter_map(line).collect()
}

/// Returns a callback that shows transferred bytes in a step.
pub(crate) fn report_to(step: &Step) -> ProgressCallback {
    let gauge = step.gauge();
    Arc::new(move |done, total| gauge.set_bytes(done, total))
}

/// Saves each group within the time limit of its namespace, and returns all volumes with their outcomes.
fn save_groups(
    cluster: &Cluster,
    nodes: &[StorageNode],
    writer: &mut BackupWriter<'_>,
    groups: Vec<Vec<SavedVolume>>,
    progress: &Progress,
) -> anyhow::Result<Vec<SavedVolume>> {
    let namespaces = cluster.list_as("/api/v1/namespaces")?;
    let due = groups.iter().flatten().filter(|volume| volume.outcome == Outcome::Saved);
    let mut limits = TimeLimits::new(namespaces, due.map(|volume| volume.name.as_str()));

    let (mut volumes, mut captured) = (Vec::new(), BTreeMap::new());
    for group in groups {
        let number = group.first().and_then(|first| first.group);
        volumes.extend(save_group(cluster, nodes, writer, group, &mut limits, progress));
        captured.extend(number.map(|number| (number, seam::Seam::real().now())));
    }

    inventory::miss_volumes_of_new_pods(&mut volumes, &users::pods_with_several_claims(cluster)?, &captured);
    Ok(volumes)
}

/// Saves volumes that share their users, and returns them with their outcomes.
fn save_group(
    cluster: &Cluster,
    nodes: &[StorageNode],
    writer: &mut BackupWriter<'_>,
    group: Vec<SavedVolume>,
    limits: &mut TimeLimits,
    progress: &Progress,
) -> Vec<SavedVolume> {
    let (mut due, others): (Vec<_>, Vec<_>) = group.into_iter().partition(|volume| volume.outcome == Outcome::Saved);

    while let Some(first) = due.first() {
        let step = progress.step(&due.iter().map(|volume| volume.name.as_str()).collect::<Vec<_>>().join(", "));
        let node = nodes.iter().find(|node| node.name == first.node);
        let node = node.with_context(|| format!("its node {} has been deleted", first.node));
        let mut capture = |session: &Session| {
            let started = Instant::now();
            session
                .set_deadline(limits.remaining(&first.name)?.and_then(|remaining| started.checked_add(remaining)))?;
            let report = session.capture();
            limits.spend(&first.name, started.elapsed());
            session.set_deadline(None)?;
            // The end of the time looks like a broken connection.
            report.map_err(|error| limits.remaining(&first.name).err().unwrap_or_else(|| error.into()))
        };
        let copied = node.and_then(|node| copy_volumes(cluster, node, writer, &due, &mut capture, &step));

        let error = match copied {
            Ok(summary) => {
                step.done(&summary);
                break;
            }
            Err(error) => error,
        };
        step.failed();

        // A volume that its owner has deleted meanwhile is not missed.
        let count = due.len();
        due.retain(|volume| !was_deleted(cluster, nodes, volume).unwrap_or(false));
        if due.len() == count {
            due.iter_mut().for_each(|volume| volume.outcome = Outcome::Missed(format!("{error:#}")));
            break;
        }
    }
    [due, others].concat()
}

fn was_deleted(cluster: &Cluster, nodes: &[StorageNode], volume: &SavedVolume) -> anyhow::Result<bool> {
    match &volume.definition {
        Definition::Claim { claim, .. } => {
            let (namespace, name) = (text(claim, "/metadata/namespace"), text(claim, "/metadata/name"));
            let current = cluster.find(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}"))?;
            Ok(current.is_none_or(|current| current["metadata"]["uid"] != claim["metadata"]["uid"]))
        }
        Definition::Docker { name, .. } => {
            let Some(node) = nodes.iter().find(|node| node.name == volume.node) else { return Ok(false) };
            Ok(cluster.session(node)?.docker_volumes()?.iter().all(|current| current.name != *name))
        }
    }
}

/// Copies volumes while they are in use, captures them together, and copies the last changes. Returns a summary.
fn copy_volumes(
    cluster: &Cluster,
    node: &StorageNode,
    writer: &mut BackupWriter<'_>,
    volumes: &[SavedVolume],
    capture: &mut dyn FnMut(&Session) -> anyhow::Result<CaptureReport>,
    step: &Step,
) -> anyhow::Result<String> {
    let session = &cluster.session(node)?;
    let checked = |position: usize, listing: Vec<Entry>| {
        default_store::check(cluster, &volumes[position], &listing).map(|()| listing)
    };
    session.open(volumes.iter().map(SavedVolume::id).collect())?;
    let begin =
        |(position, volume): (usize, &SavedVolume)| writer.begin_volume(&volume.name, position).with_uid(volume.uid());
    let mut copies: Vec<VolumeCopy> = volumes.iter().enumerate().map(begin).collect();

    for _ in 0..LIVE_PASSES_MAX {
        let started = Instant::now();
        for (position, copy) in copies.iter_mut().enumerate() {
            writer.copy(copy, session, checked(position, session.scan(position)?)?, Pass::Live, report_to(step))?;
        }
        if started.elapsed() < SHORT_PASS {
            break;
        }
    }

    let report = capture(session)?;
    for (position, copy) in copies.iter_mut().enumerate() {
        if report.has_changes.get(position) != Some(&false) {
            writer.copy(copy, session, checked(position, session.list(position)?)?, Pass::Captured, report_to(step))?;
        }
    }
    writer.finish_volumes(&copies)?;

    let (size, added) = copies.iter().map(VolumeCopy::sizes).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    let freeze = report.frozen_ms.map(|duration| format!(", frozen for {duration} ms")).unwrap_or_default();
    Ok(format!("{}, {} added{freeze}", format_bytes(size), format_bytes(added)))
}
