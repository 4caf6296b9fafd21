//! `volume restore`: brings volumes from a backup into a running cluster.

mod plan;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use backup_repository::Backup;
use cli::arguments::RestoreVolumes;
use cli::output;
use cli::progress::Progress;
use std_ext::CollectBTree;

use self::plan::{Item, Target};
use self::workload::Restore;
use super::catalog::Catalog;
use super::namespace::{self, NamespaceRestore};
use super::placement::Placement;
use super::transfer::{ClaimVolume, VOLUMES_PATH, VolumeObject};
use super::{connect, warn};
use crate::cluster::Cluster;
use crate::encryption::Passphrase;

/// Restores the selected volumes. It continues after a workload fails, and names all volumes that were not restored.
pub fn restore(options: &RestoreVolumes, local: Option<&Path>) -> anyhow::Result<()> {
    let (cluster, passphrase) =
        (connect(&options.target, &options.context, local)?, Passphrase::read(&options.passphrase_file)?);
    let placement = Placement::new(cluster.nodes()?, &options.node)?;
    let mut catalog = Catalog::open(&options.repository, &passphrase, cluster.runtime.handle())?;
    let mut backups = catalog.choose(options.backup.as_deref(), options.from_cluster.as_deref(), Some(&cluster))?;
    if options.backup.is_none() && options.names.is_empty() {
        ignore_backups_of_unfinished_restore(&cluster, options, &mut backups)?;
    }
    let workloads = plan::workloads(options, &cluster, &placement, &mut catalog, &backups)?;

    let mut objects = None;
    if options.objects {
        // The objects must be as old as the volumes: a newer backup may be from after their deletion.
        let used = |backup: &&Backup| workloads.iter().flatten().any(|it| it.saved.backup.id == backup.id);
        let candidates = backups.iter().find(used).map_or(backups.as_slice(), std::slice::from_ref);
        let namespace = cluster.client.namespace.as_str();
        let names = [namespace, options.to_namespace.as_deref().unwrap_or(namespace)];
        let read = NamespaceRestore::read(&cluster, &mut catalog, candidates, &passphrase, names, options.dry_run)?;
        objects.insert(read).begin()?;
    } else {
        create_namespaces(&cluster, &mut catalog, &passphrase, &workloads, options.dry_run)?;
    }

    let mut restore = Restore { cluster: &cluster, catalog, placement, options, claims: Vec::new() };
    let mut failures = String::new();
    for items in &workloads {
        if let Err(error) = restore.workload(items, &Progress::new()) {
            let names: Vec<String> = items.iter().map(Item::name).collect();
            failures += &format!("\n  {}: {error:#}", names.join(", "));
        }
    }
    if workloads.is_empty() {
        output::line("the backup has no volumes to restore")?;
    }

    // Workloads must not start while one of their volumes is missing.
    let verb = if options.dry_run { "would not be" } else { "were not" };
    let note = if options.objects { ", and therefore no workloads" } else { "" };
    anyhow::ensure!(failures.is_empty(), "these volumes {verb} restored{note}:{failures}");
    objects.map_or(Ok(()), NamespaceRestore::finish)?;
    restore.claims.iter().try_for_each(ClaimVolume::finish_restore)
}

/// Leaves out the backups that have recorded the half-restored state which an interrupted run of the command has left.
fn ignore_backups_of_unfinished_restore(
    cluster: &Cluster,
    options: &RestoreVolumes,
    backups: &mut Vec<Backup>,
) -> anyhow::Result<()> {
    let namespace = options.to_namespace.as_ref().unwrap_or(&cluster.client.namespace);
    let is_selected = |it: &VolumeObject| {
        it.volume.claim.as_ref().is_some_and(|claim| options.all_namespaces || claim.namespace == *namespace)
    };
    let volumes = cluster.list(VOLUMES_PATH)?;
    let unfinished = volumes.iter().map(VolumeObject::of).filter(|it| it.is_restore_unfinished() && is_selected(it));
    let ids: BTreeSet<String> = unfinished.filter_map(|it| it.restored_from).collect_btree();
    let Some(used) = backups.iter().find(|backup| ids.contains(&backup.id)).cloned() else { return Ok(()) };

    // A backup that has all volumes may still lack objects.
    let count = backups.len();
    backups.retain(|backup| backup.time <= used.time || (backup.missed == 0 && !options.objects));
    if backups.len() < count {
        warn(&format!(
            "ignoring later backups, because a restore from backup {} is unfinished: --backup ID overrides that",
            used.id
        ));
    }
    Ok(())
}

/// Creates the missing namespaces of PVCs, with their saved labels.
fn create_namespaces(
    cluster: &Cluster,
    catalog: &mut Catalog,
    passphrase: &Passphrase,
    workloads: &[Vec<Item>],
    is_dry_run: bool,
) -> anyhow::Result<()> {
    let mut namespaces = BTreeMap::new();
    for item in workloads.iter().flatten() {
        if let Target::Claim { namespace, .. } = &item.target {
            namespaces.entry(namespace).or_insert(&item.saved);
        }
    }

    let mut views = BTreeMap::new();
    for (name, saved) in namespaces {
        if cluster.find(&namespace::namespace_path(name))?.is_some() {
            continue;
        }
        let (backup, saved_name) = (&saved.backup, saved.volume.name.split('/').nth(1).unwrap_or_default());
        if !views.contains_key(&backup.id) {
            views.insert(&backup.id, namespace::read_objects(catalog, backup, passphrase)?);
        }

        let object =
            views.get(&backup.id).map(|view| namespace::saved_namespace(view, saved_name, name)).transpose()?;
        let object =
            object.flatten().with_context(|| format!("backup {} lacks the namespace {name}: create it", backup.id))?;
        namespace::restore_namespace(cluster, &object, is_dry_run)?;
    }
    Ok(())
}
