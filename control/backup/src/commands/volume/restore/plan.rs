//! Decides which volumes a restore takes from which backups, where they go, and which of them change together.

use std::collections::{BTreeMap, BTreeSet};

use backup_repository::Backup;
use cli::arguments::RestoreVolumes;
use serde_json::{Value, json};
use std_ext::CollectBTree;
use volume_transfer::DockerVolume;

use crate::cluster::Cluster;
use crate::commands::volume::catalog::Catalog;
use crate::commands::volume::placement::Placement;
use crate::commands::volume::selection::{self, Selected};
use crate::commands::volume::warn;
use crate::inventory::{Definition, SavedVolume, claim_name, group_by_users, matches};
use crate::users::{COMPOSE_PROJECT, Users};

/// The volume that gets the files.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Claim { namespace: String, name: String },
    Docker { node: String, volume: DockerVolume },
}

/// A saved volume with its destination.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) saved: Selected,
    pub(super) target: Target,
}

impl Item {
    fn new(saved: Selected, options: &RestoreVolumes, placement: &Placement) -> anyhow::Result<Self> {
        let rename = |name: &str| options.to_name.as_deref().unwrap_or(name).to_owned();
        let target = match &saved.volume.definition {
            Definition::Claim { claim, .. } => {
                let claim = api::storage::Claim::of(claim);
                let namespace = options.to_namespace.clone().unwrap_or(claim.namespace);
                Target::Claim { namespace, name: rename(&claim.name) }
            }
            Definition::Docker { name, labels } => {
                anyhow::ensure!(options.to_namespace.is_none(), "Docker volumes have no namespace: use --to-name");
                let mut volume = DockerVolume { name: rename(name), labels: labels.clone(), ..DockerVolume::default() };
                // `docker compose down --volumes` would delete a copy that has the project's label.
                volume.labels.retain(|label, _| options.to_name.is_none() || label != COMPOSE_PROJECT);
                // Without a suitable node, only this volume's workload fails later.
                let node = placement.choose(&saved.volume.node, None, &saved.nodes, true);
                Target::Docker { node: node.map_or(&saved.volume.node, |node| &node.name).clone(), volume }
            }
        };
        Ok(Self { saved, target })
    }

    /// Returns the saved PVC with the name of the destination, and its saved PersistentVolume.
    pub(super) fn claim_and_volume(&self) -> Option<(Value, &Value)> {
        let (Definition::Claim { claim, volume }, Target::Claim { namespace, name }) =
            (&self.saved.volume.definition, &self.target)
        else {
            return None;
        };
        let mut claim = claim.clone();
        (claim["metadata"]["namespace"], claim["metadata"]["name"]) = (json!(namespace), json!(name));
        Some((claim, volume))
    }

    /// Returns the name of the destination, in the form that backups use.
    pub(super) fn name(&self) -> String {
        match &self.target {
            Target::Claim { namespace, name } => claim_name(namespace, name),
            Target::Docker { node, volume } => format!("docker/{node}/{}", volume.name),
        }
    }
}

/// Returns the volumes to restore, in groups that change together.
pub(super) fn workloads(
    options: &RestoreVolumes,
    cluster: &Cluster,
    placement: &Placement,
    catalog: &mut Catalog,
    backups: &[Backup],
) -> anyhow::Result<Vec<Vec<Item>>> {
    let selected = select(options, &cluster.client.namespace, catalog, backups)?;
    anyhow::ensure!(options.to_name.is_none() || selected.len() == 1, "--to-name needs exactly one volume");
    let items = selected.into_iter().map(|saved| Item::new(saved, options, placement));
    let mut items = items.collect::<anyhow::Result<Vec<_>>>()?;

    let mut sources = BTreeMap::new();
    for item in &items {
        if let Some(other) = sources.insert(item.name(), &item.saved.volume.name) {
            anyhow::bail!(
                "both {other} and {} would be restored to {}: use --node or --to-name",
                item.saved.volume.name,
                item.name()
            );
        }
    }
    let users = find_users(cluster, &items)?;
    for (other, user) in users.left_out(&sources.keys().map(String::as_str).collect_btree()) {
        warn(&format!("{user} also uses {other}, which is not restored"));
    }

    // Volumes belong together if they do now, or did in the backups in which they were found.
    let pods = with_saved_groups(&items, catalog, |volume| volume.group, &|name| users.direct(name))?;
    let workloads = with_saved_groups(&items, catalog, |volume| volume.workload, &|name| users.all(name))?;
    for mut group in group_by_users(items.iter_mut().map(|item| &mut item.saved).zip(pods)) {
        selection::align(backups, &mut |backup| catalog.inventory(backup), &mut group)?;
    }

    if options.backup.is_none() {
        warn_about_other_backups(&items, catalog, backups);
    }
    Ok(group_by_users(items.into_iter().zip(workloads)))
}

