//! Arguments of `ci`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand};

use super::NODES_MAX;

/// Arguments of `ci`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, subcommand_value_name = "STEP")]
pub struct CiCommand {
    /// Step of a job with several steps.
    #[command(subcommand)]
    pub step: Option<CiStep>,
    /// The cluster
    #[command(flatten)]
    pub options: Ci,
    /// Command to run, with its arguments; KUBECONFIG points to the temporary cluster
    // Only accepted after `--`, so that the command's flags are never taken for ours.
    #[arg(last = true, required_unless_present = "save", value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// Subcommands of `ci`.
#[derive(Clone, Debug, Subcommand)]
pub enum CiStep {
    /// Start a temporary cluster in the background, and return when it is ready
    ///
    /// Prints the variables that lead to the cluster, as `export` commands for a shell.
    Start(Box<StartCi>),
    /// Write the report of a cluster that `ci start` has started, and remove the cluster
    Stop(StopCi),
}

/// Options of `ci start`.
#[derive(Clone, Debug, Args)]
pub struct StartCi {
    /// Name that distinguishes the cluster from those of other jobs on this machine
    #[arg(long, default_value = "default", env = "BIREME_CI_NAME")]
    pub name: String,
    /// The cluster
    #[command(flatten)]
    pub options: Ci,
}

/// Options of `ci stop`.
#[derive(Clone, Debug, Args)]
pub struct StopCi {
    /// Name that `ci start` has given the cluster
    #[arg(long, default_value = "default", env = "BIREME_CI_NAME")]
    pub name: String,
    /// Directory for `junit.xml`, logs, events and objects [default: that of `ci start`, or else `bireme-ci`]
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}

/// Options of a temporary cluster.
#[derive(Clone, Debug, Args)]
pub struct Ci {
    /// File of a prepared cluster to start from, which also sets the number of nodes
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// File to which the cluster is saved at the end, unless something has failed; it contains the cluster's Secrets
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Manifest file, directory with its subdirectories, kustomization or Helm chart to deploy and wait for before the
    /// command runs; can be repeated
    #[arg(short, long = "manifests", value_name = "PATH")]
    pub manifests: Vec<PathBuf>,
    /// Search the subdirectories of a directory of manifests
    #[arg(short = 'R', long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, default_value = "true", default_missing_value = "true")]
    pub recursive: bool,
    /// Values file for the Helm charts; can be repeated
    #[arg(long, value_name = "FILE")]
    pub values: Vec<PathBuf>,
    /// Value for the Helm charts, as for `helm install --set`; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Image to load first: a file that `bireme image import` accepts, `NAME=FILE`, or the name of a local Docker or
    /// Podman image; can be repeated
    #[arg(short, long = "image", value_name = "IMAGE")]
    pub images: Vec<String>,
    /// Directory with a Dockerfile to build before the manifests are applied, as `DIR` or `NAME=DIR`; the image is named
    /// after the directory by default; can be repeated
    #[arg(short, long = "build", value_name = "DIR")]
    pub builds: Vec<String>,
    /// Maximum time to wait for the applied objects to become ready
    #[arg(long, value_name = "TIME", default_value = "5m")]
    pub timeout: String,
    /// Number of restarts after which a container that crashes again fails the run without waiting for the timeout
    #[arg(long, value_name = "N", default_value = "3")]
    pub max_restarts: u16,
    /// Run the command as this user, by name or ID; without a value, as the user who called sudo
    #[arg(long, value_name = "USER", num_args = 0..=1)]
    #[allow(clippy::option_option, reason = "clap's type of an option with an optional value")]
    pub user: Option<Option<String>>,
    /// Directory for `junit.xml` and, after a failure, logs, events and objects [default: `bireme-ci`, written only
    /// after a failure]
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Number of nodes to run, each in its own network namespace; more than one requires root
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX))]
    pub nodes: u8,
    /// Serve the Docker Engine API, and set DOCKER_HOST for the command
    #[arg(long)]
    pub docker: bool,
    /// Rootless mode
    #[command(flatten)]
    pub rootless: super::Rootless,
    /// Configuration file, in the format of `up` or of kind
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
}
