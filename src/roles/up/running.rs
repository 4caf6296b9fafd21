//! The time between the start of a cluster's processes and their stop.

use backup::ServerInstance;
use backup::reporter::withdraw_status;
use cli::progress::Progress;

use super::welcome::welcome;
use super::{Cluster, Signals, StopReason, renewal};
use crate::roles::settings::Settings;
use crate::roles::systemd;

/// Announces that the cluster is ready once it is, and runs it until it must stop.
pub(super) async fn run(
    cluster: &mut Cluster,
    settings: &Settings,
    progress: &Progress,
    signals: &mut Signals,
) -> StopReason {
    // The agent runs the pods that it has without an API server, but the node is not ready then.
    if let Some(identity) = cluster.identity.clone() {
        let data = cluster.instance.data.clone();
        tokio::select! {
            connected = identity.wait_until_connected(&data, progress) => {
                if let Err(error) = connected {
                    return StopReason::ChildFailed(error);
                }
            }
            error = cluster.wait_for_failure() => return StopReason::ChildFailed(error),
            reason = signals.stop.next() => return reason,
        }
    }
    welcome(cluster, settings, progress);
    systemd::notify_ready(progress);

    let instance = ServerInstance {
        id: cluster.instance.id.clone(),
        data: cluster.instance.data.clone(),
        server_dir: cluster.instance.server_dir(),
    };
    let backups = match &settings.backup {
        _ if cluster.server.is_none() => Ok(()),
        Some(schedule) => backup::schedule::spawn(schedule, &instance, &cluster.kubeconfig),
        None => withdraw_status(&instance, &cluster.kubeconfig),
    };
    if let Err(error) = backups {
        return StopReason::ChildFailed(error);
    }
    renewal::run_until_stopped(cluster, settings, progress, signals).await
}
