//! The messages between a command and a node. They are encoded with postcard, so variants may only be appended, and any
//! other change needs a new version in [`PROTOCOL`].

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{CopyRequest, Entry, SpareCopy, Staging, TransferProgress};

/// Path of the node's endpoint that upgrades a `POST` request to this protocol.
pub const PATH: &str = "/volumes/transfer";
/// The value of the header `Upgrade`.
pub const PROTOCOL: &str = "bireme-volume-transfer/2";
/// The kind of destination in [`Request::Receive`], of which there is only one: a spare copy.
pub(crate) const SPARE_COPY: u8 = 2;
/// Maximum number of bytes of a file in one message.
pub const CHUNK_SIZE: usize = 256 << 10;

/// A volume of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeId {
    /// The PersistentVolume with this name.
    Persistent(String),
    /// The Docker volume with this name.
    Docker(String),
}

/// A Docker volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DockerVolume {
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Whether its options put its files outside the engine's directory, such as on an NFS server.
    pub is_external: bool,
    /// IDs of the containers that use it.
    pub containers: Vec<String>,
}

/// A request to a node. The node answers with [`Reply::Failed`] at any point, and then ends the session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Lists the Docker volumes: [`Reply::DockerVolumes`].
    ListDockerVolumes,
    /// Reports on the PersistentVolume with this name: [`Reply::State`].
    Inspect(String),
    /// Opens volumes for reading: [`Reply::Done`]. Later requests name them by their position.
    Open(Vec<VolumeId>),
    /// Lists a volume while it is in use: a [`Reply::Entry`] for each file, then [`Reply::Done`].
    Scan(usize),
    /// Fixes the state of all open volumes at one moment: [`Reply::Captured`]. It needs a scan of each.
    Capture,
    /// Repeats the listing of the last scan or capture.
    List(usize),
    /// Sends regular files, given by their positions in the last listing: [`Reply::Chunk`]s.
    Read(usize, Vec<u32>),
    /// Receives a spare copy. After [`Reply::Done`], the client sends [`Item`]s, and gets [`Reply::Received`].
    Receive(u8, Staging),
    /// Deletes the obsolete copy that the annotation of this PersistentVolume names: [`Reply::Done`].
    Discard(String),
    /// Works with spare copies: [`Reply::Done`], unless the request names another reply.
    Copies(CopyRequest),
}

/// A reply of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The request failed for this reason.
    Failed(String),
    /// The request succeeded.
    Done,
    /// All Docker volumes.
    DockerVolumes(Vec<DockerVolume>),
    /// The state of a PersistentVolume.
    State(VolumeState),
    /// Part of a listing.
    Entry(Entry),
    /// The result of a capture.
    Captured(CaptureReport),
    /// Part of a file.
    Chunk(Chunk),
    /// The files are durable. For a PersistentVolume, this is the record of use that identifies their directory.
    Received(String),
    /// All spare copies.
    Copies(Vec<SpareCopy>),
    /// The progress of a transfer.
    Progress(TransferProgress),
}

/// The state of a PersistentVolume on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeState {
    /// Whether its directory exists, and is the one that pods would get.
    pub exists: bool,
    /// Whether that directory has files.
    pub has_data: bool,
    /// The reason why it is lost, if it is.
    pub loss: Option<String>,
    /// Whether a running container has it.
    pub is_in_use: bool,
}

/// The result of a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaptureReport {
    /// For each open volume, whether the capture differs from the settled files of the last scan.
    pub has_changes: Vec<bool>,
    /// Time for which containers were frozen, if any were.
    pub frozen_ms: Option<u64>,
}

/// Part of a file that a node sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Chunk {
    /// The next bytes.
    Data(Bytes),
    /// The end of the file.
    End {
        /// Whether the bytes are those of the listed version of the file.
        is_intact: bool,
    },
    /// The next bytes are a hole of this length. Since version 2.
    Hole(u64),
}

/// Part of a volume that a node receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// The next file, in the order of a listing.
    Entry(Entry),
    /// The next bytes of that file.
    Data(Bytes),
    /// The volume is complete.
    End,
    /// The next bytes of that file are this many zeros. Since version 2.
    Hole(u64),
}
