//! `volume replaced`, `undo` and `confirm`: the data that restores have replaced, and that nodes keep for a while.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use api::meta::Timestamp;
use api::storage::{TransferKind, Volume};
use cli::arguments::{ConfirmRestore, ListReplaced, Replacement, UndoRestore};
use cli::output;
use volume_transfer::{CopyRequest, CopyState, DockerVolume, Retention, SpareCopy, VolumeId};

use super::listing::print_table;
use super::pods::PodStopper;
use super::transaction::{self, Member, Source, Transaction};
use super::transfer::{ClaimVolume, volume_path};
use super::{claims, connect, new_id, now_seconds, warn};
use crate::cluster::{Cluster, StorageNode};

/// The former files of a volume.
struct ReplacedCopy<'a> {
    node: StorageNode,
    copy: SpareCopy,
    retention: Retention,
    /// Name of the volume, as in backups.
    name: String,
    /// Its PVC, unless it is a Docker volume or has been deleted.
    claim: Option<ClaimVolume<'a>>,
}

/// Lists the replaced copies of all nodes, the newest first. Also returns the errors of nodes that do not answer.
fn find_copies(cluster: &Cluster) -> anyhow::Result<(Vec<ReplacedCopy<'_>>, String)> {
    // The former files of a restore that was interrupted after its switch are not kept as copies yet.
    transaction::finish_all(cluster)?;

    let (mut found, mut failures) = (Vec::new(), String::new());
    for node in cluster.nodes()? {
        let copies = cluster.session(&node).and_then(|session| Ok(session.copies()?));
        for copy in copies.inspect_err(|error| failures += &format!("\n  {error:#}")).unwrap_or_default() {
            let CopyState::Replaced(retention) = copy.state.clone() else { continue };
            let (name, claim) = match &copy.volume {
                VolumeId::Docker(name) => (format!("docker/{}/{name}", node.name), None),
                VolumeId::Persistent(name) => {
                    let volume =
                        cluster.find(&volume_path(name))?.map(|it| Volume::of(&it)).filter(|it| it.claim.is_some());
                    let claim = volume.map(|volume| ClaimVolume::of(cluster, &volume));
                    (claim.as_ref().map_or_else(|| format!("pv/{name}"), ClaimVolume::display_name), claim)
                }
            };
            found.push(ReplacedCopy { node: node.clone(), copy, retention, name, claim });
        }
    }
    found.sort_by_key(|it| (std::cmp::Reverse(it.copy.since), it.retention.transaction.clone(), it.name.clone()));
    Ok((found, failures))
}

fn format_seconds(seconds: i64) -> String {
    Timestamp::from_second(seconds).map(|time| time.to_string()).unwrap_or_default()
}

/// Tells the user how to get back the data that a transaction has replaced.
pub(super) fn print_undo_hint(transaction: &str, keep: Duration) -> anyhow::Result<()> {
    let until = format_seconds(now_seconds().saturating_add_unsigned(keep.as_secs()));
    let hint = format!(
        "the replaced data is kept until {until}: `bireme volume undo {transaction}` puts it back, and `bireme volume \
         confirm {transaction}` deletes it"
    );
    Ok(if keep.is_zero() { Ok(()) } else { output::line(&hint) }?)
}

/// Runs `volume replaced`.
pub fn list_replaced(options: &ListReplaced, local: Option<&Path>) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, local)?;
    let (mut copies, failures) = find_copies(&cluster)?;
    if let Some(namespace) = &options.target.namespace {
        copies.retain(|it| it.claim.as_ref().is_some_and(|claim| claim.namespace == *namespace));
    }

    let row = |ReplacedCopy { node, copy, retention, name, .. }: ReplacedCopy<'_>| {
        let [since, expiry] = [copy.since, copy.expiry().unwrap_or_default()].map(format_seconds);
        vec![retention.transaction, name, node.name, since, expiry, copy.path]
    };
    print_table("ID VOLUME NODE REPLACED EXPIRES PATH", copies.into_iter().map(row).collect())?;
    anyhow::ensure!(failures.is_empty(), "the list is incomplete:{failures}");
    Ok(())
}

fn unknown_id(id: &str, failures: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "no replaced data has the ID {id}: it has expired, or has been put back or deleted (`bireme volume replaced` \
         lists the IDs){failures}"
    )
}

