//! Command line arguments.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

mod wasm_build;
mod image;
mod net;
mod plugin;
mod token;
mod user;
mod wasm;
mod why;

pub use image::{Export, Image, ImageCommand, Import, InspectImage, Login, Ls, PullImage, PushImage, Rm, Tag};
pub use net::{Net, NetCommand, NetworkKind, NetworkObject, TraceConnection};
pub use plugin::{BenchPlugin, NewPlugin, Plugin, PluginCommand, PluginKind, ReplayPlugin, TestPlugin};
pub use token::{RmToken, Token, TokenCommand, Tokens};
pub use user::{AddUser, RemoveUser, User, UserCommand, Users};
pub use wasm::{Inspect, KeptArtifacts, Push, Run, Volume, Wasm, WasmCommand};
pub use wasm_build::{Build, GuestKind, Language, New};
pub use why::Why;

/// Kubernetes workloads as Linux processes and WebAssembly, from one binary.
#[derive(Clone, Debug, Parser)]
#[command(name = "bireme", version, propagate_version = true, disable_help_subcommand = true)]
pub struct Arguments {
    /// Subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// Commands.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Start a cluster on this machine and keep it running until Ctrl-C
    Up(Up),
    /// Run a member of a control plane on this machine, without a node; `up` runs both
    Server(Server),
    /// Run a node of a cluster whose servers are on other machines
    Node(Node),
    /// Show the members of the control plane, or take one out
    Members(Members),
    /// Stop the pods that `up` left running and remove what they hold on this machine; the data directory stays
    Down(Down),
    /// Show a Deployment of a Linux container and a Wasm component side by side, then leave nothing behind
    Demo(Demo),
    /// Run a command with a temporary cluster, as pipelines and tests need it
    Ci(Ci),
    /// Make a token with which machines join the cluster; list and revoke tokens
    Token(Token),
    /// Give people access to the cluster, list them, and take it away
    User(User),
    /// Write every object of a cluster to a file, while the cluster runs
    Backup(Backup),
    /// Make a new cluster out of a backup; `up` starts it
    Restore(Restore),
    /// Say whether this release can take over the cluster of this machine
    Upgrade(Upgrade),
    /// Report what this machine lacks, what that costs, and how to get it
    Doctor(Doctor),
    /// Open a web page of the cluster, with your rights
    Dashboard(Dashboard),
    /// Show objects, in kubectl's words
    Get(Get),
    /// Create or change objects from files
    Apply(Apply),
    /// Delete objects
    Delete(Delete),
    /// Print the logs of a container
    Logs(Logs),
    /// Explain why a pod reaches another one or a Service, or not
    Net(Net),
    /// Explain why a pod has no node, or why it has this one
    Why(Why),
    /// Show, pull, push, import, export and remove the images of nodes
    Image(Image),
    /// Make, build, inspect, run and push one WebAssembly artifact, without a cluster
    Wasm(Wasm),
    /// Make, build, test and push plugins of the control plane
    Plugin(Plugin),
    /// Print completions for a shell
    Completions(Completions),
    /// Write the manual pages
    #[command(hide = true)]
    Man(Man),
}

/// Cluster and namespace of a command.
#[derive(Clone, Debug, Args)]
pub struct Target {
    /// Kubeconfig of the cluster [default: KUBECONFIG, that of `up` on this machine, ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Namespace [default: the kubeconfig's, else default]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}

/// Output format of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Table with more columns
    Wide,
    /// YAML
    Yaml,
    /// JSON
    Json,
    /// Kind and name
    Name,
}

