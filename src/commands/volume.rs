//! `volume`: lists backups, restores volumes from them, and moves volumes between nodes.

mod claims;
pub(super) mod objects;
mod placement;
mod restore;
mod selection;
mod transfer;

use std::path::Path;

use anyhow::Context;
use api::storage::TransferKind;
use backup_repository::{Backup, Repository};
use cli::arguments::{CancelTransfer, KubeContext, ListBackups, MoveVolume, Target};
use cli::output;
use cli::progress::{Progress, Step, format_bytes};
use runtime_contract::privileges::Privileges;
use tokio::runtime::Handle;
use volume_transfer::{Entry, Item, Session, Time, VolumeId, VolumeState};

pub(crate) use self::restore::restore;
use self::transfer::ClaimVolume;
use crate::roles::backup::cluster::{Cluster, StorageNode, background_runtime};
use crate::roles::backup::encryption::Passphrase;
use crate::roles::backup::inventory::{Outcome, claim_name};
use crate::roles::backup::location::RepositoryLocation;
use crate::roles::settings;

/// Connects to the cluster of a command.
pub(super) fn connect(target: &Target, context: &KubeContext, privileges: Privileges) -> anyhow::Result<Cluster> {
    let local = settings::default_data_dir(privileges).ok().map(|dir| dir.join("kubeconfig"));
    Cluster::connect(cli::connect_in(target, context, local.as_deref()))
}

/// Opens the repository that an argument names.
pub(super) fn open_repository(
    argument: &Path,
    passphrase: &Passphrase,
    runtime: &Handle,
) -> anyhow::Result<Repository> {
    Ok(Repository::open(RepositoryLocation::parse(argument)?.storage(runtime)?, passphrase.text()?)?)
}

/// Returns the backup with an ID, or else all backups with the newest first. The result is never empty.
pub(super) fn find_backups(repository: &Repository, id: Option<&str>) -> anyhow::Result<Vec<Backup>> {
    let mut backups = repository.backups();
    backups.retain(|backup| id.is_none_or(|id| backup.id == id));

    let which = id.map(|id| format!(" {id}: `bireme volume backups` lists the IDs")).unwrap_or_default();
    anyhow::ensure!(!backups.is_empty(), "{} has no backup{which}", repository.location());
    Ok(backups)
}

/// Returns the time of a backup, to the second.
pub(super) fn format_time(backup: &Backup) -> String {
    format!("{:.0}", backup.time)
}

/// Lists the backups in a repository, or the volumes of one.
pub(crate) fn list_backups(options: &ListBackups) -> anyhow::Result<()> {
    let (passphrase, runtime) = (Passphrase::read(&options.passphrase_file)?, background_runtime()?);
    let mut repository = open_repository(&options.repository, &passphrase, runtime.handle())?;
    let backups = find_backups(&repository, options.backup.as_deref())?;
    let header = |titles: &str| titles.split(' ').map(str::to_owned).collect::<Vec<_>>();

    let mut rows = Vec::new();
    if let (Some(_), [backup]) = (&options.backup, backups.as_slice()) {
        rows.push(header("NAME NODE SIZE STATUS"));
        for volume in selection::read_inventory(&mut repository, backup)? {
            let size = backup.volumes.iter().find(|(name, _)| *name == volume.name).map_or(0, |(_, size)| *size);
            let status = match volume.outcome {
                Outcome::Saved => "saved".to_owned(),
                Outcome::Unused => "never used".to_owned(),
                Outcome::Missed(reason) => format!("missed: {reason}"),
            };
            rows.push(vec![volume.name, volume.node, format_bytes(size), status]);
        }
    } else {
        rows.push(header("ID TIME VOLUMES SIZE MISSED"));
        rows.extend(backups.iter().map(|backup| {
            let size = format_bytes(backup.volumes.iter().map(|(_, size)| size).sum());
            vec![
                backup.id.clone(),
                format_time(backup),
                backup.volumes.len().to_string(),
                size,
                backup.missed.to_string(),
            ]
        }));
    }
    Ok(output::table(&rows).iter().try_for_each(|line| output::line(line))?)
}

/// Ends an interrupted move or restore, and deletes the copy that it has left.
pub(crate) fn cancel(options: &CancelTransfer, privileges: Privileges) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, privileges)?;
    let volume = ClaimVolume::find(&cluster, &cluster.client.namespace, &options.claim)?;
    volume.cancel(None)?;
    Ok(output::line(&format!(
        "{} is on node {}",
        claim_name(&cluster.client.namespace, &options.claim),
        volume.node()?
    ))?)
}

/// Moves the volumes of PVCs to another node.
pub(crate) fn move_volumes(options: &MoveVolume, privileges: Privileges) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, privileges)?;
    let (namespace, to) = (&cluster.client.namespace, &options.to);
    let target = cluster.node(to)?.with_context(|| format!("node {to} does not exist"))?;
    anyhow::ensure!(!target.is_cordoned, "node {to} is cordoned, so pods could not follow the volume: uncordon it");

    let volumes = options.claims.iter().map(|claim| ClaimVolume::find(&cluster, namespace, claim));
    for (claim, volume) in options.claims.iter().zip(volumes.collect::<anyhow::Result<Vec<_>>>()?) {
        let name = claim_name(namespace, claim);
        let step = Progress::new().step(&format!("moving {name}"));
        match move_volume(&cluster, &volume, &target, &step) {
            Ok(summary) => drop(step.done(&summary)),
            Err(error) => {
                step.failed();
                return Err(error.context(format!("cannot move {name}")));
            }
        }
        output::line(&format!("{name} is on node {to}"))?;
    }
    Ok(())
}

fn move_volume(
    cluster: &Cluster,
    volume: &ClaimVolume<'_>,
    target: &StorageNode,
    step: &Step,
) -> anyhow::Result<String> {
    let from = volume.node()?;
    if from == target.name {
        return volume.cancel(None).map(|()| "nothing to copy".to_owned());
    }
    let source = cluster.node(&from)?;
    let source = source.with_context(|| format!("its node {from} has been deleted: use `bireme volume restore`"))?;

    let check = |state: &VolumeState| match &state.loss {
        Some(loss) => anyhow::bail!("the volume is lost: {loss}"),
        None => Ok(()),
    };
    let mut size = 0;
    volume.replace(TransferKind::Move, target, None, &check, &mut |to, state| {
        if !state.exists {
            return send_empty_volume(to);
        }
        let from = cluster.session(&source)?;
        from.open(vec![VolumeId::Persistent(volume.name.clone())])?;
        size = volume_transfer::relay(&from, to, &|done, total| step.gauge().set_bytes(done, total))?;
        Ok(())
    })?;
    Ok(format!("{} from node {from}", format_bytes(size)))
}

/// Sends the files of a volume that no pod has used.
fn send_empty_volume(to: &Session) -> anyhow::Result<()> {
    let now = Time { seconds: seam::Seam::real().now().as_second(), nanoseconds: 0 };
    Ok(to.upload(&Item::Entry(Entry::empty_root(now)))?)
}
