//! Moves and restores that release 0.2.0 has left unfinished.

use api::storage::{OBSOLETE_COPY_ANNOTATION, TRANSFER_ANNOTATION};
use serde_json::json;

use super::{ClaimVolume, TRANSACTION_ANNOTATION, annotations, encode};

impl ClaimVolume<'_> {
    /// Ends a transfer that release 0.2.0 has begun. Its directory becomes the obsolete copy.
    pub(in crate::commands::volume) fn release_without_transaction(&self) -> anyhow::Result<()> {
        self.clean_up()?;
        self.update(&|object| {
            let copy =
                object.volume.transfer.as_ref().filter(|_| object.participation.is_none()).map(|it| encode(&it.to));
            let changes =
                |copy| json!({TRANSFER_ANNOTATION: null, TRANSACTION_ANNOTATION: null, OBSOLETE_COPY_ANNOTATION: copy});
            Ok(copy.map(|copy| annotations(&changes(copy))))
        })
    }
}
