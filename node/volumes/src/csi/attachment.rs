//! The wait for a volume's attachment.

use std::collections::BTreeMap;
use std::time::Duration;

use api::json::text;
use api::storage::{CsiSource, string_map};

use super::CsiError;
use crate::context::Context;

/// Time for which a step waits for the attachment before it fails and is retried.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// First and longest interval of checks.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));

/// Waits until a volume is attached and cannot be detached any more, and returns its `publish_context`.
pub(super) async fn wait(context: &Context, source: &CsiSource) -> Result<BTreeMap<String, String>, CsiError> {
    let started = context.seam.moment();
    let (mut interval, longest) = INTERVAL;
    loop {
        match check(context, source).await {
            Err(CsiError::NotAttached(_)) if context.seam.moment().since(started) < WAIT_MAX => {}
            outcome => return outcome,
        }
        context.seam.sleep(interval).await;
        interval = longest.min(interval * 2);
    }
}

async fn check(context: &Context, source: &CsiSource) -> Result<BTreeMap<String, String>, CsiError> {
    // Both lists come from one revision, which is what keeps the controller from detaching the volume.
    let status = context.cluster.node(&context.node_name).await?.status.unwrap_or_default();
    let volume = source.unique_name();
    let is_held = status.volumes_in_use.iter().flatten().any(|name| *name == volume)
        && status.volumes_attached.iter().flatten().any(|attached| attached.name == volume);

    let name = source.attachment_name(&context.node_name);
    let Some(attachment) = context.cluster.volume_attachment(&name).await? else {
        return Err(CsiError::NotAttached("it has no VolumeAttachment yet; see the pod's other events".to_owned()));
    };
    if is_held && attachment["status"]["attached"] == true && attachment["metadata"]["deletionTimestamp"].is_null() {
        return Ok(string_map(&attachment, "/status/attachmentMetadata"));
    }

    Err(CsiError::NotAttached(match text(&attachment, "/status/attachError/message") {
        "" => format!("VolumeAttachment {name} waits for the driver's attacher"),
        error => format!("VolumeAttachment {name}: {error}"),
    }))
}
