//! Traffic of a node that Docker, ufw, firewalld or other rules block.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context;
use network::firewall::{BlockedTraffic, Exposure, ForeignRules, PodTraffic, PortUser};
use runtime_contract::privileges::Privileges;
use runtime_contract::runfile;
use std_ext::CollectBTree;

use super::sysctls::has_running_node;
use crate::roles::firewall::{exposure_file, pod_traffic, tcp_port};
use crate::roles::instance::{self, Instance};

/// Prefix of the interfaces of a cluster that does not exist yet. No rule accepts it by chance.
const FUTURE_INTERFACES: &str = "bireme";

/// Finds the blocked traffic of the cluster in a data directory, or of one that is created there later and listens on `listen`.
/// Only root can see the rules. The second value is whether there is a cluster, so that its interfaces are known.
pub(super) fn find(
    privileges: Privileges,
    data: &Path,
    listen: SocketAddr,
) -> anyhow::Result<(Vec<BlockedTraffic>, bool)> {
    anyhow::ensure!(privileges == Privileges::Root, "only root can read the rules");
    let file = instance::file(data);
    let instance = fs::read(&file).ok().map(|bytes| serde_json::from_slice::<Instance>(&bytes)).transpose();
    let instance = instance.with_context(|| format!("cannot read {}", file.display()))?;

    let running = instance.as_ref().filter(|_| has_running_node(data));
    let exposure = running.map(|instance| runfile::read(&exposure_file(instance))).transpose()?.flatten();
    let exposure = exposure.unwrap_or_else(|| {
        let api = (!listen.ip().is_loopback()).then(|| (PortUser::Api, [tcp_port(listen)].into()));
        Exposure { ports: api.into_iter().collect_btree(), ..Exposure::default() }
    });
    let pods = instance.as_ref().map_or_else(
        || PodTraffic::new(FUTURE_INTERFACES.to_owned(), vec![([10, 64, 0, 0].into(), 16).into()]),
        |instance| pod_traffic(instance).with_exposure(&exposure),
    );

    let rules = ForeignRules::read(&pods).context("cannot list the firewall rules")?;
    Ok((rules.blocked(&pods, &exposure, running.is_some()), instance.is_some()))
}
