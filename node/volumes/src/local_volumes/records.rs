//! Records of use that are written without a pod: for volumes of release 0.1, and for accepted losses.

use std::io;

use api::storage::{ACCEPT_LOSS_ANNOTATION, LOSS_ACCEPTED, UseRecord, Volume, use_annotation};
use serde_json::{Value, json};

use crate::backing::Backing;
use crate::identity::next_record;
use crate::persistent::Provisioning;
use crate::provisioned::VolumeRoot;

/// Accepts the loss of a volume if there is one, and returns the annotations that answer the request. The answer replaces
/// the request in the same write as the record, so a request never applies to a later loss.
pub(super) fn accept_loss(backing: &Backing, node: &str, root: &VolumeRoot) -> Value {
    match backing.accept_loss(root) {
        Ok(Some(record)) => json!({ACCEPT_LOSS_ANNOTATION: LOSS_ACCEPTED, use_annotation(node): record.to_string()}),
        Ok(None) => {
            json!({ACCEPT_LOSS_ANNOTATION: format!("the volume is not lost: it is at {}", backing.path.display())})
        }
        Err(error) => json!({ACCEPT_LOSS_ANNOTATION: error.to_string()}),
    }
}

/// Whether a volume may have been used although no record says so: by release 0.1, or after the backup from which
/// the cluster was restored.
pub(super) fn may_lack_record(volume: &Volume, backing: &Backing) -> bool {
    let may_hold_data = backing.kind == Provisioning::CreatedOnUse || volume.phase == "Bound";
    may_hold_data && volume.uses.values().all(|record| *record == UseRecord::Never)
}

/// Returns the record that such a volume should have.
pub(super) fn missing_record(backing: &Backing, root: &VolumeRoot) -> io::Result<Option<UseRecord>> {
    let found = match backing.inspect() {
        // A static volume may belong to another node, where its path has another meaning.
        Err(_) if backing.kind != Provisioning::CreatedOnUse => return Ok(None),
        found => found?,
    };

    match (&backing.record, found) {
        (record, Some(found)) if record.is_none() || found.has_data => Ok(Some(next_record(None, found))),
        (None, None) => root.distrust_if_empty().map(|()| None),
        _ => Ok(None),
    }
}
