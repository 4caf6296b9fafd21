//! `volume backups`: lists the backups in a repository, or the volumes of one.

use cli::arguments::ListBackups;
use cli::output;
use cli::progress::format_bytes;

use super::catalog::{Catalog, format_time, short_cluster_id};
use crate::cluster::background_runtime;
use crate::encryption::Passphrase;
use crate::inventory::Outcome;

/// Prints rows below a header of titles that are separated by spaces.
pub(super) fn print_table(header: &str, mut rows: Vec<Vec<String>>) -> anyhow::Result<()> {
    rows.insert(0, header.split(' ').map(str::to_owned).collect());
    Ok(output::table(&rows).iter().try_for_each(|line| output::line(line))?)
}

/// Runs the command.
pub fn list_backups(options: &ListBackups) -> anyhow::Result<()> {
    let (passphrase, runtime) = (Passphrase::read(&options.passphrase_file)?, background_runtime()?);
    let mut catalog = Catalog::open(&options.repository, &passphrase, runtime.handle())?;
    if let Some(id) = &options.backup {
        return list_volumes(&mut catalog, id);
    }

    let rows = catalog.backups.iter().map(|backup| {
        vec![
            backup.id.clone(),
            format_time(backup),
            backup.volumes.len().to_string(),
            format_bytes(backup.volumes.iter().map(|(_, size)| size).sum()),
            backup.missed.to_string(),
            short_cluster_id(&backup.cluster).to_owned(),
        ]
    });
    print_table("ID TIME VOLUMES SIZE MISSED CLUSTER", rows.collect())?;

    if catalog.clusters().len() > 1 {
        output::long_note(&format!("the repository has several clusters:{}", catalog.describe_clusters()));
    }
    Ok(())
}

fn list_volumes(catalog: &mut Catalog, id: &str) -> anyhow::Result<()> {
    let backup = catalog.choose(Some(id), None, None)?.remove(0);
    let inventory = catalog.inventory(&backup)?;

    let rows = inventory.volumes.iter().map(|volume| {
        let size = backup.volumes.iter().find(|(name, _)| *name == volume.name).map_or(0, |(_, size)| *size);
        let status = match &volume.outcome {
            Outcome::Saved => "saved".to_owned(),
            Outcome::Unused => "never used".to_owned(),
            Outcome::Missed(reason) => format!("missed: {reason}"),
        };
        vec![volume.name.clone(), volume.node.clone(), format_bytes(size), status]
    });
    print_table("NAME NODE SIZE STATUS", rows.collect())
}
