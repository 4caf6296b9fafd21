//! Switches several Docker volumes to spare copies: all of them or none, even if the node is killed.
//!
//! Each record first notes the identity of its directory. After a crash, the identities show which exchanges have happened,
//! and the others are made too.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use seam::blocking;
use serde::{Deserialize, Serialize};
use volume_transfer::{CopyState, DockerVolume, Retention, VolumeId};

use super::copies::{CopyRecord, CopyRecords};
use super::{Result, SessionError, docker, lock_volumes};
use crate::context::Context;
use crate::identity::Storage;

/// The exchange of a copy with the directory of its volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PendingInstall {
    /// ID of the first copy among those that are exchanged together.
    group: String,
    volume: DockerVolume,
    /// Identity of the copy's directory before the exchange.
    identity: String,
    /// The volume's directory, if it existed before.
    destination: Option<PathBuf>,
    retention: Option<Retention>,
}

async fn identity(record: &CopyRecord) -> Result<Option<String>> {
    let path = record.path();
    blocking(move || Ok(Storage::at(&path)?.map(|found| found.identity))).await
}

/// Exchanges the files of volumes with the copies of these IDs.
pub(super) async fn install(
    context: &Context,
    volumes: Vec<(DockerVolume, String)>,
    retention: Option<Retention>,
) -> Result<()> {
    let (records, store) = (CopyRecords::of(context), docker::store(context)?);
    let ids: Vec<VolumeId> = volumes.iter().map(|(volume, _)| VolumeId::Docker(volume.name.clone())).collect();
    let _lock = lock_volumes(context, &ids).await?;

    let (group, mut pending) = (volumes.first().map(|(_, copy)| copy.clone()).unwrap_or_default(), Vec::new());
    let mut pairs = Vec::new();
    for ((volume, copy), id) in volumes.iter().zip(&ids) {
        let missing = || SessionError::Refused(format!("the copy of volume {} has been deleted", volume.name));
        let mut record =
            records.find_complete(copy, id).await?.filter(|it| it.install.is_none()).ok_or_else(missing)?;
        let identity = identity(&record).await?.ok_or_else(missing)?;
        record.labels.extend(volume.labels.clone());
        let volume = DockerVolume { labels: record.labels.clone(), ..volume.clone() };
        pairs.push((volume.clone(), record.path()));
        let (group, retention) = (group.clone(), retention.clone());
        let destination = store.directory(&volume.name).await.ok().flatten();
        record.install = Some(PendingInstall { group, volume, identity, destination, retention });
        pending.push(record);
    }
    for record in &pending {
        records.save(record).await?;
    }

    let installed = store.install(&pairs, retention.is_some()).await;
    let finished = finish(context, pending).await;
    installed.map_err(SessionError::from).and(finished)
}

/// Makes the remaining exchanges of existing volumes before the engine starts, and with it their containers.
pub(super) async fn exchange_before_start(context: &Context) -> Result<()> {
    let (mut begun, mut remaining) = (Vec::new(), Vec::new());
    for record in CopyRecords::of(context).list().await? {
        let (found, path) = (identity(&record).await?, record.path());
        match record.install {
            Some(install) if found.as_ref() == Some(&install.identity) => remaining.push((path, install)),
            install => begun.extend(install.map(|install| install.group)),
        }
    }

    blocking(move || {
        for (copy, install) in remaining.into_iter().filter(|(_, install)| begun.contains(&install.group)) {
            let Some(data) = install.destination else { continue };
            renameat2(AT_FDCWD, &copy, AT_FDCWD, &data, RenameFlags::RENAME_EXCHANGE).map_err(std::io::Error::from)?;
            file_io::sync_parent(&data).and_then(|()| file_io::sync_parent(&copy))?;
        }
        Ok(())
    })
    .await
}

/// Completes the exchanges that a crash has interrupted.
pub(super) async fn recover(context: &Context) -> Result<()> {
    let records = CopyRecords::of(context);
    let mut groups: BTreeMap<String, Vec<VolumeId>> = BTreeMap::new();
    for CopyRecord { copy, install, .. } in records.list().await? {
        if let Some(install) = install {
            groups.entry(install.group).or_default().push(copy.volume);
        }
    }

    for (group, volumes) in groups {
        let _lock = lock_volumes(context, &volumes).await?;
        let mut pending = records.list().await?;
        pending.retain(|record| record.install.as_ref().is_some_and(|install| install.group == group));
        finish(context, pending).await?;
    }
    Ok(())
}

/// Makes the remaining exchanges if any has happened, and then records what each directory holds.
async fn finish(context: &Context, pending: Vec<CopyRecord>) -> Result<()> {
    let (records, mut remaining) = (CopyRecords::of(context), Vec::new());
    for record in &pending {
        let Some(install) = &record.install else { continue };
        if identity(record).await?.as_ref() == Some(&install.identity) {
            remaining.push((install.volume.clone(), record.path()));
        }
    }

    let has_begun = remaining.len() < pending.len();
    if has_begun && !remaining.is_empty() {
        docker::store(context)?.install(&remaining, true).await?;
    }

    for mut record in pending {
        let retention = record.install.take().and_then(|install| install.retention).filter(|it| it.seconds > 0);
        match retention {
            _ if !has_begun => records.save(&record).await?,
            Some(retention) if identity(&record).await?.is_some() => {
                record.copy.state = CopyState::Replaced(retention);
                record.copy.since = context.seam.now().as_second();
                records.save(&record).await?;
            }
            _ => records.delete(&record).await?,
        }
    }
    Ok(())
}
