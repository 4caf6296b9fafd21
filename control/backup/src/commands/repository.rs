//! `volume check` and `volume forget`: maintain a backup repository. Neither needs a cluster.

use std::path::Path;

use backup_repository::{Access, Repository};
use cli::arguments::{CheckRepository, ForgetBackup};
use cli::output;
use cli::progress::Progress;
use tokio::runtime::Handle;

use crate::cluster::background_runtime;
use crate::encryption::Passphrase;
use crate::location::RepositoryLocation;

fn notify(line: &str) {
    Progress::new().print_line(line);
}

fn open(argument: &Path, passphrase_file: &Path, access: Access, runtime: &Handle) -> anyhow::Result<Repository> {
    let (passphrase, storage) =
        (Passphrase::read(passphrase_file)?, RepositoryLocation::parse(argument)?.storage(runtime)?);
    Ok(Repository::open_with(storage, passphrase.text()?, access, &notify)?)
}

fn print_warnings(repository: &Repository) {
    repository.warnings().iter().for_each(|warning| notify(&format!("warning: {warning}")));
}

/// Checks a repository, and repairs it on request. Fails if damage remains.
pub fn check(options: &CheckRepository) -> anyhow::Result<()> {
    let (runtime, access) = (background_runtime()?, if options.repair { Access::Write } else { Access::Read });
    let mut repository = open(&options.repository, &options.passphrase_file, access, runtime.handle())?;
    print_warnings(&repository);

    let mut report = repository.check(if options.read_data { 100 } else { options.read_data_subset.unwrap_or(0) })?;
    if options.repair && !report.is_ok() {
        report.damaged_files().try_for_each(|line| output::line(&format!("repairing: {line}")))?;
        repository.repair(&report, &notify)?;
        report = repository.check(0)?;
    }

    anyhow::ensure!(report.is_ok(), "{report}");
    Ok(report.to_string().lines().try_for_each(output::line)?)
}

/// Deletes a backup, and prunes the repository.
pub fn forget(options: &ForgetBackup) -> anyhow::Result<()> {
    let runtime = background_runtime()?;
    let mut repository = open(&options.repository, &options.passphrase_file, Access::Write, runtime.handle())?;

    let report = repository.forget(&options.backup, &notify)?;
    print_warnings(&repository);
    report.notes().iter().for_each(|note| notify(note));
    Ok(output::line(&format!("deleted backup {} from {}", options.backup, repository.location()))?)
}
