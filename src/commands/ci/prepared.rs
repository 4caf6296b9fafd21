//! Prepared clusters: a ready cluster in one file, from which independent copies start.
//!
//! A copy is a new cluster, with keys and address ranges of its own, into which the saved one is restored. That lets copies
//! run side by side, which restoring the control plane's store would not.
//!
//! ```text
//! cluster.json     the format's version, the names and labels of the nodes, and the objects of a backup
//! images-N.tar     the images of node N, from 0
//! compiled/        compiled Wasm code
//! volumes/         a repository with one backup of the volumes, if there are any
//! SHA256           the checksum of all other entries
//! ```

mod archive;
mod generation;
mod node_labels;
mod objects;
mod rehearsal;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use backup::commands::backup::save_with_volumes;
use backup::commands::volume;
use backup::file::BackupFile;
use cli::Client;
use cli::arguments::{Backup, Export, Image, ImageCommand, Import, KubeContext, Replacement, RestoreVolumes, Target};
use cli::progress::Progress;
use file_io::file_tree::SharedTempDir;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::objects::SavedObject;
use super::account::Account;
use super::images;
use crate::commands::image;
use crate::roles::node_config::runtime_config;
use crate::roles::settings::Settings;
use crate::roles::up::Cluster;

/// Version of the format.
const VERSION: u64 = 1;
const INDEX: &str = "cluster.json";
const COMPILED: &str = "compiled";
const VOLUMES: &str = "volumes";
/// A repository must have a passphrase. This one protects nothing: the file is as secret as its cluster.
const PASSPHRASE: &str = "bireme prepared cluster";

/// The parts of a running cluster that are not reached through its API.
pub(super) struct Site {
    pub(super) nodes: Vec<SiteNode>,
    kubeconfig: PathBuf,
    settings: Settings,
}

/// A node of this machine.
pub(super) struct SiteNode {
    pub(super) name: String,
    compiled_code: PathBuf,
}

impl Site {
    pub(super) fn new(cluster: &Cluster, settings: &Settings) -> anyhow::Result<Self> {
        let mut nodes = Vec::new();
        for (name, instance) in cluster.nodes(&settings.node_name) {
            let compiled_code = runtime::layout::Layout::new(&runtime_config(instance, None)?).compiled();
            nodes.push(SiteNode { name, compiled_code });
        }
        Ok(Self { nodes, kubeconfig: cluster.kubeconfig.clone(), settings: settings.clone() })
    }

    fn target(&self) -> Target {
        Target { kubeconfig: Some(self.kubeconfig.clone()), namespace: None }
    }
}

/// The content of [`INDEX`].
#[derive(Serialize, Deserialize)]
struct Index {
    version: u64,
    nodes: Vec<String>,
    /// In the order of `nodes`. Files of release 0.2.0 have none.
    #[serde(default)]
    labels: Vec<node_labels::Labels>,
    objects: Vec<SavedObject>,
}

/// Fails before the cluster is set up if it could not be saved afterwards.
pub(super) fn check_destination(path: &Path, owner: &Account) -> anyhow::Result<()> {
    backup::commands::backup::check_destination(path, &[])?;
    archive::create_beside(path, owner).map(drop)
}

/// Saves a cluster. The file appears only when it is complete.
pub(super) async fn save(client: &Client, site: &Site, path: &Path, owner: &Account) -> anyhow::Result<()> {
    // The data directory is removed even if this process is killed, and these files have all Secrets.
    let scratch = private_directory(&site.settings.data_dir)?;
    let contents = scratch.path().join("contents");
    fs::create_dir_all(contents.join(COMPILED))?;

    let backup_file = scratch.path().join("objects.bak");
    backup::file::save(client, &backup_file, None).await?;
    let view = store::backup::read_objects(BackupFile::open(&backup_file, None)?.objects, &site.settings.keys)?;
    let index = Index {
        version: VERSION,
        nodes: site.nodes.iter().map(|node| node.name.clone()).collect(),
        labels: futures::future::try_join_all(site.nodes.iter().map(|node| node_labels::read(client, node))).await?,
        objects: objects::select(&view)?,
    };
    Box::pin(rehearsal::run(&index.objects, &site.settings)).await?;
    fs::write(contents.join(INDEX), serde_json::to_vec(&index)?)?;

    for (number, node) in site.nodes.iter().enumerate() {
        let images: Vec<String> = images::list(client, &node.name).await?.iter().map(ToString::to_string).collect();
        if !images.is_empty() {
            let command = ImageCommand::Export(Export { images, output: Some(images_path(&contents, number)) });
            image::run(client, Image { command, node: Some(node.name.clone()), kubeconfig: None }).await?;
        }
        wasm::Cache::open(&node.compiled_code)?.copy_to(&contents.join(COMPILED))?;
    }

    if index.objects.iter().any(SavedObject::is_claim) {
        let options = Backup {
            file: contents.join(VOLUMES),
            passphrase_file: Some(write_passphrase(scratch.path())?),
            volumes: true,
            // Docker's containers are not saved either.
            exclude: vec!["docker/*".to_owned()],
            keep: None,
            kubeconfig: Some(site.kubeconfig.clone()),
        };
        tokio::task::spawn_blocking(move || save_with_volumes(&options, None, &Progress::new())).await??;
    }
    archive::pack(&contents, path, owner)
}

