//! Keeps the kernel settings of the pod network in force, and reports changes and failures as events of the Node.

use std::sync::Arc;
use std::time::Duration;

use network::contract::SysctlWarning;
use network::pod_networking::PodNetworking;
use node_client::events::NodeWarnings;
use seam::Seam;

/// Interval of the checks. The kernel does not announce changes of all these settings.
const INTERVAL: Duration = Duration::from_secs(10);

/// Checks the settings until the task is aborted.
pub(crate) async fn enforce(seam: Seam, network: Arc<dyn PodNetworking>, events: NodeWarnings) {
    let mut previous = Vec::new();
    loop {
        let warnings = network.enforce_sysctls().await;
        for warning in &warnings {
            let (reason, message) = match warning {
                SysctlWarning::Restored(message) => ("SysctlRestored", message),
                // A lasting failure is reported once.
                SysctlWarning::Failed(_) if previous.contains(warning) => continue,
                SysctlWarning::Failed(message) => ("SysctlFailed", message),
            };
            events.record(reason, message.clone());
        }

        previous = warnings;
        seam.sleep(INTERVAL).await;
    }
}
