//! `volume move`: moves the volumes of PVCs to another node.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use api::storage::TransferKind;
use cli::arguments::MoveVolume;
use cli::output;
use cli::progress::{Progress, Step, format_bytes};
use std_ext::CollectBTree;
use volume_transfer::{Session, VolumeState};

use super::pods::PodStopper;
use super::transaction::{self, Intent, Member, Source, Transaction};
use super::transfer::ClaimVolume;
use super::{connect, new_id, send_empty_volume, warn};
use crate::cluster::StorageNode;
use crate::inventory::group_by_users;
use crate::users::Users;

/// Maximum time for the pods that have been moved to become ready, if a PodDisruptionBudget needs that for the next ones.
const BUDGET_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs the command. The volumes of one pod move together.
pub fn move_volumes(options: &MoveVolume, local: Option<&Path>) -> anyhow::Result<()> {
    let cluster = connect(&options.target, &options.context, local)?;
    let (namespace, to) = (&cluster.client.namespace, &options.to);
    let target = cluster.node(to)?.with_context(|| format!("node {to} does not exist"))?;
    anyhow::ensure!(!target.is_cordoned, "node {to} is cordoned, so pods could not follow the volume: uncordon it");

    let mut seen = BTreeSet::new();
    let claims: Vec<&str> = options.claims.iter().map(String::as_str).filter(|claim| seen.insert(*claim)).collect();
    let volumes = claims.iter().map(|claim| ClaimVolume::find(&cluster, namespace, claim));
    let volumes = volumes.collect::<anyhow::Result<Vec<_>>>()?;
    let names: Vec<String> = volumes.iter().map(ClaimVolume::display_name).collect();
    let mut users = Users::default();
    users.add_workloads(&cluster, Some(namespace), &names.iter().cloned().collect_btree())?;

    for (other, user) in users.left_out(&names.iter().map(String::as_str).collect_btree()) {
        let volume = ClaimVolume::find(&cluster, namespace, other.rsplit('/').next().unwrap_or(other));
        if volume.and_then(|volume| volume.node()).is_ok_and(|node| node != *to) {
            warn(&format!("{user} also uses {other}, and cannot start until that is on node {to} too"));
        }
    }

    let mut stopper = PodStopper::new(&cluster, namespace, options.disable_eviction);
    for group in group_by_users(volumes.into_iter().zip(names.iter().map(|name| users.direct(name)))) {
        let names: Vec<String> = group.iter().map(ClaimVolume::display_name).collect();
        let step = Progress::new().step(&format!("moving {}", names.join(", ")));
        match move_group(group, &target, stopper.clone(), &step) {
            Ok(summary) => drop(step.done(&summary)),
            Err(error) => {
                step.failed();
                return Err(error.context(format!("cannot move {}", names.join(", "))));
            }
        }
        names.iter().try_for_each(|name| output::line(&format!("{name} is on node {to}")))?;
        stopper.budget_timeout = BUDGET_TIMEOUT;
    }
    Ok(())
}

/// Moves volumes together, and returns a summary.
fn move_group<'a>(
    volumes: Vec<ClaimVolume<'a>>,
    target: &StorageNode,
    stopper: PodStopper<'a>,
    step: &Step,
) -> anyhow::Result<String> {
    let (mut members, mut sources) = (Vec::new(), Vec::new());
    for volume in volumes {
        transaction::resolve(&volume, Intent::Finish)?;
        let from = volume.node()?;
        if from == target.name {
            transaction::resolve(&volume, Intent::Cancel)?;
            continue;
        }

        let source = volume.cluster.node(&from)?;
        let source =
            source.with_context(|| format!("its node {from} has been deleted: use `bireme volume restore`"))?;
        sources.push((volume.clone(), source));
        members.push(Member::new(volume, target, None));
    }
    let Some((_, first)) = sources.first() else { return Ok("nothing to copy".to_owned()) };

    let check = |state: &VolumeState| match &state.loss {
        Some(loss) => anyhow::bail!("the volume is lost: {loss}"),
        None => Ok(()),
    };
    let (gauge, mut size) = (step.gauge(), 0);
    let mut fill = |position: usize, to: &Session| {
        let (volume, node) = &sources[position];
        let state = volume.state()?;
        check(&state)?;
        if !state.exists {
            return send_empty_volume(to);
        }

        let from = volume.cluster.session(node)?;
        from.open(vec![volume.id()])?;
        size += volume_transfer::relay(&from, to, &|done, total| gauge.set_bytes(done, total))?;
        Ok(())
    };

    let transaction = Transaction { id: new_id(), kind: TransferKind::Move, members, keep: Duration::ZERO, stopper };
    transaction.run(&check, Source::AfterStop(&mut fill))?;
    Ok(format!("{} from node {}", format_bytes(size), first.name))
}
