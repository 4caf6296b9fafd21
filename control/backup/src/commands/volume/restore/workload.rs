//! Restores the volumes of one workload: all of them, or none.

use std::time::Duration;

use anyhow::Context;
use api::storage::TransferKind;
use cli::arguments::RestoreVolumes;
use cli::output;
use cli::progress::{Progress, Step, format_bytes};
use volume_transfer::{CopyRequest, Entry, Session, Staging, TransferError, VolumeId, VolumeState};

use super::plan::{Item, Target};
use crate::cluster::{Cluster, StorageNode};
use crate::commands::volume::catalog::{self, Catalog};
use crate::commands::volume::file_changes::FileChanges;
use crate::commands::volume::placement::Placement;
use crate::commands::volume::pods::PodStopper;
use crate::commands::volume::replaced::print_undo_hint;
use crate::commands::volume::selection::Selected;
use crate::commands::volume::transaction::{self, Intent, Member, Source, Transaction};
use crate::commands::volume::transfer::ClaimVolume;
use crate::commands::volume::{claims, new_id, send_empty_volume, warn};
use crate::inventory::Outcome;
use crate::volumes::report_to;

const HAS_DATA: &str = "the volume has data: pass --overwrite to replace it";

/// A destination before the restore.
struct Present<'a> {
    item: &'a Item,
    /// The node that gets the files.
    node: StorageNode,
    /// Its PersistentVolume, if it is a PVC that has one.
    claim: Option<ClaimVolume<'a>>,
    /// The place of its files, if it has a directory.
    files: Option<(StorageNode, VolumeId)>,
    has_data: bool,
    /// Whether its last restore was from the same backup. That is not recorded for Docker volumes.
    may_be_restored: bool,
    /// Whether that restore was part of a command that has not finished.
    is_unfinished: bool,
}

/// A command in progress.
pub(super) struct Restore<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) catalog: Catalog,
    pub(super) placement: Placement,
    pub(super) options: &'a RestoreVolumes,
    /// The PVCs that have the files of their backups.
    pub(super) claims: Vec<ClaimVolume<'a>>,
}

impl<'a> Restore<'a> {
    /// Restores volumes together, and prints the result.
    pub(super) fn workload(&mut self, items: &'a [Item], progress: &Progress) -> anyhow::Result<()> {
        let name_one =
            |item: &Item, error: anyhow::Error| if items.len() > 1 { error.context(item.name()) } else { error };
        let present = items.iter().map(|item| self.inspect(item).map_err(|error| name_one(item, error)));
        let present = present.collect::<anyhow::Result<Vec<_>>>()?;

        if let Some(occupied) = present.iter().find(|it| it.has_data && !self.options.overwrite) {
            return match self.earlier_results(&present)? {
                Some(lines) => self.keep_earlier_results(present, &lines),
                None => Err(name_one(occupied.item, anyhow::anyhow!(HAS_DATA))),
            };
        }
        if self.options.dry_run {
            return self.describe(&present);
        }

        let (id, names) = (new_id(), items.iter().map(Item::name).collect::<Vec<_>>());
        let keep = if self.options.overwrite { self.options.replacement.keep_replaced } else { Duration::ZERO };
        let step = progress.step(&format!("restoring {}", names.join(", ")));
        let restored = match items.first().map(|item| &item.target) {
            Some(Target::Claim { namespace, .. }) => self.replace_claims(&id, namespace, &present, keep, &step),
            _ => self.replace_docker_volumes(&id, &present, keep, &step),
        };
        if restored.is_err() {
            step.failed();
            self.remove_unfilled_copies(&present);
            return restored;
        }

        step.done("");
        for Present { item, node, .. } in &present {
            output::line(&format!("{} is on node {}, {}: {}", item.name(), node.name, origin(item), size(item)))?;
        }
        if present.iter().any(|it| it.has_data && it.files.is_some()) { print_undo_hint(&id, keep) } else { Ok(()) }
    }

