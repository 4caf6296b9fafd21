//! Arguments of `backup` and `restore`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;

/// Options of `backup`.
#[derive(Clone, Debug, Args)]
pub struct Backup {
    /// File to write. It contains Secrets in plain text unless you use a passphrase or encryption at rest
    ///
    /// With --volumes, the repository to add the backup to: a directory, or `s3:https://HOST/BUCKET[/PREFIX]`.
    #[arg(value_name = "FILE|REPOSITORY")]
    pub file: PathBuf,
    /// Include the cluster's keys and settings, and encrypt the backup with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Include local-path volumes, default stores and Docker volumes, and write to a restic repository
    #[arg(long, requires = "passphrase_file")]
    pub volumes: bool,
    /// Leave out a volume, such as `pvc/NAMESPACE/NAME` or `docker/NODE/NAME`; can end with `*`, and can be repeated
    #[arg(long, value_name = "NAME", requires = "volumes")]
    pub exclude: Vec<String>,
    /// Keep this many backups of the cluster in the repository, and delete older ones [default: keep all]
    #[arg(long, value_name = "NUMBER", requires = "volumes")]
    pub keep: Option<NonZeroUsize>,
    /// Path to the kubeconfig [default: `$KUBECONFIG`, then the local cluster's kubeconfig, then `~/.kube/config`]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

/// Options of `restore`.
#[derive(Clone, Debug, Args)]
pub struct Restore {
    /// Backup file or repository created by `bireme backup`
    #[arg(value_name = "FILE|REPOSITORY")]
    pub file: PathBuf,
    /// File with the passphrase of a backup that includes keys
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// ID of the backup in the repository [default: the newest]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// ID of the cluster to restore, if the repository has the backups of several
    #[arg(long, value_name = "ID")]
    pub from_cluster: Option<String>,
    /// Key file for encryption at rest; if it does not exist, it is created from a backup that includes keys
    #[arg(long, value_name = "FILE", env = "BIREME_KEY_FILE")]
    pub key_file: Option<PathBuf>,
    /// Data directory for the restored cluster [default: `/var/lib/bireme`; without root, `~/.local/share/bireme`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
}
