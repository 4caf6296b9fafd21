//! Renews the certificates of a running cluster, before they expire and on request.

use std::time::Duration;

use anyhow::Context;
use cli::progress::Progress;
use processes::Report;

use super::{Cluster, Signals, StopReason};
use crate::roles::child::ChildEvent;
use crate::roles::identity::{self, Identity, NodeCredentials};
use crate::roles::settings::Settings;

/// Timeout of new certificates of the server on this machine, which issues them without other members.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the cluster stops. Meanwhile it renews certificates that are about to expire; servers renew their own.
pub(super) async fn run_until_stopped(
    cluster: &mut Cluster,
    settings: &Settings,
    progress: &Progress,
    signals: &mut Signals,
) -> StopReason {
    let report_failure = |error: &anyhow::Error| {
        progress.print_line(&format!("cannot renew certificates; trying again later: {error:#}"));
    };
    let last_certified =
        |cluster: &Cluster| cluster.identity.as_ref().map_or(cluster.certified_at, Identity::certified_at);
    // A rotation does not postpone the renewal, because the built-in registry keeps the certificate that its node started with.
    let mut certified_at = last_certified(cluster);
    let mut failed = false;
    loop {
        let identity = cluster.identity.clone();
        let data = cluster.instance.data.clone();
        let Signals { renewal, stop } = &mut *signals;
        let renewed = async {
            tokio::select! {
                () = identity::wait_for_renewal(certified_at), if !failed => {}
                () = tokio::time::sleep(identity::RETRY_DELAY), if failed => {}
                _ = renewal.recv() => {}
            }
            match identity {
                Some(identity) => identity.renew(&data).await.map(Some),
                None => Ok(None),
            }
        };
        let renewed = tokio::select! {
            event = cluster.next_event() => match event {
                ChildEvent::Failed(error) => return StopReason::ChildFailed(error),
                ChildEvent::CredentialsOutdated => None,
            },
            reason = stop.next() => return reason,
            renewed = renewed => Some(renewed),
        };
        let Some(renewed) = renewed else {
            // After a failure, the node asks again.
            tokio::select! {
                result = cluster.follow_rotation() => result.unwrap_or_else(|error| report_failure(&error)),
                reason = stop.next() => return reason,
            }
            continue;
        };

        let node = match renewed {
            Ok(Some(identity)) => Ok(Some(cluster.identity.insert(identity).credentials())),
            Ok(None) => cluster.renew_server_certificates().await,
            Err(error) => Err(error),
        };
        failed = node.as_ref().inspect_err(|error| report_failure(error)).is_err();
        if !failed {
            certified_at = last_certified(cluster);
        }
        if let Ok(Some(node)) = node
            && let Err(error) = cluster.restart_node(settings, node, progress).await
        {
            return StopReason::ChildFailed(error);
        }
    }
}

impl Cluster {
    /// Requests a new report of the server on this machine, with new certificates.
    pub(super) async fn renew_server_certificates(&mut self) -> anyhow::Result<Option<NodeCredentials>> {
        let Some(server) = &mut self.server else { return Ok(None) };
        let response = tokio::time::timeout(RENEWAL_TIMEOUT, server.request_report(""));
        let report: Report<_> =
            response.await.with_context(|| format!("the server did not answer within {RENEWAL_TIMEOUT:?}"))??;
        Ok(self.apply_report(report.outcome()?)?.1)
    }

    /// Restarts the node with new certificates. Its pods keep running.
    async fn restart_node(
        &mut self,
        settings: &Settings,
        credentials: NodeCredentials,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        if let Some(node) = self.node.take() {
            node.end().await?;
        }
        let namespaces = self.open_namespaces(progress)?;
        self.run_node(settings, credentials, namespaces, progress).await
    }
}
