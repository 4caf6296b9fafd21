//! Rules of Docker, ufw, firewalld and others that drop packets of pods.

use std::fs;
use std::path::Path;

use anyhow::Context;
use network::firewall::{BlockingChain, PodTraffic, find_blocking};
use runtime_contract::privileges::Privileges;

use crate::roles::firewall::pod_traffic;
use crate::roles::instance::{self, Instance};

/// Begin of the interfaces of a cluster that does not exist yet. No rule accepts it by chance.
const FUTURE_INTERFACES: &str = "bireme";

/// Finds the chains that drop packets of the pods of the cluster in a data directory, or of one that is made there later.
/// Only root can see them. The second value is whether there is a cluster, so that its interfaces are known.
pub(super) fn find(privileges: Privileges, data: &Path) -> anyhow::Result<(Vec<BlockingChain>, bool)> {
    anyhow::ensure!(privileges == Privileges::Root, "only root can read the rules");
    let file = instance::file(data);
    let instance = match fs::read(&file) {
        Ok(bytes) => {
            let instance: Instance =
                serde_json::from_slice(&bytes).with_context(|| format!("cannot read {}", file.display()))?;
            Some(instance)
        }
        Err(_) => None,
    };
    let pods = instance.as_ref().map_or_else(
        || PodTraffic { interfaces: FUTURE_INTERFACES.to_owned(), ranges: vec![([10, 64, 0, 0].into(), 16).into()] },
        pod_traffic,
    );
    let mut chains = find_blocking(&pods).context("cannot list the firewall rules")?;
    // Each start of a node makes its exceptions there.
    chains.retain(|chain| instance.is_some() || chain.docker_user.is_none());
    Ok((chains, instance.is_some()))
}
