//! `restore`: creates the data directory of a new cluster from a backup.

mod cluster_settings;

use std::fs;

use anyhow::Context;
use backup::commands::backup::extract_from_repository;
use backup::encryption::Passphrase;
use backup::file::{BackupFile, describe};
use cli::arguments::Restore;
use cli::progress::Progress;
use runtime_contract::privileges::Privileges;
use seam::Seam;
use store::StoreConfig;

use crate::roles::instance::Instance;
use crate::roles::private_files::private_dir;
use crate::roles::settings;
use crate::roles::up::hand_over;

/// Creates the store of a new cluster from a backup.
pub(crate) fn run(options: &Restore, privileges: Privileges) -> anyhow::Result<()> {
    let data = options.data_dir.clone().map_or_else(|| settings::default_data_dir(privileges), Ok)?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let extracted = extract_from_repository(options, passphrase.as_ref())?;
    let path = extracted.as_ref().map_or(options.file.as_path(), |(file, _)| file.path());
    let open = || BackupFile::open(path, passphrase.as_ref());
    let file = open()?;
    let mut instance = Instance::open(&data, privileges)?;
    let _lock = instance.lock()?;
    instance.wait_for_earlier()?;
    private_dir(&instance.server_dir())?;
    let dir = instance.server_dir().join("store");
    let mut config = StoreConfig::new(dir.clone());
    let notes = cluster_settings::restore(file, options, &mut instance, &mut config)?;
    let manifest = store::backup::restore(&config, open()?.objects, &Seam::real())?;
    hand_over(&instance, &dir)?;
    for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
        hand_over(&instance, &entry?.path())?;
    }
    let progress = Progress::new();
    progress.print_line(&format!("restored {}; start the cluster:", describe(&manifest)));
    progress.print_line(&format!("  bireme up --data-dir {}", data.display()));
    notes.iter().for_each(|note| progress.print_line(note));
    if let Some((_, command)) = &extracted {
        cli::output::long_note(&format!("then delete the nodes that are gone, and restore the volumes:\n  {command}"));
    }
    Ok(())
}
