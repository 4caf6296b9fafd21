//! Arguments of `recover`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Options of `recover`.
#[derive(Clone, Debug, Args)]
pub struct Recover {
    /// Subcommand
    #[command(subcommand)]
    pub command: RecoverCommand,
    /// Data directory of the stopped control-plane node [default: `/var/lib/bireme`; without root,
    /// `~/.local/share/bireme`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR", global = true)]
    pub data_dir: Option<PathBuf>,
    /// Key file of a cluster with encryption at rest
    #[arg(long, value_name = "FILE", env = "BIREME_KEY_FILE", global = true)]
    pub key_file: Option<PathBuf>,
    /// Ignore a damaged Raft log, and lose the writes after the last checkpoint, normally those of the last second
    #[arg(long, global = true)]
    pub skip_log: bool,
}

/// Ways to recover from a stopped control-plane node.
#[derive(Clone, Debug, Subcommand)]
pub enum RecoverCommand {
    /// Write a backup from the data directory of a stopped control-plane node
    Backup {
        /// File to write. It contains Secrets in plain text unless encryption at rest is enabled
        file: PathBuf,
    },
    /// Make a stopped control-plane node the only member of its cluster, after quorum is lost
    ///
    /// Keeps all objects and keys. The other control-plane nodes can return only as new members. Run this on one node
    /// only.
    Reset {
        /// Reset even if a majority of the control-plane nodes is still running
        #[arg(long)]
        force: bool,
    },
}
