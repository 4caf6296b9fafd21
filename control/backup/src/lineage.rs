//! The clusters whose backups count as a cluster's own: itself, and those from which it was restored.
//!
//! A restored control plane has a new ID. So each cluster adds its ID to a ConfigMap at its first backup with volumes, and a
//! restore carries the ConfigMap over like any other object.

use std::collections::BTreeMap;

use api::meta::Timestamp;
use cli::CommandError;
use cli::progress::Progress;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use store::backup::Manifest;

use super::cluster::Cluster;
use super::encryption::Passphrase;
use super::in_memory::InMemoryBackup;

/// Namespace of the ConfigMap.
pub const NAMESPACE: &str = "kube-system";
/// Name of the ConfigMap.
pub const NAME: &str = "bireme-backup-lineage";
/// Prefix of the keys that name a repository.
const REPOSITORY_PREFIX: &str = "repository-";

/// The time of the first backup of each cluster, by its ID, and of the first one to each repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage(pub(crate) BTreeMap<String, String>);

fn config_maps() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps")
}

impl Lineage {
    pub(crate) fn read(cluster: &Cluster) -> Result<Self, CommandError> {
        let mut object = cluster.find(&format!("{}/{NAME}", config_maps()))?.unwrap_or_default();
        Ok(serde_json::from_value(object["data"].take()).unwrap_or_default())
    }

    /// Adds an entry, and returns whether that has succeeded. A cluster that refuses writes needs its backup most.
    fn add(&mut self, cluster: &Cluster, key: String, progress: &Progress) -> bool {
        self.0.insert(key, seam::Seam::real().now().to_string());
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": self});
        let written = match cluster.send(Method::POST, &config_maps(), &object) {
            Err(CommandError::Server { code: 409, .. }) => {
                cluster.send(Method::PATCH, &format!("{}/{NAME}", config_maps()), &object)
            }
            created => created,
        };
        let warn =
            |error| progress.print_line(&format!("warning: cannot write the ConfigMap {NAMESPACE}/{NAME}: {error}"));
        written.map_err(warn).is_ok()
    }

    /// Records that the cluster has backups in the repository with this ID.
    pub(super) fn note_repository(mut self, cluster: &Cluster, repository: &str, progress: &Progress) {
        if !self.has_used(repository) {
            self.add(cluster, format!("{REPOSITORY_PREFIX}{repository}"), progress);
        }
    }

    /// Whether one of the clusters has written to the repository with this ID.
    pub(crate) fn has_used(&self, repository: &str) -> bool {
        self.0.contains_key(&format!("{REPOSITORY_PREFIX}{repository}"))
    }

    /// Returns the time of a cluster's first backup, if the cluster is in the lineage.
    pub(crate) fn start(&self, cluster: &str) -> Option<Timestamp> {
        self.0.get(cluster)?.parse().ok()
    }
}

/// Returns the ID by which a repository knows the cluster of a backup.
pub(super) fn cluster_id(manifest: &Manifest) -> String {
    format!("{:032x}", manifest.cluster)
}

/// Returns the ID of a running cluster, followed by those of its ancestors with the nearest first.
pub(crate) fn cluster_and_ancestors(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let own = cluster_id(&cluster.runtime.block_on(InMemoryBackup::download(&cluster.client, None))?.manifest);
    let lineage = Lineage::read(cluster)?;

    let mut ancestors: Vec<String> =
        lineage.0.keys().filter(|id| **id != own && !id.starts_with(REPOSITORY_PREFIX)).cloned().collect();
    ancestors.sort_by_key(|id| std::cmp::Reverse(lineage.start(id)));
    Ok([vec![own], ancestors].concat())
}

/// Downloads the objects of a cluster, which then include its own entry in the lineage.
pub(super) fn download_objects(
    cluster: &Cluster,
    passphrase: &Passphrase,
    progress: &Progress,
) -> anyhow::Result<(InMemoryBackup, Lineage)> {
    let download = || cluster.runtime.block_on(InMemoryBackup::download(&cluster.client, Some(passphrase)));
    let (mut lineage, objects) = (Lineage::read(cluster)?, download()?);
    let id = cluster_id(&objects.manifest);
    if lineage.start(&id).is_some() || !lineage.add(cluster, id, progress) {
        return Ok((objects, lineage));
    }
    drop(objects);
    Ok((download()?, lineage))
}
