//! `volume restore`: brings volumes from a backup into a running cluster.

use std::collections::BTreeMap;

use api::json::text;
use api::storage::{NODE_LABEL, RESTORED_FROM_ANNOTATION, TransferKind};
use backup_repository::{Backup, Repository};
use cli::arguments::RestoreVolumes;
use cli::output;
use cli::progress::{Progress, Step};
use runtime_contract::privileges::Privileges;
use serde_json::Value;
use volume_transfer::{Destination, DockerVolume, Session, VolumeState};

use super::placement::Placement;
use super::selection::{self, Selected};
use super::transfer::{claims_path, volume_path};
use super::{claims, connect, find_backups, format_time, objects, open_repository, send_empty_volume};
use crate::roles::backup::cluster::Cluster;
use crate::roles::backup::encryption::Passphrase;
use crate::roles::backup::inventory::{Definition, Outcome, claim_name};
use crate::roles::backup::volumes::report_to;

/// Restores the selected volumes. It continues after one fails, and names all that did.
pub(crate) fn restore(options: &RestoreVolumes, privileges: Privileges) -> anyhow::Result<()> {
    let (cluster, passphrase) =
        (connect(&options.target, &options.context, privileges)?, Passphrase::read(&options.passphrase_file)?);
    let placement = Placement::new(cluster.nodes()?, &options.node)?;
    let mut repository = open_repository(&options.repository, &passphrase, cluster.runtime.handle())?;
    let backups = find_backups(&repository, options.backup.as_deref())?;
    let (namespace, progress) = (&cluster.client.namespace, Progress::new());

    let selected = select(options, namespace, &mut repository, &backups)?;
    // The objects must be as old as the volumes: a newer backup may be from after their deletion.
    let candidates = selected.iter().map(|it| &it.backup).max_by_key(|backup| backup.time);
    let candidates = candidates.map_or(backups.as_slice(), std::slice::from_ref);
    let objects =
        options.objects.then(|| objects::read(&mut repository, candidates, &passphrase, namespace)).transpose()?;
    objects.iter().try_for_each(|objects| objects.create_namespace(&cluster))?;

    let mut restore = Restore { cluster: &cluster, repository, placement, overwrite: options.overwrite };
    let mut failures = String::new();
    for selected in &selected {
        let (name, backup) = (&selected.volume.name, &selected.backup);
        let step = progress.step(&format!("restoring {name}"));
        match restore.volume(selected, &step) {
            Ok(node) => {
                step.done("");
                output::line(&format!(
                    "{name} is on node {node}, from backup {} of {}",
                    backup.id,
                    format_time(backup)
                ))?;
            }
            Err(error) => {
                step.failed();
                failures += &format!("\n  {name}: {error:#}");
            }
        }
    }

    // Workloads must not start while one of their volumes is missing.
    let note = if options.objects { ", and therefore no objects" } else { "" };
    anyhow::ensure!(failures.is_empty(), "these volumes were not restored{note}:{failures}");
    objects.map_or(Ok(()), |objects| objects.create_missing(&cluster))
}

fn select(
    options: &RestoreVolumes,
    namespace: &str,
    repository: &mut Repository,
    backups: &[Backup],
) -> anyhow::Result<Vec<Selected>> {
    let qualify = |name: &String| if name.contains('/') { name.clone() } else { claim_name(namespace, name) };
    let patterns = match (options.all_namespaces, options.all) {
        (true, _) => vec!["*".to_owned()],
        (false, true) => vec![claim_name(namespace, "*")],
        (false, false) => options.names.iter().map(qualify).collect(),
    };

    let mut selected = BTreeMap::new();
    for pattern in patterns {
        let found = selection::select(backups, &mut |backup| selection::read_inventory(repository, backup), &pattern)?;
        anyhow::ensure!(
            !found.is_empty() || options.objects || options.all_namespaces,
            "no backup has {pattern}: `bireme volume backups --backup ID` lists the volumes of one"
        );
        selected.extend(found.into_iter().map(|found| (found.volume.name.clone(), found)));
    }
    Ok(selected.into_values().collect())
}

struct Restore<'a> {
    cluster: &'a Cluster,
    repository: Repository,
    placement: Placement,
    overwrite: bool,
}

impl Restore<'_> {
    /// Restores a volume, and returns the name of its node.
    fn volume(&mut self, selected: &Selected, step: &Step) -> anyhow::Result<String> {
        let Selected { volume, backup, nodes } = selected;
        if let Outcome::Missed(reason) = &volume.outcome {
            anyhow::bail!("backup {} has missed it: {reason}", backup.id);
        }

        match &volume.definition {
            Definition::Claim { claim, volume } => self.claim(selected, claim, volume, step),
            Definition::Docker { name, labels } => {
                let node = self.placement.choose(&volume.node, None, nodes, true)?;
                let session = self.cluster.session(node)?;
                let volume = DockerVolume { name: name.clone(), labels: labels.clone(), ..DockerVolume::default() };

                session.begin_upload(Destination::Docker { volume, overwrite: self.overwrite })?;
                upload(&mut self.repository, selected, &session, step)?;
                session.finish_upload()?;
                Ok(node.name.clone())
            }
        }
    }

    fn claim(&mut self, selected: &Selected, claim: &Value, saved: &Value, step: &Step) -> anyhow::Result<String> {
        let current = self.current_volume(claim)?;
        let current_node = current["metadata"]["labels"][NODE_LABEL].as_str();
        let node = self.placement.choose(&selected.volume.node, current_node, &selected.nodes, false)?;
        let volume = claims::ensure(self.cluster, claim, saved, node)?;

        // A repeated command continues after the volumes that it has restored, unless they have been lost again.
        let (backup, overwrite) = (selected.backup.id.as_str(), self.overwrite);
        if !overwrite
            && current["metadata"]["annotations"][RESTORED_FROM_ANNOTATION] == backup
            && volume.state()?.exists
        {
            volume.cancel(None)?;
        } else {
            let check = |state: &VolumeState| {
                anyhow::ensure!(overwrite || !state.has_data, "the volume has data: pass --overwrite to replace it");
                Ok(())
            };
            let mut fill = |session: &Session, _: &VolumeState| upload(&mut self.repository, selected, session, step);
            volume.replace(TransferKind::Restore, node, Some(backup), &check, &mut fill)?;
        }

        claims::update_default_store(&volume)?;
        volume.node()
    }

    /// Returns the PersistentVolume that a saved PVC has in the cluster, or null.
    fn current_volume(&self, saved: &Value) -> anyhow::Result<Value> {
        let path = format!("{}/{}", claims_path(text(saved, "/metadata/namespace")), text(saved, "/metadata/name"));
        let claim = self.cluster.find(&path)?.unwrap_or_default();
        match text(&claim, "/spec/volumeName") {
            "" => Ok(Value::Null),
            name => Ok(self.cluster.find(&volume_path(name))?.unwrap_or_default()),
        }
    }
}

fn upload(repository: &mut Repository, selected: &Selected, session: &Session, step: &Step) -> anyhow::Result<()> {
    if selected.volume.outcome == Outcome::Unused {
        return send_empty_volume(session);
    }
    let mut send = |item| session.upload(&item);
    Ok(repository.read_volume(&selected.backup, &selected.volume.name, &mut send, &report_to(step))?)
}
