//! The messages of a child to its parent.

use serde::{Deserialize, Serialize};

/// Report of a child: its data once it is ready, or the reason why it failed.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report<T> {
    /// The child is ready.
    Ready(T),
    /// The child has failed, for this reason.
    Failed(String),
    /// The child is not ready yet, for this reason. Another report follows.
    Waiting(String),
    /// A message for the operator. A child may send this at any time.
    Warning(String),
    /// The cluster's CAs are being rotated, and credentials must be renewed. A child that is ready may send this at any time.
    CredentialsOutdated,
}

impl<T> Report<T> {
    /// Converts the report into a result.
    pub fn outcome(self) -> anyhow::Result<T> {
        match self {
            Self::Ready(ready) => Ok(ready),
            Self::Failed(why) | Self::Waiting(why) => anyhow::bail!(why),
            Self::CredentialsOutdated | Self::Warning(_) => anyhow::bail!("the child sent no report"),
        }
    }
}

impl<T> From<anyhow::Result<T>> for Report<T> {
    fn from(outcome: anyhow::Result<T>) -> Self {
        outcome.map_or_else(|error| Self::Failed(format!("{error:#}")), Self::Ready)
    }
}
