//! Backups with volumes, in a repository of restic's format. `rustic_core` chunks, compresses and encrypts the data.
//!
//! A backup is a set of snapshots that share a tag: one for each volume, and a last one with the cluster's own files, which
//! makes the backup visible. An open repository holds one of restic's locks. rustic takes none, so unused
//! data is first marked, and deleted a day later.
//!
//! All calls block. This crate knows no Kubernetes object, and reaches storage only through [`Storage`].

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

mod backend;
mod check;
mod cipher;
mod error;
mod holes;
mod index;
mod keys;
mod lock;
mod node;
mod packs;
mod reader;
mod repair;
mod repository;
mod retention;
mod source;
mod storage;
mod sys;
mod verification;
mod writer;

#[cfg(test)]
mod tests;

pub use check::CheckReport;
pub use error::{RepositoryError, Result};
pub use repository::{Access, Backup, Repository};
pub use retention::RetentionReport;
pub use storage::{Directory, Storage};
pub use writer::{BackupWriter, Pass, VolumeCopy};

/// Receives the number of bytes that are done, and their total.
pub type ProgressCallback = std::sync::Arc<dyn Fn(u64, u64) + Send + Sync>;