/// Options of `get`.
#[derive(Clone, Debug, Args)]
pub struct Get {
    /// Resource, e.g. `pods`, `po`, `deployments.apps`, `pods,services`, or `pod/NAME`
    pub resource: String,
    /// Names; all when none is given
    pub names: Vec<String>,
    /// All namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Label selector, e.g. `app=web,tier!=cache`
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Format of the output
    #[arg(short, long, value_enum)]
    pub output: Option<OutputFormat>,
    /// Keep printing changes until Ctrl-C
    #[arg(short, long)]
    pub watch: bool,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `apply`.
#[derive(Clone, Debug, Args)]
pub struct Apply {
    /// File, folder, or `-` for standard input; may be given several times
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    pub filename: Vec<PathBuf>,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `delete`.
#[derive(Clone, Debug, Args)]
pub struct Delete {
    /// Resource, or `pod/NAME`; not with -f
    #[arg(required_unless_present = "filename")]
    pub resource: Option<String>,
    /// Names
    pub names: Vec<String>,
    /// Delete what these files name
    #[arg(short, long, value_name = "FILE", conflicts_with = "resource")]
    pub filename: Vec<PathBuf>,
    /// Do not fail if an object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Seconds that a pod has to stop
    #[arg(long, value_name = "SECONDS")]
    pub grace_period: Option<u32>,
    /// Return at once instead of when the objects are gone
    #[arg(long)]
    pub no_wait: bool,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `logs`.
#[derive(Clone, Debug, Args)]
pub struct Logs {
    /// Pod, as `NAME` or `pod/NAME`; or plugin, as `plugin/NAME`
    pub pod: String,
    /// Container; needed when the pod has several
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Keep printing until the container exits
    #[arg(short, long)]
    pub follow: bool,
    /// Print the log of the previous instance of the container
    #[arg(short, long)]
    pub previous: bool,
    /// Start with this number of lines from the end
    #[arg(long, value_name = "LINES")]
    pub tail: Option<u64>,
    /// Start this number of seconds ago
    #[arg(long, value_name = "SECONDS")]
    pub since: Option<u64>,
    /// Print the time of each line
    #[arg(long)]
    pub timestamps: bool,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Most nodes of one machine.
const NODES_MAX: i64 = 64;

/// Options of `up`.
#[derive(Clone, Debug, Args)]
pub struct Up {
    /// Directory for the state of the cluster [default: /var/lib/bireme, or ~/.local/share/bireme without root]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of the API server; port 0 picks a free one [default: 127.0.0.1:6443, or 0.0.0.0:6443 after --join]
    #[arg(long, value_name = "ADDR:PORT", env = "BIREME_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Path of the kubeconfig to write [default: kubeconfig in the data directory]
    #[arg(long, value_name = "FILE", env = "BIREME_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Name of this machine's Node [default: its host name]
    #[arg(long, value_name = "NAME", env = "BIREME_NODE_NAME")]
    pub node_name: Option<String>,
    /// Keep nothing: state in a temporary directory, and everything ends with this process, however it ends
    #[arg(long)]
    pub ephemeral: bool,
    /// Number of nodes, each with a network of its own; several need root and --ephemeral
    #[arg(long, value_name = "N", default_value = "1", requires = "ephemeral", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX))]
    pub nodes: u8,
    /// Read settings from this file (`apiVersion: bireme.dev/v1alpha1`, `kind: UpConfiguration`); flags win over it
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
    /// Cluster to join as a member of its control plane, instead of making one
    #[command(flatten)]
    pub join: Join,
}

impl Up {
    /// A cluster that keeps nothing.
    #[must_use]
    pub fn ephemeral(config: Option<PathBuf>, nodes: u8) -> Self {
        let join = Join::default();
        Self { data_dir: None, listen: None, kubeconfig: None, node_name: None, ephemeral: true, nodes, config, join }
    }
}

/// A cluster to join.
#[derive(Clone, Debug, Default, Args)]
pub struct Join {
    /// Join the cluster that a server at this address belongs to; may be given several times, one must answer
    #[arg(long, value_name = "ADDR:PORT", env = "BIREME_JOIN", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Token that `bireme token` printed on a machine of that cluster; needed once
    #[arg(long, value_name = "TOKEN", env = "BIREME_TOKEN", hide_env_values = true, requires = "join")]
    pub token: Option<String>,
}

/// Options of `server`.
#[derive(Clone, Debug, Args)]
pub struct Server {
    /// Make a new cluster, unless this machine has one already
    #[arg(long, conflicts_with = "join")]
    pub cluster_init: bool,
    /// Cluster to join
    #[command(flatten)]
    pub join: Join,
    /// Directory for the state of the cluster [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address for clients and other members [default: 0.0.0.0:6443]
    #[arg(long, value_name = "ADDR:PORT", env = "BIREME_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Path of the kubeconfig to write [default: kubeconfig in the data directory]
    #[arg(long, value_name = "FILE", env = "BIREME_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Read settings from this file, as for `up`; flags win over it
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
}

/// Options of `node`.
#[derive(Clone, Debug, Args)]
pub struct Node {
    /// Cluster to join
    #[command(flatten)]
    pub join: Join,
    /// Directory for the state of the node [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Name of the Node [default: the host name of this machine]
    #[arg(long, value_name = "NAME", env = "BIREME_NODE_NAME")]
    pub node_name: Option<String>,
    /// Keep nothing: everything ends with this process, however it ends
    #[arg(long)]
    pub ephemeral: bool,
    /// Read settings from this file, as for `up`; flags win over it
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
}

/// Options of `members`.
#[derive(Clone, Debug, Args)]
pub struct Members {
    /// Subcommand; without one, members are listed
    #[command(subcommand)]
    pub command: Option<MembersCommand>,
    /// Kubeconfig of the cluster [default: KUBECONFIG, that of `up` on this machine, ~/.kube/config]
    #[arg(long, value_name = "FILE", global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Format of the output; a table by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

impl Members {
    /// The cluster.
    #[must_use]
    pub fn target(&self) -> Target {
        Target { kubeconfig: self.kubeconfig.clone(), namespace: None }
    }
}

/// Changes to the members.
#[derive(Clone, Debug, Subcommand)]
pub enum MembersCommand {
    /// Take a member out for good; its machine can join again as a new one, with an empty data directory
    Rm {
        /// Its number, as `bireme members` shows it
        id: u64,
    },
}

/// Options of `ci`.
#[derive(Clone, Debug, Args)]
pub struct Ci {
    /// Apply the objects in this file or folder first, and wait until they are ready; may be given several times
    #[arg(short, long = "manifests", value_name = "FILE")]
    pub manifests: Vec<PathBuf>,
    /// Load this image first: a file for `bireme image import`, `NAME=FILE`, or the name of an image in the local Docker or
    /// podman; may be given several times
    #[arg(short, long = "image", value_name = "IMAGE")]
    pub images: Vec<String>,
    /// Longest time until everything is ready
    #[arg(long, value_name = "TIME", default_value = "5m")]
    pub timeout: String,
    /// Folder for `junit.xml`, and after a failure for logs, events and pods [default: bireme-ci, after failures alone]
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Number of nodes, each with a network of its own; several need root
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX))]
    pub nodes: u8,
    /// Read settings of the cluster from this file, as for `up`
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
    /// Command to run with KUBECONFIG of the cluster, and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// Options of `down`.
#[derive(Clone, Debug, Args)]
pub struct Down {
    /// Data directory of the cluster [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Touch no cluster; remove what is left of those whose data directories were deleted, or of one of them
    #[arg(long, value_name = "INSTANCE", num_args = 0..=1, require_equals = true)]
    #[allow(clippy::option_option, reason = "clap's type of an option with an optional value")]
    pub leftovers: Option<Option<String>>,
}

/// Options of `backup`.
#[derive(Clone, Debug, Args)]
pub struct Backup {
    /// File to write. It holds Secrets in plain text, unless the cluster's store is encrypted
    pub file: PathBuf,
    /// Kubeconfig of the cluster [default: KUBECONFIG, that of `up` on this machine, ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

/// Options of `restore`.
#[derive(Clone, Debug, Args)]
pub struct Restore {
    /// File that `backup` wrote
    pub file: PathBuf,
    /// The keys of an encrypted backup; the first of them encrypts the new cluster's store
    #[arg(long, value_name = "FILE", env = "BIREME_KEY_FILE")]
    pub key_file: Option<PathBuf>,
    /// Data directory of the new cluster [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
}

/// Options of `doctor`.
#[derive(Clone, Debug, Args)]
pub struct Doctor {
    /// Directory in which state would be kept [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address at which the API server would listen [default: as for `up`]
    #[arg(long, value_name = "ADDR:PORT", env = "BIREME_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Format of the output; a table by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Output formats of reports, beside the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ReportFormat {
    /// JSON
    Json,
}

/// Options of `demo`. Without them it needs no file.
#[derive(Clone, Debug, Args)]
pub struct Demo {
    /// Folder with other manifests: `deployment.yaml` and `service.yaml`
    #[arg(long, value_name = "DIR")]
    pub sample: Option<PathBuf>,
    /// Another program for the Linux container, a static executable
    #[arg(long, value_name = "FILE")]
    pub backend: Option<PathBuf>,
    /// Another component for the Wasm container
    #[arg(long, value_name = "FILE")]
    pub frontend: Option<PathBuf>,
}

/// Options of `upgrade`.
#[derive(Clone, Debug, Args)]
pub struct Upgrade {
    /// Only look: the upgrade itself replaces the binary, and starts it
    #[arg(long, required = true)]
    pub check: bool,
    /// Data directory of the cluster [default: as for `up`]
    #[arg(long, value_name = "DIR", env = "BIREME_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Kubeconfig of the running cluster [default: kubeconfig in the data directory]
    #[arg(long, value_name = "FILE", env = "BIREME_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Configuration file that the release must understand
    #[arg(long, value_name = "FILE", env = "BIREME_CONFIG")]
    pub config: Option<PathBuf>,
    /// Format of the output; lines by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Options of `dashboard`.
#[derive(Clone, Debug, Args)]
pub struct Dashboard {
    /// Serve the page here, with the rights of the kubeconfig [default: the page of `up`, else a free port]
    #[arg(long, value_name = "ADDR:PORT")]
    pub listen: Option<SocketAddr>,
    /// Only print the link
    #[arg(long)]
    pub no_open: bool,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `completions`.
#[derive(Clone, Debug, Args)]
pub struct Completions {
    /// The shell
    #[arg(value_enum)]
    pub shell: Shell,
}

/// Shells with completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Shell {
    /// Bash
    Bash,
    /// Elvish
    Elvish,
    /// Fish
    Fish,
    /// `PowerShell`
    Powershell,
    /// Zsh
    Zsh,
}

/// Options of `man`.
#[derive(Clone, Debug, Args)]
pub struct Man {
    /// Folder for a page of each command
    pub dir: PathBuf,
}
