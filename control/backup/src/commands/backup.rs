//! `backup`: writes a cluster to a file or a repository. Also finds the backup from which `restore` creates a cluster.

use std::fs;
use std::path::Path;

use anyhow::Context;
use cli::arguments::{Backup, KubeContext, Restore, Target};
use cli::progress::Progress;
use tempfile::NamedTempFile;

use super::volume;
use super::volume::catalog::{self, Catalog};
use crate::cluster::{background_runtime, single_threaded_runtime};
use crate::encryption::Passphrase;
use crate::file::{self, describe};
use crate::inventory::check_pattern;
use crate::location::RepositoryLocation;
use crate::volumes::VolumeBackup;

/// Takes a backup, and prints its summary.
pub fn run(options: &Backup, local: Option<&Path>) -> anyhow::Result<()> {
    if !options.volumes {
        return single_threaded_runtime()?.block_on(save(options, local));
    }

    let progress = Progress::new();
    save_with_volumes(options, local, &progress)?.lines().for_each(|line| progress.print_line(line));
    Ok(())
}

/// Writes a backup. The file appears only when it is complete.
async fn save(options: &Backup, local: Option<&Path>) -> anyhow::Result<()> {
    let is_bucket = RepositoryLocation::is_repository(&options.file) && !options.file.is_dir();
    anyhow::ensure!(!is_bucket, "only a backup with --volumes can be written to a bucket");
    check_destination(&options.file, &[options.passphrase_file.as_deref(), options.kubeconfig.as_deref()])?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let target = Target { kubeconfig: options.kubeconfig.clone(), namespace: None };
    let client = cli::connect(&target, local).await?;

    let manifest = file::save(&client, &options.file, passphrase.as_ref()).await?;
    let keys = if passphrase.is_some() { ", with keys and settings" } else { "" };
    Progress::new().print_line(&format!("{}: {}{keys}", options.file.display(), describe(&manifest)));
    Ok(())
}

/// Adds a backup with volumes to a repository, and returns its summary.
pub fn save_with_volumes(options: &Backup, local: Option<&Path>, progress: &Progress) -> anyhow::Result<String> {
    options.exclude.iter().try_for_each(|pattern| check_pattern(pattern)).context("--exclude")?;
    let backup = VolumeBackup {
        location: RepositoryLocation::parse(&options.file)?,
        passphrase_file: options.passphrase_file.clone().context("--volumes needs --passphrase-file")?,
        excluded: options.exclude.clone(),
        retention: options.keep,
    };

    let target = Target { kubeconfig: options.kubeconfig.clone(), namespace: None };
    backup.run(&volume::connect(&target, &KubeContext::default(), local)?, progress)
}

/// If the backup to restore is in a repository, extracts its file. Also returns the command that restores its volumes.
pub fn extract_from_repository(
    options: &Restore,
    passphrase: Option<&Passphrase>,
) -> anyhow::Result<Option<(NamedTempFile, String)>> {
    let location = options.file.display();
    if !RepositoryLocation::is_repository(&options.file) {
        anyhow::ensure!(
            options.backup.is_none() && options.from_cluster.is_none(),
            "--backup and --from-cluster choose from a repository, and {location} is not one"
        );
        return Ok(None);
    }
    let (passphrase, passphrase_file) = passphrase.zip(options.passphrase_file.as_deref()).with_context(|| {
        format!("{location} is not a backup file: to restore from a repository, pass --passphrase-file")
    })?;

    let runtime = background_runtime()?;
    let mut catalog = Catalog::open(&options.file, passphrase, runtime.handle())?;
    let backup = catalog.choose(options.backup.as_deref(), options.from_cluster.as_deref(), None)?.remove(0);
    Progress::new().print_line(&format!("restoring {}", catalog::describe(&backup)));

    let choice = match &options.backup {
        Some(id) => format!(" --backup {id}"),
        None if catalog.clusters().len() > 1 => {
            format!(" --from-cluster {}", catalog::short_cluster_id(&backup.cluster))
        }
        None => String::new(),
    };
    let command =
        format!("bireme volume restore {location} --passphrase-file {} -A{choice}", passphrase_file.display());
    Ok(Some((catalog.extract_cluster_file(&backup, passphrase)?, command)))
}

/// Refuses to replace a device or pipe with a backup, or a file that is among the command's inputs.
pub fn check_destination(file: &Path, inputs: &[Option<&Path>]) -> anyhow::Result<()> {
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
