//! `recover`: backs up or resets the store of a stopped control-plane node, without a majority of its cluster.

use std::fs;
use std::io::Write;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use cli::arguments::{Recover, RecoverCommand};
use cli::progress::Progress;
use runtime_contract::privileges::Privileges;
use seam::Seam;
use store::recovery::{LogReplay, StoppedStore};
use store::{OpenError, StoreConfig};

use crate::roles::instance::Instance;
use crate::roles::server_files::STORE;
use crate::roles::settings;
use crate::roles::up::hand_over;

/// Time after which another member counts as not running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command with the data directory locked.
pub(crate) fn run(options: &Recover, privileges: Privileges) -> anyhow::Result<()> {
    let data = options.data_dir.clone().map_or_else(|| settings::default_data_dir(privileges), Ok)?;
    let dir = data.join("server").join(STORE);
    if !fs::exists(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
        return Err(OpenError::NoState { dir }.into());
    }
    if let RecoverCommand::Backup { file } = &options.command {
        backup::commands::backup::check_destination(file, &[options.key_file.as_deref(), Some(&dir)])?;
    }
    let keys = settings::read_keys(options.key_file.as_deref())?;
    let instance = Instance::open(&data, privileges)?;
    let _lock = instance.lock()?;
    instance.wait_for_earlier()?;

    let result =
        open(&StoreConfig { keys, ..StoreConfig::new(dir.clone()) }, options.skip_log).and_then(|store| match &options
            .command
        {
            RecoverCommand::Backup { file } => write_backup(&store, file),
            RecoverCommand::Reset { force } => reset(store, *force),
        });

    // Even a failed attempt may have created files, which the server must be able to open.
    result.and(hand_over_files(&instance, &dir))
}

fn open(config: &StoreConfig, skip_log: bool) -> anyhow::Result<StoppedStore> {
    let replay = if skip_log { LogReplay::Skip } else { LogReplay::All };
    StoppedStore::open(config, replay, &Seam::real()).map_err(|error| match error {
        OpenError::Locked { what, .. } => {
            anyhow::anyhow!("cannot read the store: {what}; name the file that holds that key with --key-file")
        }
        OpenError::Damaged { file: "log", what, .. } => {
            anyhow::anyhow!("the log is damaged: {what}; pass --skip-log to continue from the last checkpoint")
        }
        error => error.into(),
    })
}

/// Writes a backup that only its owner can read. The file appears only when it is complete.
fn write_backup(store: &StoppedStore, path: &Path) -> anyhow::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let write = || -> std::io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        for part in store.backup() {
            file.write_all(&part?)?;
        }
        file_io::rename_durably(file.as_file(), file.path(), path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))?;

    Progress::new().print_line(&format!("{}: {}", path.display(), describe(store)));
    Ok(())
}

fn reset(store: StoppedStore, force: bool) -> anyhow::Result<()> {
    let (content, others) = (describe(&store), store.other_members());
    if !force {
        check_quorum_lost(&others)?;
    }
    store.reset()?;

    let progress = Progress::new();
    progress.print_line(&format!("this node is now the only member of its cluster, with {content}"));
    if !others.is_empty() {
        progress.print_line(&format!("removed members: {}", others.join(", ")));
    }
    progress.print_line("start it with its usual command; other nodes must join again without their server/store");
    Ok(())
}

/// Refuses a reset while the other members can have a quorum. It would stop them, and discard their newer writes.
fn check_quorum_lost(others: &[String]) -> anyhow::Result<()> {
    let is_running = |member: &&str| {
        let mut addresses = member.to_socket_addrs().into_iter().flatten();
        addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    };
    let running: Vec<&str> = others.iter().map(String::as_str).filter(is_running).collect();

    let members = others.len() + 1;
    anyhow::ensure!(
        running.len() <= members / 2,
        "a majority of the control-plane nodes is still running ({}), and a reset would discard their newer writes: \
         start this node as usual or let it rejoin (see docs/operations/recovery.md); to reset anyway, pass --force",
        running.join(", "),
    );
    Ok(())
}

fn describe(store: &StoppedStore) -> String {
    format!("{} objects as of revision {}", store.view().len(), store.view().revision())
}

fn hand_over_files(instance: &Instance, dir: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            hand_over(instance, &entry.path())?;
        }
    }
    Ok(())
}
