//! Arguments of `volume`.

use clap::{Args, Subcommand};

use super::{KubeContext, Target};

/// Commands about PersistentVolumes.
#[derive(Clone, Debug, Subcommand)]
pub enum VolumeCommand {
    /// Let the pods of a PVC start without the data that its volume has lost
    ///
    /// The node first checks that the data is missing, and never deletes files. If the volume's node has been deleted, the
    /// PVC is created again and gets a volume on another node. A later loss has to be accepted again.
    AcceptLoss(AcceptLoss),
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
