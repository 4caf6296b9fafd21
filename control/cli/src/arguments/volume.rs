//! Arguments of `volume`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::{CheckRepository, ForgetBackup, KubeContext, Target};

/// Commands about volumes.
#[derive(Clone, Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the backups in a repository, or the volumes of one backup
    Backups(ListBackups),
    /// Check that a repository has all the data of its backups
    ///
    /// It names the damaged files and the affected backups and volumes, and fails if there are any. Without --read-data or
    /// --read-data-subset, it does not read the content of the volumes' files.
    Check(CheckRepository),
    /// Delete a backup from a repository, and prune the data that no other backup uses
    ///
    /// The backup can belong to any cluster, and is deleted even if it has the last copy of a volume.
    Forget(ForgetBackup),
    /// Restore volumes from a backup into a running cluster
    ///
    /// Missing PVCs are created. A volume that has data is replaced only with --overwrite, which restarts its pods.
    Restore(RestoreVolumes),
    /// Move the volumes of PVCs to another node
    ///
    /// Their pods are stopped during the copy. If the command is interrupted, repeat it or run `bireme volume cancel`.
    Move(MoveVolume),
    /// End an interrupted move or restore, so that the pods of a PVC start again
    Cancel(CancelTransfer),
    /// Let the pods of a PVC start without the data that its volume has lost
    ///
    /// The node first checks that the data is missing, and never deletes files. If the volume's node has been deleted, the
    /// PVC is created again and gets a volume on another node. A later loss has to be accepted again.
    AcceptLoss(AcceptLoss),
}

/// Options of `volume backups`.
#[derive(Clone, Debug, Args)]
pub struct ListBackups {
    /// Repository created by `bireme backup --volumes`: a directory, or `s3:https://HOST/BUCKET[/PREFIX]`
    pub repository: PathBuf,
    /// File with the passphrase of the repository
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: PathBuf,
    /// List the volumes of the backup with this ID
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
}

/// Options of `volume restore`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).args(["names", "all", "all_namespaces"])))]
#[command(override_usage = "bireme volume restore [OPTIONS] --passphrase-file <FILE> <REPOSITORY> <NAME...|--all|-A>")]
pub struct RestoreVolumes {
    /// Repository created by `bireme backup --volumes`: a directory, or `s3:https://HOST/BUCKET[/PREFIX]`
    pub repository: PathBuf,
    /// Names of PVCs in the namespace, or full names such as `docker/NODE/NAME`
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Restore all volumes of the namespace
    #[arg(long)]
    pub all: bool,
    /// Restore all volumes, including Docker volumes
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// With --all, also create the namespace's missing objects, such as Deployments and Secrets
    #[arg(long, conflicts_with_all = ["names", "all_namespaces"])]
    pub objects: bool,
    /// File with the passphrase of the repository
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: PathBuf,
    /// ID of the backup [default: the newest that has the volumes]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Node for the volumes, or for those of one former node; can be repeated [default: their own node if it exists]
    #[arg(long, value_name = "[OLD=]NEW")]
    pub node: Vec<String>,
    /// Replace the files of volumes that have data
    #[arg(long)]
    pub overwrite: bool,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of `volume move`.
#[derive(Clone, Debug, Args)]
pub struct MoveVolume {
    /// Names of the PVCs. Name all volumes of a pod, because it needs them on one node
    #[arg(value_name = "PVC", required = true)]
    pub claims: Vec<String>,
    /// Node to move them to
    #[arg(long, value_name = "NODE")]
    pub to: String,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of `volume cancel`.
#[derive(Clone, Debug, Args)]
pub struct CancelTransfer {
    /// Name of the PVC
    pub claim: String,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of `volume accept-loss`.
#[derive(Clone, Debug, Args)]
pub struct AcceptLoss {
    /// Name of the PVC
    pub claim: String,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}