    /// Deletes the PVCs that a failed rehearsal has created. They would count as lost, and fail every backup.
    fn remove_unfilled_copies(&self, present: &[Present<'_>]) {
        for it in present.iter().filter(|it| it.claim.is_none() && it.item.name() != it.item.saved.volume.name) {
            if let Target::Claim { namespace, name } = &it.item.target
                && let Err(error) = claims::remove_if_unfilled(self.cluster, namespace, name)
            {
                warn(&format!("cannot delete the empty {}: {error:#}", it.item.name()));
            }
        }
    }

    /// Looks at a destination. It changes nothing, except that it finishes a switch that was interrupted.
    fn inspect(&self, item: &'a Item) -> anyhow::Result<Present<'a>> {
        let Selected { volume: saved, backup, nodes } = &item.saved;
        if let Outcome::Missed(reason) = &saved.outcome {
            anyhow::bail!("backup {} has missed it: {reason}", backup.id);
        }

        match &item.target {
            Target::Claim { namespace, name } => {
                let claim = claims::existing(self.cluster, namespace, name)?;
                claim
                    .iter()
                    .filter(|_| !self.options.dry_run)
                    .try_for_each(|it| transaction::resolve(it, Intent::Finish).map(drop))?;
                let object = claim.as_ref().map(ClaimVolume::read).transpose()?;
                let state = claim.as_ref().map(ClaimVolume::state).transpose()?.unwrap_or_default();

                if let Some(loss) = state.loss.as_ref().filter(|_| state.has_data && !self.options.overwrite) {
                    anyhow::bail!("{loss}; or pass --overwrite");
                }

                let current = object.as_ref().map(|object| object.node());
                let node = self.placement.choose(&saved.node, current, nodes, false)?.clone();
                let holder =
                    current.filter(|_| state.exists).map(|node| self.cluster.node(node)).transpose()?.flatten();
                Ok(Present {
                    item,
                    files: holder.zip(claim.as_ref().map(ClaimVolume::id)),
                    has_data: state.has_data,
                    may_be_restored: object.as_ref().is_some_and(|it| it.restored_from.as_ref() == Some(&backup.id)),
                    is_unfinished: object.as_ref().is_some_and(|it| it.is_restore_unfinished()),
                    node,
                    claim,
                })
            }
            Target::Docker { volume, .. } => {
                let (node, id) =
                    (self.placement.choose(&saved.node, None, nodes, true)?, VolumeId::Docker(volume.name.clone()));
                let state = self.cluster.session(node)?.inspect_docker_volume(&volume.name)?;
                let files = state.exists.then(|| (node.clone(), id));
                let has_data = state.has_data;
                Ok(Present {
                    item,
                    node: node.clone(),
                    claim: None,
                    files,
                    has_data,
                    may_be_restored: true,
                    is_unfinished: false,
                })
            }
        }
    }

    fn list_files(&self, files: Option<&(StorageNode, VolumeId)>) -> anyhow::Result<Vec<Entry>> {
        let Some((node, volume)) = files else { return Ok(Vec::new()) };
        let session = self.cluster.session(node)?;
        session.open(vec![volume.clone()])?;
        Ok(session.scan(0)?)
    }

    fn file_changes(&mut self, present: &Present<'_>) -> anyhow::Result<FileChanges> {
        let Selected { volume, backup, .. } = &present.item.saved;
        let saved = match volume.outcome {
            Outcome::Saved => self.catalog.repository.list_volume(backup, &volume.name)?,
            Outcome::Unused | Outcome::Missed(_) => Vec::new(),
        };
        Ok(FileChanges::between(&self.list_files(present.files.as_ref())?, &saved))
    }

    /// If an earlier run of the command has restored all the volumes, returns a line about each.
    fn earlier_results(&mut self, present: &[Present<'_>]) -> anyhow::Result<Option<Vec<String>>> {
        let mut lines = Vec::new();
        for it in present {
            let is_in_place = it.files.as_ref().is_some_and(|(node, _)| node.name == it.node.name);
            let state = match () {
                () if !it.may_be_restored || !is_in_place => return Ok(None),
                () if it.is_unfinished && it.has_data => "an earlier run of this command has restored it",
                () if self.file_changes(it)?.is_empty() => "its files have the same names, sizes and times as those",
                () => return Ok(None),
            };
            lines.push(format!(
                "{} on node {} is left as it is: {state} {}",
                it.item.name(),
                it.node.name,
                origin(it.item)
            ));
        }
        Ok(Some(lines))
    }

    fn keep_earlier_results(&mut self, present: Vec<Present<'a>>, lines: &[String]) -> anyhow::Result<()> {
        for claim in present.into_iter().filter_map(|it| it.claim).filter(|_| !self.options.dry_run) {
            transaction::resolve(&claim, Intent::Cancel)?;
            claims::update_default_store(&claim, false)?;
            self.claims.push(claim);
        }
        Ok(lines.iter().try_for_each(|line| output::line(line))?)
    }

    /// Prints what the restore would change.
    fn describe(&mut self, present: &[Present<'_>]) -> anyhow::Result<()> {
        let members = present.iter().filter_map(|it| Some(Member::new(it.claim.clone()?, &it.node, None)));
        let members: Vec<Member<'_>> = members.collect();
        let pods = members.first().map(|first| self.stopper(&first.volume.namespace).check(&members)).transpose()?;

        for it in present {
            let Present { item, node, .. } = it;
            if let Target::Docker { volume, .. } = &item.target {
                let is_in_use = self.cluster.session(node)?.inspect_docker_volume(&volume.name)?.is_in_use;
                anyhow::ensure!(!is_in_use, "a container uses {}: stop it first", item.name());
            }
            item.claim_and_volume().iter().try_for_each(|(claim, _)| claims::check_admission(self.cluster, claim))?;

            let verb = match (it.has_data, it.claim.is_some() || it.files.is_some()) {
                (true, _) => "replaced",
                (false, true) => "restored",
                (false, false) => "created",
            };
            let (size, changes) = (size(item), self.file_changes(it)?);
            output::line(&format!(
                "{} would be {verb} on node {}, {}: {size}; files: {changes}",
                item.name(),
                node.name,
                origin(item)
            ))?;
        }
        Ok(pods.iter().flatten().try_for_each(|pod| output::line(&format!("pod {pod} would be restarted")))?)
    }

    fn stopper(&self, namespace: &str) -> PodStopper<'a> {
        PodStopper::new(self.cluster, namespace, self.options.replacement.disable_eviction)
    }

    fn replace_claims(
        &mut self,
        id: &str,
        namespace: &str,
        present: &[Present<'_>],
        keep: Duration,
        step: &Step,
    ) -> anyhow::Result<()> {
        let mut members = Vec::new();
        for Present { item, node, .. } in present {
            let (claim, volume) = item.claim_and_volume().with_context(|| format!("{} is not a PVC", item.name()))?;
            let volume = claims::ensure(self.cluster, &claim, volume, node)?;
            members.push(Member::new(volume, node, Some(item.saved.backup.id.clone())));
        }

        let (overwrite, stopper) = (self.options.overwrite, self.stopper(namespace));
        let check =
            |state: &VolumeState| if overwrite || !state.has_data { Ok(()) } else { Err(anyhow::anyhow!(HAS_DATA)) };
        let mut fill = |position: usize, session: &Session| {
            upload(&mut self.catalog, &present[position].item.saved, session, step)
        };
        // A pod must not begin to fill an empty volume that is about to be restored.
        let source = if present.iter().all(|it| it.has_data) {
            Source::BeforeStop(&mut fill)
        } else {
            Source::AfterStop(&mut fill)
        };
        let transaction = Transaction { id: id.to_owned(), kind: TransferKind::Restore, members, keep, stopper };
        transaction.run(&check, source)?;

        for (Member { volume, .. }, it) in transaction.members.into_iter().zip(present) {
            claims::update_default_store(&volume, it.item.saved.volume.outcome == Outcome::Unused)?;
            self.claims.push(volume);
        }
        Ok(())
    }

    /// The volumes of a container or a project are on one node, which switches them itself.
    fn replace_docker_volumes(
        &mut self,
        id: &str,
        present: &[Present<'_>],
        keep: Duration,
        step: &Step,
    ) -> anyhow::Result<()> {
        let Some(node) = present.first().map(|first| &first.node) else { return Ok(()) };
        let copy = |it: &Present<'_>| match &it.item.target {
            Target::Docker { volume, .. } if it.node == *node => Ok((volume.clone(), new_id())),
            _ => Err(anyhow::anyhow!("{} is not a Docker volume of node {}", it.item.name(), node.name)),
        };
        let volumes = present.iter().map(copy).collect::<anyhow::Result<Vec<_>>>()?;
        let delete_staged = || {
            let session = self.cluster.session(node)?;
            let mut ids = volumes.iter().map(|(volume, _)| VolumeId::Docker(volume.name.clone()));
            anyhow::Ok(ids.try_for_each(|id| session.change_copies(CopyRequest::DeleteStaged(id)))?)
        };
        delete_staged()?;

        let mut attempt = || {
            let session = self.cluster.session(node)?;
            for ((volume, copy), it) in volumes.iter().zip(present) {
                let staging =
                    Staging { id: copy.clone(), volume: VolumeId::Docker(volume.name.clone()), is_restore: true };
                session.begin_upload(staging)?;
                upload(&mut self.catalog, &it.item.saved, &session, step)?;
                session.finish_upload()?;
            }
            let retention = self.options.overwrite.then(|| transaction::retention(id, volumes.len(), keep));
            match session.change_copies(CopyRequest::Install { volumes: volumes.clone(), retention }) {
                Err(error @ TransferError::Connection(_)) => Err(error)
                    .context("the volumes have all their former data or, if the switch had begun, all their new data"),
                installed => Ok(installed?),
            }
        };
        // A node that does not answer deletes the staged copies later.
        attempt().inspect_err(|_| drop(delete_staged()))
    }
}

fn size(Item { saved, .. }: &Item) -> String {
    format_bytes(saved.backup.volumes.iter().find(|(name, _)| *name == saved.volume.name).map_or(0, |(_, size)| *size))
}

/// Names the backup of a volume, and its name there if that is another one.
fn origin(item: &Item) -> String {
    let Selected { volume, backup, .. } = &item.saved;
    let source = if volume.name == item.name() { String::new() } else { format!("{} in ", volume.name) };
    let note = if volume.outcome == Outcome::Unused { ", in which it had never been used" } else { "" };
    format!("from {source}{}{note}", catalog::describe(backup))
}

fn upload(catalog: &mut Catalog, saved: &Selected, session: &Session, step: &Step) -> anyhow::Result<()> {
    if saved.volume.outcome == Outcome::Unused {
        return send_empty_volume(session);
    }
    let mut send = |item| session.upload(&item);
    Ok(catalog.repository.read_volume(&saved.backup, &saved.volume.name, &mut send, &report_to(step))?)
}
