//! Exceptions for pod traffic in the host's firewall, and warnings about the rules that still drop it.

use network::firewall::{BlockingChain, PodTraffic, add_exceptions, find_blocking};
use runtime_contract::privileges::Privileges;

use super::instance::Instance;
use super::node_config::network_config;

/// Returns the interfaces and address ranges of a cluster's pods.
pub(crate) fn pod_traffic(instance: &Instance) -> PodTraffic {
    PodTraffic {
        interfaces: instance.network_name(),
        ranges: instance.ranges().pods.into_iter().map(Into::into).collect(),
    }
}

/// Accepts packets of this node's pods where Docker drops them. Describes each other rule that drops them, with its remedy.
pub(crate) async fn open_for_pods(instance: Instance) -> Vec<String> {
    if instance.privileges == Privileges::None {
        return Vec::new();
    }
    let pods = pod_traffic(&instance);
    let find = || {
        let pods = pods.clone();
        async { anyhow::Ok(tokio::task::spawn_blocking(move || find_blocking(&pods)).await??) }
    };
    let outcome = async {
        let chains = find().await?;
        if chains.iter().all(|chain| chain.docker_user.is_none()) {
            return Ok(chains);
        }
        match add_exceptions(&chains, &pods, &network_config(&instance).run).await {
            Ok(()) => tracing::info!("accepted packets of pods in Docker's chain DOCKER-USER"),
            Err(error) => tracing::warn!(%error, "Docker drops packets of pods"),
        }
        find().await
    };
    match outcome.await {
        Ok(chains) => chains.iter().map(describe).collect(),
        Err(error) => {
            tracing::warn!(%error, "cannot check whether the machine's firewall lets pods through");
            Vec::new()
        }
    }
}

fn describe(BlockingChain { chain, dropped, remedy, .. }: &BlockingChain) -> String {
    format!("The firewall of this machine drops {dropped} (chain {chain}). To allow them: {remedy}")
}
