//! Scheduled backups with volumes, and checks of their repository. Each runs in a child process, which returns its memory
//! and threads when it exits.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Context;
use backup_repository::{Access, Repository};
use cli::progress::Progress;
use hyper::body::Bytes;
use processes::OWN_BINARY;
use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, background_runtime};
use super::destination::DestinationRecord;
use super::encryption::Passphrase;
use super::reporter::connect;
use super::volumes::VolumeBackup;

/// Hidden first argument of the child. The binary must call [`run`] when it gets it.
pub const ROLE: &str = "volume-backup-role";
/// Start of the line with which the child's error begins.
const ERROR_PREFIX: &str = "error: ";

/// The work of a child, which is the first line of its standard input.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) backup: VolumeBackup,
    pub(super) kubeconfig: PathBuf,
    pub(super) record: DestinationRecord,
    /// To check the repository instead of taking a backup, the percentage of its data to read.
    pub(super) check: Option<u8>,
}

impl Job {
    /// Runs the job in a child, and prints its lines as they come, because they say why it waits.
    pub(super) fn run_in_child(&self, progress: &Progress) -> anyhow::Result<()> {
        let job = serde_json::to_string(self)?;
        let mut command = Command::new(OWN_BINARY);
        command.arg(ROLE).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start a process")?;

        // The child stops when this end closes, so it stays open until the child has exited.
        let (mut input, output) = child.stdin.take().zip(child.stderr.take()).context("the child has no pipes")?;
        let sent = writeln!(input, "{job}");
        let mut error = Vec::new();
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            match line.strip_prefix(ERROR_PREFIX) {
                None if error.is_empty() => progress.print_line(&line),
                text => error.push(text.unwrap_or(&line).to_owned()),
            }
        }

        let status = child.wait().context("cannot wait for the process")?;
        anyhow::ensure!(error.is_empty(), "{}", error.join("\n"));
        anyhow::ensure!(status.success(), "its process ended with {status}");
        sent.context("cannot send the settings of the backup")
    }

    /// Returns the file `config` of the repository, which identifies it; `None` if it is yet to be created.
    fn find_repository(&self) -> anyhow::Result<Option<Bytes>> {
        let runtime = background_runtime()?;
        let config = match self.backup.location.storage(runtime.handle())?.read("config", None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            config => Some(config?),
        };
        self.record.confirm_repository(config.is_some())?;
        Ok(config)
    }

    fn take_backup(&self) -> anyhow::Result<String> {
        let runtime = background_runtime()?;
        let cluster = Cluster { client: runtime.block_on(connect(&self.kubeconfig))?, runtime };
        let before = self.find_repository()?;
        let summary = self.backup.run(&cluster, &Progress::new());
        if summary.is_err() && before.is_some() {
            return summary;
        }

        // Even a backup that has failed may have created the repository. And its disk can be unmounted at any time.
        let after = self.find_repository();
        let (summary, after) = (summary?, after?);
        let is_same = after.is_some() && (before.is_none() || before == after);
        anyhow::ensure!(is_same, "{} was replaced during the backup: check its disk", self.backup.location.argument());
        Ok(summary)
    }

    fn check_repository(&self, data_percent: u8) -> anyhow::Result<String> {
        self.find_repository()?;
        let (runtime, passphrase) = (background_runtime()?, Passphrase::read(&self.backup.passphrase_file)?);
        let (storage, on_wait) =
            (self.backup.location.storage(runtime.handle())?, |line: &str| Progress::new().print_line(line));
        let mut repository = Repository::open_with(storage, passphrase.text()?, Access::Read, &on_wait)?;

        // Another random share could miss the damage that the last check found, and so end the alert.
        let damage = self.record.damage();
        let report = repository.check(if data_percent > 0 && damage.exists()? { 100 } else { data_percent })?;
        damage.set(!report.is_ok())?;
        anyhow::ensure!(report.is_ok(), "{report}");
        Ok(report.to_string())
    }
}

/// The child's entry point.
pub fn run() -> anyhow::Result<()> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).context("cannot read the settings of the backup")?;
    let job: Job = serde_json::from_str(&line).context("invalid settings of the backup")?;

    std::thread::spawn(|| {
        // The parent sends nothing more, so this returns when it has exited. A backup is safe to interrupt.
        drop(io::stdin().read(&mut [0]));
        std::process::exit(1);
    });

    let summary = match job.check {
        Some(data_percent) => job.check_repository(data_percent)?,
        None => job.take_backup()?,
    };
    summary.lines().for_each(cli::output::note);
    Ok(())
}
