//! Arguments of `user`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ReportFormat, Target};

/// Options of `user`.
#[derive(Clone, Debug, Args)]
pub struct User {
    /// Subcommand.
    #[command(subcommand)]
    pub command: UserCommand,
}

/// Commands for users.
#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Give somebody a role, and print a kubeconfig with a certificate that soon expires
    Add(AddUser),
    /// List the users who were added, and their roles
    #[command(visible_alias = "list")]
    Ls(Users),
    /// Take all roles away that users got by `add`
    #[command(visible_alias = "remove")]
    Rm(RemoveUser),
}

/// Options of `user add`.
#[derive(Clone, Debug, Args)]
pub struct AddUser {
    /// Name of the user
    pub name: String,
    /// Role or ClusterRole, such as view, edit or admin
    #[arg(long, required_unless_present = "groups")]
    pub role: Option<String>,
    /// Group of the user, with the roles that are bound to it; may be given twice
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Grant the role in all namespaces, not only in one
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub all_namespaces: bool,
    /// Time until the certificate expires, e.g. 30m
    #[arg(long, value_name = "TIME", default_value = "12h")]
    pub duration: String,
    /// URL of the API server for this user [default: that of the kubeconfig in use]
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}

/// Options of `user ls`.
#[derive(Clone, Debug, Args)]
pub struct Users {
    /// Kubeconfig of the cluster [default: KUBECONFIG, that of `up` on this machine, ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Format of the output; a table by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Options of `user rm`.
#[derive(Clone, Debug, Args)]
pub struct RemoveUser {
    /// Names of users
    #[arg(required = true)]
    pub names: Vec<String>,
    /// Kubeconfig of the cluster [default: as for `user ls`]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

impl User {
    /// The cluster.
    #[must_use]
    pub fn target(&self) -> Target {
        let kubeconfig = match &self.command {
            UserCommand::Add(options) => return options.target.clone(),
            UserCommand::Ls(options) => &options.kubeconfig,
            UserCommand::Rm(options) => &options.kubeconfig,
        };
        Target { kubeconfig: kubeconfig.clone(), namespace: None }
    }
}
