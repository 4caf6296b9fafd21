//! Reads and writes the files of a volume for backups, restores and moves, and the protocol that carries them.
//!
//! A command opens a [`Session`] with a node. The node answers from a [`Source`], which reads a volume while it is in use,
//! or fills a new directory with [`receive`]. The node never learns where the files go, so it needs neither the passphrase
//! of a backup nor the credentials of its storage.
//!
//! All calls block. This crate knows no pods, no API and no repository.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod connection;
mod copies;
mod entry;
mod error;
mod protocol;
mod receive;
mod relay;
mod session;
mod source;
mod spool;
mod walk;

#[cfg(test)]
mod tests;

pub use connection::Connection;
pub use copies::{CopyRequest, CopyState, Retention, SpareCopy, Staging, TransferProgress};
pub use entry::{Entry, Kind, Time, total_size};
pub use error::{Result, TransferError};
pub use protocol::{
    CHUNK_SIZE, CaptureReport, Chunk, DockerVolume, Item, PATH, PROTOCOL, Reply, Request, VolumeId, VolumeState,
};
pub use receive::receive;
pub use relay::relay;
pub use session::Session;
pub use source::{Capture, Source, Writers};
