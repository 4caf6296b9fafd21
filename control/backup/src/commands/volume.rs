//! `volume`: lists backups, restores volumes from them, and moves volumes between nodes.

pub(super) mod catalog;
mod claims;
mod file_changes;
mod listing;
mod namespace;
pub mod objects;
mod placement;
mod pods;
mod relocate;
mod replaced;
mod restore;
mod selection;
mod transaction;
mod transfer;

use std::path::Path;

use cli::arguments::{CancelTransfer, KubeContext, Target};
use cli::output;
use volume_transfer::{Entry, Item, Session, Time};

pub use self::listing::list_backups;
pub use self::relocate::move_volumes;
pub use self::replaced::{confirm, list_replaced, undo};
pub use self::restore::restore;
use self::transaction::{Intent, Resolution};
use self::transfer::ClaimVolume;
use crate::cluster::Cluster;

/// Connects to the cluster of a command.
pub(super) fn connect(target: &Target, context: &KubeContext, local: Option<&Path>) -> anyhow::Result<Cluster> {
    Cluster::connect(cli::connect_in(target, context, local))
}

/// Returns a random ID for a transaction or a copy.
fn new_id() -> String {
    format!("{:08x}", seam::Seam::real().uuid().as_fields().0)
}

fn now_seconds() -> i64 {
    seam::Seam::real().now().as_second()
}

fn warn(message: &str) {
    output::long_note(&format!("warning: {message}"));
}

/// Ends an interrupted move or restore, and deletes the copies that it has staged.
pub fn cancel(options: &CancelTransfer, local: Option<&Path>) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, local)?;
    let volume = ClaimVolume::find(&cluster, &cluster.client.namespace, &options.claim)?;

    let resolution = transaction::resolve(&volume, Intent::Cancel)?;
    let object = volume.read()?;
    let unfinished = object.restored_from.as_ref().filter(|_| object.is_restore_unfinished());

    let outcome = match resolution {
        Resolution::Idle if unfinished.is_some() => ", and has nothing to cancel",
        Resolution::Idle => {
            ", and no move or restore of it is unfinished (`bireme volume replaced` lists recent restores)"
        }
        Resolution::Aborted => ", with the data that it had before, like the other volumes of that command",
        Resolution::Committed => {
            ", with its new data, like the other volumes of that command, because their switch had begun"
        }
    };
    volume.delete_staged_copies();
    output::line(&format!("{} is on node {}{outcome}", volume.display_name(), object.node()))?;

    // The mark stays, because it keeps a repeated restore from using a backup of the half-restored state.
    if let Some(backup) = unfinished {
        output::line(&format!(
            "it was restored from backup {backup} by a command that did not finish: repeat that command to restore the \
             rest, or pass --backup ID to restore another backup"
        ))?;
    }
    Ok(())
}

/// Sends the files of a volume that no pod has used.
fn send_empty_volume(to: &Session) -> anyhow::Result<()> {
    Ok(to.upload(&Item::Entry(Entry::empty_root(Time { seconds: now_seconds(), nanoseconds: 0 })))?)
}
