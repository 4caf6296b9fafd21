//! Probes the paths to the pods of other nodes, and reports the results in events and to `bireme doctor`.

use std::path::PathBuf;
use std::sync::Arc;

use network::Network;
use network::peers::{PROBE_INTERVAL, PeerEvent, PeerMonitor, PeerReport, probe};
use node_client::events::NodeWarnings;
use runtime_contract::runfile;

use super::instance::Instance;

/// Returns the run file with a node's [`PeerReport`].
pub(crate) fn report_file(instance: &Instance) -> PathBuf {
    instance.run_dir().join("peers.json")
}

/// Probes until the task is aborted. Without other nodes it only waits for them.
pub(super) async fn run(network: Arc<Network>, instance: Instance, events: NodeWarnings) {
    let file = report_file(&instance);
    // An unreadable report is replaced.
    let mut saved: Option<PeerReport> = runfile::read(&file).ok().map(Option::unwrap_or_default);
    let mut monitor = saved.as_ref().map(PeerMonitor::resume).unwrap_or_default();
    let mut changes = network.peers();
    loop {
        let peers = changes.borrow_and_update().clone();
        let paths = monitor.next_round(&peers);
        let targets: Vec<_> = paths.iter().map(|path| path.target()).collect();
        match probe(&network.node_addresses(), &targets).await {
            Ok(answered) => monitor.record(&peers, &paths, &answered).into_iter().for_each(|it| record(&events, it)),
            Err(error) => {
                tracing::warn!(%error, "cannot check whether the pods of other nodes are reachable; retrying");
            }
        }

        let report = monitor.report(&peers);
        if saved.as_ref() != Some(&report) {
            match runfile::write(&file, &report) {
                Ok(()) => saved = Some(report),
                Err(error) => tracing::warn!(%error, "cannot list unreachable nodes for `bireme doctor`"),
            }
        }

        if !paths.is_empty() {
            tokio::time::sleep(PROBE_INTERVAL).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

fn record(events: &NodeWarnings, event: PeerEvent) {
    match event {
        PeerEvent::Unreachable(message) => events.record("PodNetworkUnreachable", message),
        PeerEvent::Recovered(message) => events.record_recovery("PodNetworkReachable", message),
        PeerEvent::KeyConflict(message) => events.record("WireGuardKeyConflict", message),
    }
}