/// Runs `volume confirm`.
pub fn confirm(options: &ConfirmRestore, local: Option<&Path>) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, local)?;
    let (mut copies, failures) = find_copies(&cluster)?;
    copies.retain(|it| options.all || options.ids.contains(&it.retention.transaction));
    if let Some(id) = options.ids.iter().find(|id| copies.iter().all(|it| it.retention.transaction != **id)) {
        return Err(unknown_id(id, &failures));
    }

    for it in &copies {
        let loss = it.claim.as_ref().map(ClaimVolume::state).transpose()?.filter(|state| !state.exists);
        anyhow::ensure!(
            loss.is_none(),
            "{} is lost, so its replaced data may be the only copy: restore it, or run `bireme volume undo {}`",
            it.name,
            it.retention.transaction
        );
    }
    for ReplacedCopy { node, copy, name, .. } in copies {
        let deleted = cluster.session(&node)?.change_copies(CopyRequest::DeleteReplaced(copy.id));
        deleted.with_context(|| format!("cannot delete the replaced data of {name}"))?;
        output::line(&format!("deleted the replaced data of {name} on node {}", node.name))?;
    }
    anyhow::ensure!(failures.is_empty(), "some nodes may still have replaced data:{failures}");
    Ok(())
}

/// Runs `volume undo`.
pub fn undo(options: &UndoRestore, local: Option<&Path>) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, local)?;
    let (mut copies, failures) = find_copies(&cluster)?;
    copies.retain(|it| it.retention.transaction == options.id);
    let first = copies.first().ok_or_else(|| unknown_id(&options.id, &failures))?;

    let (expected, names) =
        (first.retention.volumes, copies.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", "));
    anyhow::ensure!(
        copies.len() >= expected || options.partial,
        "{expected} volumes changed together, but only these have their former data: {names}. Pass --partial to put that \
         back anyway.{failures}"
    );

    let id = new_id();
    let undone = match first.copy.volume {
        VolumeId::Persistent(_) => undo_claims(&cluster, &id, &copies, options.replacement),
        VolumeId::Docker(_) => {
            undo_docker_volumes(&cluster, &id, &first.node, &copies, options.replacement.keep_replaced)
        }
    };
    undone.with_context(|| format!("cannot put back the data of {names}"))?;

    for ReplacedCopy { node, copy, name, .. } in &copies {
        output::line(&format!("{name} is on node {}, with its data of {}", node.name, format_seconds(copy.since)))?;
    }
    print_undo_hint(&id, options.replacement.keep_replaced)
}

fn undo_claims(cluster: &Cluster, id: &str, copies: &[ReplacedCopy<'_>], options: Replacement) -> anyhow::Result<()> {
    let mut members = Vec::new();
    for ReplacedCopy { node, copy, name, claim, .. } in copies {
        let volume = claim.clone().with_context(|| {
            format!("{name} has been deleted: its former files are in {} on node {}", copy.path, node.name)
        })?;
        let path = Path::new(&copy.path).with_file_name(format!("{}_{}", volume.name, copy.id)).display().to_string();
        members.push(Member { volume, target: node.clone(), copy: copy.id.clone(), path, backup: None });
    }

    let namespace = members.first().map(|member| member.volume.namespace.clone()).unwrap_or_default();
    let stopper = PodStopper::new(cluster, &namespace, options.disable_eviction);
    let transaction =
        Transaction { id: id.to_owned(), kind: TransferKind::Restore, members, keep: options.keep_replaced, stopper };
    transaction.run(&|_| Ok(()), Source::Existing)?;

    for Member { volume, .. } in &transaction.members {
        if let Err(error) = claims::update_default_store(volume, false) {
            warn(&format!("the default store may refuse {}: {error:#}", volume.display_name()));
        }
    }
    Ok(())
}

fn undo_docker_volumes(
    cluster: &Cluster,
    id: &str,
    node: &StorageNode,
    copies: &[ReplacedCopy<'_>],
    keep: Duration,
) -> anyhow::Result<()> {
    let pair = |it: &ReplacedCopy<'_>| {
        let (VolumeId::Docker(name) | VolumeId::Persistent(name)) = &it.copy.volume;
        (DockerVolume { name: name.clone(), ..DockerVolume::default() }, it.copy.id.clone())
    };
    let retention = Some(transaction::retention(id, copies.len(), keep));
    let request = CopyRequest::Install { volumes: copies.iter().map(pair).collect(), retention };
    Ok(cluster.session(node)?.change_copies(request)?)
}
