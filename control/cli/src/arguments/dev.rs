//! Arguments of `dev`.

use std::path::PathBuf;

use clap::Args;

use super::{KubeContext, Target};

/// Options of `dev`.
#[derive(Clone, Debug, Args)]
pub struct Dev {
    /// Directory of the project
    #[arg(default_value = ".")]
    pub dir: PathBuf,
    /// Manifest file to apply; can be repeated [default: `plugin.yaml` or `deployment.yaml` in the project]
    #[arg(short, long = "filename", value_name = "FILE")]
    pub filenames: Vec<PathBuf>,
    /// Name of the project's image in the manifests, without a tag [default: the name of the directory]
    #[arg(long, value_name = "NAME")]
    pub image: Option<String>,
    /// Cluster and namespace
    #[command(flatten)]
    pub target: Target,
    /// Context of the kubeconfig
    #[command(flatten)]
    pub context: KubeContext,
}
