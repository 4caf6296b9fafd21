//! Refuses to back up a default store whose volume has been emptied, because that copy would displace the intact ones.

use std::collections::BTreeMap;

use api::storage::{STORE_CLAIM, STORE_NAME, STORE_STARTED_ANNOTATION, accept_loss_command};
use serde::Deserialize;
use volume_transfer::{Entry, Kind, VolumeId};

use super::cluster::Cluster;
use super::inventory::SavedVolume;

/// The directory that the store's server creates on its volume when it first starts.
const RECORDS: &[u8] = b".stores";
/// The file that says that the volume was emptied, and that only some stores have been restored since.
const INCOMPLETE: &[u8] = b".stores-lost";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Secret {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

/// The state of a store's volume, as far as its listing tells.
#[derive(Debug, PartialEq, Eq)]
enum Content {
    Complete,
    Incomplete,
    /// The volume is new, or has been emptied.
    Empty,
}

impl Content {
    fn of(listing: &[Entry]) -> Self {
        if listing.iter().any(|entry| entry.path == INCOMPLETE) {
            Self::Incomplete
        } else if listing.iter().any(|entry| entry.path == RECORDS || entry.kind == Kind::File) {
            Self::Complete
        } else {
            Self::Empty
        }
    }
}

/// Fails if the listing is that of a default store that has lost its data. Other volumes pass.
pub(super) fn check(cluster: &Cluster, volume: &SavedVolume, listing: &[Entry]) -> anyhow::Result<()> {
    let claim = volume.name.strip_prefix("pvc/").and_then(|claim| claim.split_once('/'));
    let Some((namespace, STORE_CLAIM)) = claim else { return Ok(()) };

    let is_lost = match Content::of(listing) {
        Content::Complete => false,
        Content::Incomplete => true,
        Content::Empty => volume_of_last_start(cluster, namespace)?.is_some_and(|started| started == volume.id()),
    };
    anyhow::ensure!(
        !is_lost,
        "the volume of the default store has been emptied: restore it, or run `{}`",
        accept_loss_command(namespace, STORE_CLAIM)
    );
    Ok(())
}

fn volume_of_last_start(cluster: &Cluster, namespace: &str) -> anyhow::Result<Option<VolumeId>> {
    let secret = cluster.find(&format!("/api/v1/namespaces/{namespace}/secrets/{STORE_NAME}"))?;
    let mut secret: Secret = secret.map(serde_json::from_value).transpose()?.unwrap_or_default();
    Ok(secret.metadata.annotations.remove(STORE_STARTED_ANNOTATION).map(VolumeId::Persistent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_complete_if_it_has_records_or_the_files_of_an_earlier_release() {
        let content = |entries: &[(&str, Kind)]| {
            let entry =
                |(path, kind): &(&str, Kind)| Entry { path: (*path).into(), kind: kind.clone(), ..Entry::default() };
            Content::of(&Vec::from_iter(entries.iter().map(entry)))
        };

        assert_eq!(content(&[("", Kind::Directory), ("lost+found", Kind::Directory)]), Content::Empty);
        assert_eq!(content(&[(".stores", Kind::Directory)]), Content::Complete);
        assert_eq!(content(&[("deployment.web/version", Kind::File)]), Content::Complete);
        assert_eq!(content(&[(".stores", Kind::Directory), (".stores-lost", Kind::File)]), Content::Incomplete);
    }
}
