//! `backup` and `restore`: writes every object of a cluster to a file, and creates a new cluster from it.

mod cluster_settings;

use std::fs;
use std::path::Path;

use anyhow::Context;
use cli::arguments::{Backup, Restore, Target};
use cli::progress::Progress;
use runtime_contract::privileges::Privileges;
use seam::Seam;
use store::StoreConfig;

use crate::roles::backup::encryption::Passphrase;
use crate::roles::backup::{self, BackupFile, describe};
use crate::roles::instance::Instance;
use crate::roles::private_files::private_dir;
use crate::roles::settings;
use crate::roles::up::hand_over;

/// Writes a backup. The file appears only when it is complete.
pub(crate) async fn save(options: &Backup, privileges: Privileges) -> anyhow::Result<()> {
    check_destination(&options.file, &[options.passphrase_file.as_deref(), options.kubeconfig.as_deref()])?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let local = settings::default_data_dir(privileges).ok().map(|dir| dir.join("kubeconfig"));
    let target = Target { kubeconfig: options.kubeconfig.clone(), namespace: None };
    let client = cli::connect(&target, local.as_deref()).await?;

    let manifest = backup::save(&client, &options.file, passphrase.as_ref()).await?;
    let keys = if passphrase.is_some() { ", with keys and settings" } else { "" };
    Progress::new().print_line(&format!("{}: {}{keys}", options.file.display(), describe(&manifest)));
    Ok(())
}

/// Refuses to replace a device or pipe with a backup, or a file that is among the command's inputs.
pub(super) fn check_destination(file: &Path, inputs: &[Option<&Path>]) -> anyhow::Result<()> {
    let Ok(metadata) = fs::metadata(file) else { return Ok(()) };
    anyhow::ensure!(metadata.is_file(), "{} is not a regular file: choose another name for the backup", file.display());

    let resolved = file.canonicalize().with_context(|| format!("cannot resolve {}", file.display()))?;
    let mut inputs = inputs.iter().flatten().filter_map(|input| input.canonicalize().ok());
    anyhow::ensure!(
        !inputs.any(|input| resolved.starts_with(input)),
        "the backup would overwrite {}, which this command reads: choose another name",
        file.display(),
    );
    Ok(())
}

/// Creates the store of a new cluster from a backup.
pub(crate) fn restore(options: &Restore, privileges: Privileges) -> anyhow::Result<()> {
    let data = options.data_dir.clone().map_or_else(|| settings::default_data_dir(privileges), Ok)?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let open = || BackupFile::open(&options.file, passphrase.as_ref());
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
    Ok(())
}
