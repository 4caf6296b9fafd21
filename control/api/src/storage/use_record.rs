//! The proof that a node has used a PersistentVolume, and the request to accept the volume's loss.
//!
//! Both are annotations of the volume, so they survive the loss of the node's disk.

use std::fmt;

/// Prefix of the annotations that hold a [`UseRecord`]. The name of a node follows it.
pub const USE_ANNOTATION_PREFIX: &str = "used.bireme.dev/";
/// Annotation of a Node whose agent writes a [`UseRecord`] before it uses a volume.
pub const RECORDS_USE_ANNOTATION: &str = "bireme.dev/records-volume-use";
/// Annotation of a volume that an administrator sets to [`LOSS_REQUESTED`]. The node that manages the volume replaces
/// the value with [`LOSS_ACCEPTED`], or with the reason for its refusal.
pub const ACCEPT_LOSS_ANNOTATION: &str = "bireme.dev/accept-loss";
/// Value of [`ACCEPT_LOSS_ANNOTATION`] until the node has answered.
pub const LOSS_REQUESTED: &str = "requested";
/// Value of [`ACCEPT_LOSS_ANNOTATION`] once the volume is usable again.
pub const LOSS_ACCEPTED: &str = "accepted";

const NEVER: &str = "never";

/// The use of a volume on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UseRecord {
    /// No container has had access to the volume.
    Never,
    /// Containers may have written to the volume.
    Used {
        /// Identity of the directory, file or file system that they used. Only nodes interpret it.
        current: String,
        /// Identity that `current` replaced, after a restore or an accepted loss.
        former: Option<String>,
    },
}

impl UseRecord {
    /// Parses the value of an annotation. An unknown value counts as a use.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        match text.split_once(' ') {
            None if text == NEVER => Self::Never,
            None => Self::Used { current: text.to_owned(), former: None },
            Some((current, former)) => Self::Used { current: current.to_owned(), former: Some(former.to_owned()) },
        }
    }

    /// Returns the identity of the storage in use.
    #[must_use]
    pub fn current(&self) -> Option<&str> {
        match self {
            Self::Never => None,
            Self::Used { current, .. } => Some(current),
        }
    }
}

impl fmt::Display for UseRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str(NEVER),
            Self::Used { current, former: None } => f.write_str(current),
            Self::Used { current, former: Some(former) } => write!(f, "{current} {former}"),
        }
    }
}

/// Returns the name of the annotation with a node's [`UseRecord`].
#[must_use]
pub fn use_annotation(node: &str) -> String {
    format!("{USE_ANNOTATION_PREFIX}{node}")
}

/// Returns the command that accepts the loss of a claim's volume.
#[must_use]
pub fn accept_loss_command(namespace: &str, claim: &str) -> String {
    format!("bireme volume accept-loss {claim} -n {namespace}")
}
