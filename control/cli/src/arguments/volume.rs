//! Arguments of `volume`.

use std::path::PathBuf;
use std::time::Duration;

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
    /// Missing PVCs are created. A volume that has data is replaced only with --overwrite, which restarts its pods. The
    /// volumes of a workload change together, or not at all.
    Restore(RestoreVolumes),
    /// List the data that restores have replaced, and that nodes still keep
    Replaced(ListReplaced),
    /// Put back the data that a restore has replaced
    ///
    /// The present data of the volumes is kept in turn, under a new ID.
    Undo(UndoRestore),
    /// Delete the data that a restore has replaced, before it expires
    Confirm(ConfirmRestore),
    /// Move the volumes of PVCs to another node
    ///
    /// Their pods are stopped during the copy. If the command is interrupted, repeat it or run `bireme volume cancel`.
    Move(MoveVolume),
    /// End an interrupted move or restore, so that the pods of a PVC start again
    ///
    /// All volumes that change together keep their former data. If some have been switched already, the others follow.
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
    /// Use the backups of the cluster with this ID [default: this cluster, or the only one in the repository]
    #[arg(long, value_name = "ID")]
    pub from_cluster: Option<String>,
    /// Restore into this namespace, and leave the original one alone
    #[arg(long, value_name = "NAMESPACE", conflicts_with = "all_namespaces")]
    pub to_namespace: Option<String>,
    /// Restore one volume under this name, and leave the original one alone
    #[arg(long, value_name = "NAME", conflicts_with_all = ["all", "all_namespaces"])]
    pub to_name: Option<String>,
    /// Print what would change, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Node for the volumes, or for those of one former node; can be repeated [default: their own node if it exists]
    #[arg(long, value_name = "[OLD=]NEW")]
    pub node: Vec<String>,
    /// Replace the files of volumes that have data
    #[arg(long)]
    pub overwrite: bool,
    /// Options for the pods and the replaced data
    #[command(flatten)]
    pub replacement: Replacement,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of the commands that replace the data of volumes.
#[derive(Clone, Copy, Debug, Args)]
pub struct Replacement {
    /// Keep the replaced data for this long, so that `bireme volume undo` can put it back; 0 deletes it at once
    #[arg(long, value_name = "DURATION", default_value = "72h", value_parser = retention_period)]
    pub keep_replaced: Duration,
    /// Delete the pods instead of evicting them, which ignores PodDisruptionBudgets
    #[arg(long)]
    pub disable_eviction: bool,
}

/// An invalid value of `--keep-replaced`.
#[derive(Debug, thiserror::Error)]
#[error("expected 0, or a duration from 1s to 8760h, such as 90m or 168h")]
struct InvalidPeriod;

fn retention_period(text: &str) -> Result<Duration, InvalidPeriod> {
    let is_valid = |it: &Duration| it.is_zero() || (Duration::from_secs(1)..=Duration::from_hours(8760)).contains(it);
    api::duration::parse(text).ok().and_then(|period| period.try_into().ok()).filter(is_valid).ok_or(InvalidPeriod)
}

/// Options of `volume replaced`.
#[derive(Clone, Debug, Args)]
pub struct ListReplaced {
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of `volume undo`.
#[derive(Clone, Debug, Args)]
pub struct UndoRestore {
    /// ID of the replaced data, as the restore or `bireme volume replaced` prints it
    pub id: String,
    /// Continue although only some of the volumes that changed together have their former data
    #[arg(long)]
    pub partial: bool,
    /// Options for the pods and the replaced data
    #[command(flatten)]
    pub replacement: Replacement,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
    /// Context
    #[command(flatten)]
    pub context: KubeContext,
}

/// Options of `volume confirm`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).args(["ids", "all"])))]
pub struct ConfirmRestore {
    /// IDs of the replaced data, as the restore or `bireme volume replaced` prints them
    #[arg(value_name = "ID")]
    pub ids: Vec<String>,
    /// Delete all replaced data of the cluster
    #[arg(long, conflicts_with = "namespace")]
    pub all: bool,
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
    /// Delete the pods instead of evicting them, which ignores PodDisruptionBudgets
    #[arg(long)]
    pub disable_eviction: bool,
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
