//! Backups of a cluster and of its volumes, their schedule, and the commands that restore and move volumes.
//!
//! The code reaches a cluster only as a client of its API. [`mod@file`] downloads and reads the backups of the control plane,
//! [`schedule`] takes backups at intervals, and [`commands`] has what users run. The format of a repository is in the crate
//! `backup-repository`. The binary creates a data directory from a backup, because only it knows that layout.

mod cluster;
pub mod commands;
mod default_store;
mod destination;
pub mod encryption;
pub mod file;
mod in_memory;
mod inventory;
pub mod lineage;
mod location;
pub mod metrics;
pub mod reporter;
mod announcements;
mod retention;
mod s3;
pub mod schedule;
pub mod settings;
pub mod status;
mod time_limits;
mod users;
pub mod volume_schedule;
mod volumes;

use std::path::PathBuf;

/// The control-plane node that a schedule belongs to.
#[derive(Debug)]
pub struct ServerInstance {
    /// The ID of its data directory, which is part of the names of its backups.
    pub id: String,
    /// The data directory, in which the schedule keeps its state.
    pub data: PathBuf,
    /// The server's working directory, in which it finds the metrics of the schedule.
    pub server_dir: PathBuf,
}
