//! Arguments of `token`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ReportFormat, Target};

/// Options of `token`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Token {
    /// Subcommand; without one, a token is created.
    #[command(subcommand)]
    pub command: Option<TokenCommand>,
    /// Time during which machines can join with it, e.g. 30m; 0 for ever
    #[arg(long, value_name = "TIME", default_value = "24h")]
    pub ttl: String,
    /// Machines join as nodes only, never as members of the control plane
    #[arg(long)]
    pub nodes_only: bool,
    /// Kubeconfig of the cluster [default: KUBECONFIG, that of `up` on this machine, ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

/// Other commands for tokens.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// List tokens, without what is secret
    #[command(visible_alias = "list")]
    Ls(Tokens),
    /// Revoke tokens; machines that have joined stay
    #[command(visible_alias = "revoke")]
    Rm(RmToken),
}

/// Options of `token ls`.
#[derive(Clone, Debug, Args)]
pub struct Tokens {
    /// Kubeconfig of the cluster [default: as for `token`]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Format of the output; a table by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Options of `token rm`.
#[derive(Clone, Debug, Args)]
pub struct RmToken {
    /// Tokens, or the six letters that they begin with
    #[arg(required = true)]
    pub tokens: Vec<String>,
    /// Kubeconfig of the cluster [default: as for `token`]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

impl Token {
    /// The cluster.
    #[must_use]
    pub fn target(&self) -> Target {
        let kubeconfig = match &self.command {
            None => &self.kubeconfig,
            Some(TokenCommand::Ls(options)) => &options.kubeconfig,
            Some(TokenCommand::Rm(options)) => &options.kubeconfig,
        };
        Target { kubeconfig: kubeconfig.clone(), namespace: None }
    }
}