/// A file that has been checked and unpacked.
pub(super) struct PreparedCluster {
    contents: SharedTempDir,
    index: Index,
}

impl PreparedCluster {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let contents = private_directory(&std::env::temp_dir())?;
        archive::unpack(path, contents.path())?;

        let index: Value = serde_json::from_slice(&fs::read(contents.path().join(INDEX))?)?;
        let version = &index["version"];
        anyhow::ensure!(
            *version == VERSION,
            "it has version {version}, and this release reads {VERSION}: upgrade Bireme"
        );
        let mut index: Index = serde_json::from_value(index)?;
        // Release 0.2.0 saved some objects that cannot be created.
        objects::retain_restorable(&mut index.objects);
        Ok(Self { contents, index })
    }

    pub(super) fn nodes(&self) -> u8 {
        u8::try_from(self.index.nodes.len()).unwrap_or(u8::MAX)
    }

    /// Restores the volumes and images into a new cluster. No pod starts yet.
    pub(super) async fn restore_files(&self, client: &Client, site: &Site) -> anyhow::Result<()> {
        objects::create_namespaces(client, &self.index.objects).await?;
        let (volumes, images) = tokio::join!(self.restore_volumes(site), self.restore_images(client, site));
        volumes.and(images)
    }

    /// Restores the objects, after [`Self::restore_files`]. Returns the workloads that were ready when they were saved.
    pub(super) async fn restore_objects(self, client: &Client, site: &Site) -> anyhow::Result<Vec<Value>> {
        for (node, labels) in site.nodes.iter().zip(self.index.labels) {
            node_labels::restore(client, node, labels).await?;
        }
        let nodes: Vec<&str> = site.nodes.iter().map(|node| node.name.as_str()).collect();
        let images = images::list(client, &site.nodes[0].name).await?;
        objects::create(client, self.index.objects, &nodes, &images).await
    }

    async fn restore_volumes(&self, site: &Site) -> anyhow::Result<()> {
        let repository = self.contents.path().join(VOLUMES);
        if !repository.exists() {
            return Ok(());
        }

        let nodes = self.index.nodes.iter().zip(&site.nodes).map(|(saved, node)| format!("{saved}={}", node.name));
        let options = RestoreVolumes {
            repository,
            names: Vec::new(),
            all: false,
            all_namespaces: true,
            objects: false,
            passphrase_file: write_passphrase(self.contents.path())?,
            backup: None,
            from_cluster: None,
            to_namespace: None,
            to_name: None,
            dry_run: false,
            node: nodes.collect(),
            overwrite: false,
            replacement: Replacement { keep_replaced: std::time::Duration::ZERO, disable_eviction: false },
            target: site.target(),
            context: KubeContext::default(),
        };
        tokio::task::spawn_blocking(move || volume::restore(&options, None)).await?
    }

    /// Gives every node all images, because pods are scheduled again.
    async fn restore_images(&self, client: &Client, site: &Site) -> anyhow::Result<()> {
        // The code comes first, because a node compiles what it imports.
        for node in &site.nodes {
            wasm::Cache::open(&node.compiled_code)?.adopt(&self.contents.path().join(COMPILED))?;
        }

        let archives = (0..self.index.nodes.len()).map(|number| images_path(self.contents.path(), number));
        for file in archives.filter(|file| file.exists()) {
            let command = ImageCommand::Import(Import { file, name: None });
            image::run(client, Image { command, node: None, kubeconfig: None }).await?;
        }
        Ok(())
    }
}

fn images_path(contents: &Path, node: usize) -> PathBuf {
    contents.join(format!("images-{node}.tar"))
}

fn private_directory(parent: &Path) -> anyhow::Result<SharedTempDir> {
    let directory =
        tempfile::TempDir::with_prefix_in("bireme-prepared-", parent).context("cannot create a temporary directory")?;
    crate::roles::private_files::private_dir(directory.path())?;
    Ok(directory.into())
}

fn write_passphrase(directory: &Path) -> anyhow::Result<PathBuf> {
    let path = directory.join("passphrase");
    crate::roles::private_files::write_private(&path, PASSPHRASE)?;
    Ok(path)
}
