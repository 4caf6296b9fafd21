//! The search for the volumes that a claim can have, and for the claims that can have a volume. Class and size are indexed, so
//! that few objects are decoded.

use serde_json::Value;

use super::{Claim, Volume};
use crate::meta::Resource;
use crate::quantity::Quantity;
use crate::record::{DecodeError, Record};
use crate::view::View;

/// Indexed field with the storage class of a volume or claim. It is not for clients.
const CLASS_FIELD: &str = "storage-class";
/// Indexed field with the size of a volume. It is not for clients.
const SIZE_FIELD: &str = "storage-size";

/// A volume and its stored object.
type StoredVolume<'v> = (&'v Record, Volume);

/// Returns the indexed fields of a PersistentVolume.
#[must_use]
pub fn volume_fields(volume: &Value) -> Vec<(&'static str, String)> {
    let Volume { class, size, .. } = Volume::of(volume);
    vec![(CLASS_FIELD, class), (SIZE_FIELD, size.to_string())]
}

/// Returns the indexed fields of a PersistentVolumeClaim.
#[must_use]
pub fn claim_fields(claim: &Value) -> Vec<(&'static str, String)> {
    vec![(CLASS_FIELD, Claim::of(claim).class.unwrap_or_default())]
}

/// Returns the volumes for a claim that requests no particular one: first any that is reserved for it, then by size and name.
/// They are decoded as the iterator advances.
///
/// # Errors
/// If a stored object cannot be parsed.
pub fn matching_volumes<'v>(
    view: &'v View,
    claim: &Claim,
) -> Result<impl Iterator<Item = Result<StoredVolume<'v>, DecodeError>>, DecodeError> {
    let path = claim.path();
    let mut candidates = Vec::new();
    for record in view.list(&Resource::new("", "persistentvolumes"), None) {
        let bound_claim = record.header.facts.storage().and_then(|facts| facts.other.as_deref());
        if bound_claim.is_some_and(|bound_claim| bound_claim != path) {
            continue;
        }

        // Releases before 0.1.2 stored a volume without these fields, and perhaps without its claim in the facts.
        let indexed =
            record.field(CLASS_FIELD).zip(record.field(SIZE_FIELD).and_then(|size| size.parse::<Quantity>().ok()));
        match indexed {
            Some((class, _)) if bound_claim.is_none() && class != claim.class_name() => {}
            Some((_, size)) => candidates.push((bound_claim.is_none(), size, &**record)),
            None => {
                let volume = Volume::of(&record.decode()?);
                candidates.extend(volume.matches(claim).then_some((volume.claim.is_none(), volume.size, &**record)));
            }
        }
    }

    // The list is sorted by name already.
    candidates.retain(|(_, size, _)| *size >= claim.size);
    candidates.sort_by_key(|(is_free, size, _)| (*is_free, *size));
    let volumes = candidates.into_iter().map(|(_, _, record)| Ok((record, Volume::of(&record.decode()?))));
    Ok(volumes.filter(move |decoded| decoded.as_ref().map_or(true, |(_, volume)| volume.matches(claim))))
}

/// Whether a stored claim that requests no particular volume can have this free one.
#[must_use]
pub fn may_take(claim: &Record, volume: &Volume) -> bool {
    claim.field(CLASS_FIELD).is_none_or(|class| class == volume.class)
        && claim.decode().is_ok_and(|claim| volume.matches(&Claim::of(&claim)))
}
