//! Scheduled backups with volumes. Each runs in a child process, which returns its memory and threads when it exits.

use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use api::meta::Timestamp;
use cli::Client;
use cli::progress::Progress;
use serde::{Deserialize, Serialize};

use super::cluster::Cluster;
use super::location::RepositoryLocation;
use super::volumes::VolumeBackup;
use crate::roles::child::OWN_BINARY;
use crate::roles::launch;

/// Name of the file in the data directory with the [`LastSuccess`].
pub(super) const STATE_FILE: &str = "last-volume-backup.json";

/// The first line of the child's standard input.
#[derive(Serialize, Deserialize)]
struct Job {
    backup: VolumeBackup,
    kubeconfig: PathBuf,
}

/// The newest complete backup. Without this record, the next one is due at once.
#[derive(Serialize, Deserialize)]
struct LastSuccess {
    location: RepositoryLocation,
    /// Seconds since 1970.
    started: i64,
}

/// Returns the start of the newest complete backup to the present location.
pub(super) fn last_success(state_file: &Path, backup: &VolumeBackup) -> Option<Timestamp> {
    let last: LastSuccess = serde_json::from_slice(&fs::read(state_file).ok()?).ok()?;
    Timestamp::from_second(last.started).ok().filter(|_| last.location == backup.location)
}

pub(super) fn record_success(state_file: &Path, backup: &VolumeBackup, started: Timestamp) -> anyhow::Result<()> {
    let last = serde_json::to_vec(&LastSuccess { location: backup.location.clone(), started: started.as_second() })?;
    let written = file_io::write_atomically(state_file, &last, file_io::OWNER_ONLY);
    written.with_context(|| format!("cannot write {}", state_file.display()))
}

/// Takes a backup in a child, and returns the line that describes it.
pub(super) fn run_in_child(backup: &VolumeBackup, kubeconfig: &Path) -> anyhow::Result<String> {
    let job = serde_json::to_string(&Job { backup: backup.clone(), kubeconfig: kubeconfig.to_owned() })?;
    let mut command = Command::new(OWN_BINARY);
    command.arg(launch::VOLUME_BACKUP).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start the backup of the volumes")?;

    // The child stops when this end closes, so it stays open until the child has exited.
    let mut input = child.stdin.take().context("the child has no standard input")?;
    let sent = writeln!(input, "{job}");
    let output = child.wait_with_output().context("cannot wait for the backup of the volumes")?;

    let message = String::from_utf8_lossy(&output.stderr);
    match message.trim().strip_prefix("error: ") {
        _ if output.status.success() => sent.context("cannot send the settings of the backup")?,
        Some(error) => anyhow::bail!("{error}"),
        None => anyhow::bail!("the backup of the volumes ended with {}: {message}", output.status),
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The child's entry point.
pub(crate) fn run() -> anyhow::Result<()> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).context("cannot read the settings of the backup")?;
    let job: Job = serde_json::from_str(&line).context("invalid settings of the backup")?;

    std::thread::spawn(|| {
        // The parent sends nothing more, so this returns when it has exited. A backup is safe to interrupt.
        drop(io::stdin().read(&mut [0]));
        std::process::exit(1);
    });

    let kubeconfig = fs::read_to_string(&job.kubeconfig);
    let kubeconfig = kubeconfig.with_context(|| format!("cannot read {}", job.kubeconfig.display()))?;
    let cluster = Cluster::connect(async { Client::from_kubeconfig(&kubeconfig).await?.without_proxy() })?;
    Ok(cli::output::line(&job.backup.run(&cluster, &Progress::silent())?)?)
}