/// Names the volumes for which the user may expect other data than that of the chosen backup.
fn warn_about_other_backups(items: &[Item], catalog: &Catalog, backups: &[Backup]) {
    let Some(newest) = backups.first() else { return };
    let older =
        items.iter().filter(|item| item.saved.backup.id != newest.id).map(|item| item.saved.volume.name.as_str());
    let older = older.collect::<Vec<_>>().join(", ");
    if !older.is_empty() {
        warn(&format!(
            "the newest backup, {}, lacks these volumes or others of their pods, so they are older: {older}",
            newest.id
        ));
    }

    let mut predecessors = BTreeMap::new();
    for Selected { volume, backup, .. } in items.iter().map(|item| &item.saved) {
        let of_backup = predecessors.entry(&backup.id).or_insert_with(|| catalog.repository.predecessors(backup));
        if let Some(earlier) = of_backup.get(&volume.name) {
            warn(&format!("{} has been deleted and created again: backup {earlier} has the earlier PVC", volume.name));
        }
    }
}

/// Returns the present users of each item, and a key for each of its groups in the backups of all items.
fn with_saved_groups(
    items: &[Item],
    catalog: &mut Catalog,
    group_of: fn(&SavedVolume) -> Option<usize>,
    users: &dyn Fn(&str) -> BTreeSet<String>,
) -> anyhow::Result<Vec<BTreeSet<String>>> {
    let backups: BTreeMap<&str, &Backup> =
        items.iter().map(|it| (it.saved.backup.id.as_str(), &*it.saved.backup)).collect_btree();
    let mut keys: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (id, backup) in backups {
        for volume in &catalog.inventory(backup)?.volumes {
            keys.entry(volume.name.clone()).or_default().extend(group_of(volume).map(|group| format!("{id}/{group}")));
        }
    }
    Ok(items
        .iter()
        .map(|item| &users(&item.name()) | &keys.remove(&item.saved.volume.name).unwrap_or_default())
        .collect())
}

/// Names the volumes that match a pattern, but that only earlier backups of the same cluster have.
fn warn_about_earlier_volumes(backups: &[Backup], pattern: &str, selected: &BTreeMap<String, Selected>) {
    let mut seen = BTreeSet::new();
    for backup in backups.iter().filter(|backup| backups.first().is_some_and(|first| first.cluster == backup.cluster)) {
        for (name, _) in &backup.volumes {
            if matches(pattern, name) && !selected.contains_key(name) && seen.insert(name) {
                warn(&format!(
                    "leaving out {name}, which was deleted or excluded after backup {}: name it to restore it",
                    backup.id
                ));
            }
        }
    }
}

fn select(
    options: &RestoreVolumes,
    namespace: &str,
    catalog: &mut Catalog,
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
        let found = selection::select(backups, &mut |backup| catalog.inventory(backup), &pattern)?;
        let has_others = options.backup.is_none() && backups.len() < catalog.backups.len();
        let others = if has_others { ", and --from-cluster ID chooses the backups of another cluster" } else { "" };
        anyhow::ensure!(
            !found.is_empty() || options.objects || options.all_namespaces,
            "no backup has {pattern}: `bireme volume backups --backup ID` lists the volumes of one{others}"
        );
        selected.extend(found.into_iter().map(|found| (found.volume.name.clone(), found)));
        warn_about_earlier_volumes(backups, &pattern, &selected);
    }
    Ok(selected.into_values().collect())
}

/// Finds the present users of the destinations.
fn find_users(cluster: &Cluster, items: &[Item]) -> anyhow::Result<Users> {
    let (mut users, mut nodes) = (Users::default(), BTreeSet::new());
    let mut claims: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for item in items {
        match &item.target {
            Target::Claim { namespace, .. } => claims.entry(namespace).or_default().extend([item.name()]),
            Target::Docker { node, volume } => {
                users.add_docker_volume(node, volume);
                nodes.insert(node);
            }
        }
    }

    for (namespace, claims) in claims {
        users.add_workloads(cluster, Some(namespace), &claims)?;
    }
    // A node that does not answer fails its volumes later.
    for node in nodes.into_iter().filter_map(|node| cluster.node(node).ok().flatten()) {
        let volumes = cluster.session(&node).ok().and_then(|session| session.docker_volumes().ok());
        volumes.iter().flatten().for_each(|volume| users.add_docker_volume(&node.name, volume));
    }
    Ok(users)
}
