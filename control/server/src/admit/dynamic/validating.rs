//! Webhooks that accept or refuse an object. All are called at the same time.

use std::sync::Arc;

use api::kind::Kind;
use api::status::Status;
use futures::future::join_all;
use serde_json::Value;

use super::attributes::Attributes;
use super::webhooks::{Refusal, Webhook};
use crate::admit::metrics::Phase;
use crate::request_notes;

/// Prefix of audit annotations about webhooks that did not work.
const FAILED_OPEN: &str = "failed-open.validating.webhook.admission.k8s.io/";

/// Calls the webhooks. All have to accept the object.
pub(super) async fn call_webhooks(attributes: &Attributes<'_>, object: &Value) -> Result<(), Status> {
    let review = attributes.review;
    let webhooks = review.core.dynamic.validating_webhooks(review.view);
    let mut matching: Vec<(&Webhook, Arc<Kind>)> = Vec::new();
    for webhook in webhooks.iter() {
        if let Some(kind) = webhook.find_match(attributes, object).await? {
            matching.push((webhook, kind));
        }
    }
    let calls = matching.into_iter().enumerate().map(|(index, (webhook, kind))| async move {
        let started = attributes.review.core.seam.moment();
        let result = match webhook.call(attributes, &kind, object).await {
            Ok(answer) => answer.refuse_patch().map_err(|error| webhook.failure(error)),
            Err(refusal) => Err(refusal),
        };
        webhook.record(attributes, Phase::Validating, started, result.as_ref().err());
        match result {
            Ok(()) => Ok(()),
            Err(Refusal::Failed(failure)) if webhook.fails_open => {
                tracing::warn!(webhook = webhook.name, "{failure}; failing open");
                request_notes::annotate(format!("{FAILED_OPEN}round_0_index_{index}"), &*webhook.name);
                Ok(())
            }
            Err(Refusal::Failed(failure)) => Err(super::internal(failure.to_string())),
            Err(Refusal::Denied(status)) => Err(status),
        }
    });
    // Every webhook sees the request, also if another one has refused it, as in Kubernetes.
    join_all(calls).await.into_iter().collect()
}
