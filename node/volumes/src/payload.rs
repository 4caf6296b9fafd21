//! The files of a volume.

use std::collections::BTreeMap;

/// Files, by their path below the volume.
pub type Payload = BTreeMap<String, FileContent>;

/// Content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileContent {
    /// Bytes.
    pub bytes: Vec<u8>,
    /// Permissions.
    pub mode: u32,
    /// Owner, if that is not the agent's user.
    pub owner: Option<u32>,
}
