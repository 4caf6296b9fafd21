//! Checks that keep a start from replacing a cluster with an empty one, or from using the addresses of another.

use std::fs;
use std::net::IpAddr;

use runtime_contract::privileges::Privileges;

use super::{Instance, claimed_directories, file, slots_apart_from};
use crate::roles::network_settings::machine_addresses;
use crate::roles::server_files;
use crate::roles::settings::{Parts, Settings};

/// Paths in a data directory that exist only after it has been part of a running cluster.
const SIGNS_OF_USE: [&str; 3] = ["identity.json", "node/pods", "kubeconfig"];

/// Refuses to create a cluster in the data directory of another. The new one would remove the pods of the old one, and its
/// scheduled backups would displace the old ones.
pub(crate) fn check_not_replacing(settings: &Settings) -> anyhow::Result<()> {
    let data = &settings.data_dir;
    let may_create = settings.parts != Parts::Node && settings.join_target.is_none();
    let was_used = || file(data).exists() && SIGNS_OF_USE.iter().any(|path| data.join(path).exists());
    // A directory that cannot be read is reported later, with the user that it belongs to.
    if !may_create || !was_used() || server_files::has_state(&data.join("server")).unwrap_or(true) {
        return Ok(());
    }

    anyhow::bail!(
        "{dir} belongs to a cluster, but {dir}/server is missing or empty. On a worker node, run `bireme node`. On a \
         control-plane node, mount the missing disk, pass --join and --token, or restore a backup (see \
         docs/operations/recovery.md). To create a new cluster, run `bireme down --data-dir {dir}` and move that directory away",
        dir = data.display(),
    )
}

/// Refuses to start a node while another cluster with the same slot uses its addresses. That happens with a data directory
/// from another machine.
pub(crate) fn check_slot_unused(instance: &Instance) -> anyhow::Result<()> {
    let has_network = |instance: &Instance| instance.run_dir().join("network").exists();
    if instance.privileges != Privileges::Root || instance.joined.is_some() || has_network(instance) {
        return Ok(());
    }
    let addresses: Vec<IpAddr> = machine_addresses()?.into_iter().map(|(address, _)| address).collect();
    if slots_apart_from(&addresses).any(|slot| slot == instance.slot) {
        return Ok(());
    }

    for (_, data) in claimed_directories()? {
        let other = fs::read(file(&data)).ok().and_then(|bytes| serde_json::from_slice::<Instance>(&bytes).ok());
        anyhow::ensure!(
            !other.is_some_and(|other| other.slot == instance.slot && other.joined.is_none() && has_network(&other)),
            "the cluster in {dir} uses the same pod and Service CIDRs as this one: stop it, and run `bireme down \
             --data-dir {dir}`",
            dir = data.display(),
        );
    }
    Ok(())
}
