//! Keeps a node working beside the machine's firewall, and warns about the traffic that it blocks.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use network::contract::{PortAddress, Protocol};
use network::firewall::{BlockedTraffic, Exposure, ForeignRules, HostFirewall, PodTraffic, PortUser, has_legacy_rules};
use network::{Network, NetworkError};
use node_client::events::NodeWarnings;
use processes::{Report, parent_pipe};
use runtime_contract::runfile;
use std_ext::CollectBTree;
use tokio::sync::watch;

use super::instance::Instance;
use super::network_settings::machine_addresses;
use super::node_config::network_config;
use super::settings::Settings;

/// Time for which changes are collected. A firewall loads its rules in many steps.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Interval at which legacy iptables are read, and a failed update is tried again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of warnings that a node prints. Events and `bireme doctor` have the others.
const PRINTED_MAX: usize = 50;

/// Returns the interfaces and address ranges of a cluster's pods.
pub(crate) fn pod_traffic(instance: &Instance) -> PodTraffic {
    PodTraffic::new(instance.network_name(), instance.ranges().pods.into_iter().map(Into::into).collect())
}

/// Returns the run file in which a node lists the traffic that it expects, for `bireme doctor` and its next run.
pub(crate) fn exposure_file(instance: &Instance) -> PathBuf {
    instance.run_dir().join("exposure.json")
}

/// Returns the traffic that the node's previous run since the last boot has expected.
pub(super) fn earlier_exposure(instance: &Instance, has_docker: bool) -> Exposure {
    let earlier: Exposure = runfile::read(&exposure_file(instance))
        .inspect_err(
            |error| tracing::warn!(%error, "traffic of other nodes and Docker networks may pause during this start"),
        )
        .unwrap_or_default()
        .unwrap_or_default();
    // Only the Docker engine withdraws the exceptions for its bridges.
    if has_docker { earlier } else { Exposure { bridges: BTreeSet::new(), ..earlier } }
}

pub(crate) fn tcp_port(address: SocketAddr) -> PortAddress {
    PortAddress { address: address.ip(), protocol: Protocol::Tcp, port: address.port() }
}

/// Returns the interface of a machine with these addresses, and the ports of its servers. `api` is that of the API server.
pub(super) fn exposure(settings: &Settings, addresses: &[IpAddr], api: Option<SocketAddr>) -> anyhow::Result<Exposure> {
    let servers = [
        (PortUser::Api, api),
        (PortUser::Dashboard, api.and(settings.dashboard.listen)),
        (PortUser::Registry, settings.registry.as_ref().map(|registry| registry.listen)),
        (PortUser::DockerApi, settings.docker.as_ref().and_then(|docker| docker.tcp_address())),
    ];
    let ports = servers.into_iter().filter_map(|(user, address)| Some((user, BTreeSet::from([tcp_port(address?)]))));
    let interface = machine_addresses()?.into_iter().find(|(address, _)| Some(address) == addresses.first());
    Ok(Exposure { interface, ports: ports.collect_btree(), ..Exposure::default() })
}

/// The machine's firewall, as a running node follows it.
pub(super) struct Firewall {
    host: Arc<HostFirewall>,
    pods: PodTraffic,
    /// The same with the bridges and further ranges to which the firewall was adapted at the start.
    adapted: PodTraffic,
    rules: Result<ForeignRules, NetworkError>,
    changes: watch::Receiver<()>,
    exposure: watch::Receiver<Exposure>,
    /// The machine's own part of the exposure; `None` if the other nodes are on this machine too.
    machine: Option<Exposure>,
    file: PathBuf,
}

impl Firewall {
    /// Adapts to the firewall for the first time. A failure is reported, and tried again, by [`Firewall::follow`].
    pub(super) async fn open(
        instance: &Instance,
        network: &Network,
        machine: Option<Exposure>,
    ) -> Result<Self, NetworkError> {
        let (changes, exposure) = (network.monitor().firewall_changes(), network.exposure());

        let pods = pod_traffic(instance);
        let host = Arc::new(HostFirewall::open(&pods.interfaces, network_config(instance).run)?);
        let adapted = pods.with_exposure(&exposure.borrow());
        let rules = host.update(&adapted).await;
        Ok(Self { host, pods, adapted, rules, changes, exposure, machine, file: exposure_file(instance) })
    }

    pub(super) fn rules(&self) -> Arc<HostFirewall> {
        Arc::clone(&self.host)
    }

    /// Follows changes of the firewall and of the node's ports, until the task is aborted. Each problem is reported once.
    pub(super) async fn follow(mut self, warnings: NodeWarnings) {
        let (mut reported, mut printed, mut saved) = (BTreeSet::new(), 0, None);
        let (mut pods, mut is_outdated) = (self.adapted.clone(), false);
        loop {
            let exposure = self.current_exposure();
            let previous = std::mem::replace(&mut pods, self.pods.with_exposure(&exposure));
            if is_outdated || pods != previous {
                self.changes.mark_unchanged();
                self.rules = self.host.update(&pods).await;
            }

            let problems = self.problems(&pods, &exposure);
            for message in problems.difference(&reported) {
                warnings.record("FirewallBlocksPods", message.clone());
                printed += 1;
                if printed <= PRINTED_MAX {
                    // If the parent is gone, this process ends anyway.
                    parent_pipe::write(&Report::<()>::Warning(message.clone())).unwrap_or_default();
                }
            }
            reported = problems;

            if saved.as_ref() != Some(&exposure) {
                match runfile::write(&self.file, &exposure) {
                    Ok(()) => saved = Some(exposure),
                    Err(error) => tracing::warn!(%error, "cannot list the node's ports for `bireme doctor`"),
                }
            }
            is_outdated = self.wait_for_change().await;
        }
    }

    fn current_exposure(&mut self) -> Exposure {
        let exposure = self.exposure.borrow_and_update().clone();
        match &self.machine {
            Some(machine) => Exposure { interface: machine.interface.clone(), ..exposure },
            None => Exposure { ports: exposure.ports, bridges: exposure.bridges, ..Exposure::default() },
        }
    }

    fn problems(&self, pods: &PodTraffic, exposure: &Exposure) -> BTreeSet<String> {
        let describe = |blocked: BlockedTraffic| {
            format!("{blocked}. To allow it, run: {}", BlockedTraffic::remedy(std::slice::from_ref(&blocked)))
        };
        match &self.rules {
            Ok(rules) => rules.blocked(pods, exposure, true).into_iter().map(describe).collect_btree(),
            Err(error) => BTreeSet::from([format!("The machine's firewall may block pods: {error}")]),
        }
    }

    /// Waits until something has changed. Returns whether the firewall's rules must be read again.
    async fn wait_for_change(&mut self) -> bool {
        let is_outdated = loop {
            tokio::select! {
                Ok(()) = self.changes.changed() => break true,
                Ok(()) = self.exposure.changed() => break false,
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    if self.rules.is_err() || has_legacy_rules() {
                        break true;
                    }
                }
            }
        };
        tokio::time::sleep(DEBOUNCE).await;
        is_outdated || self.changes.has_changed().unwrap_or_default()
    }
}
