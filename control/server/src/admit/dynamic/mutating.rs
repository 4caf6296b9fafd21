//! Webhooks that may change an object. They are called one after another, and each sees the changes of those before.

use api::status::Status;
use api_wire::patch::PatchType;
use serde_json::{Value, json};

use super::attributes::Attributes;
use super::reinvocation::Reinvocation;
use super::webhooks::{Refusal, Webhook, WebhookError, WebhookResponse};
use crate::admit::metrics::Phase;
use crate::request_notes;

/// Prefix of audit annotations about calls.
const MUTATION: &str = "mutation.webhook.admission.k8s.io/";
/// Prefix of audit annotations with patches, which belong into events with request bodies only.
const PATCH: &str = "patch.webhook.admission.k8s.io/";

/// Calls the webhooks of a round.
pub(super) async fn call_webhooks(
    attributes: &Attributes<'_>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
) -> Result<(), Status> {
    let review = attributes.review;
    let webhooks = review.core.dynamic.mutating_webhooks(review.view);
    reinvocation.start(object);
    for (index, webhook) in webhooks.iter().enumerate() {
        let Some(kind) = webhook.find_match(attributes, object).await? else { continue };
        if !reinvocation.must_run(&webhook.id()) {
            continue;
        }
        let call = format!("round_{}_index_{index}", reinvocation.round());
        let started = attributes.review.core.seam.moment();
        let result = match webhook.call(attributes, &kind, object).await {
            Ok(answer) => patch(webhook, &answer, attributes, &kind, object, &call).await,
            Err(refusal) => Err(refusal),
        };
        webhook.record(attributes, Phase::Mutating, started, result.as_ref().err());
        let has_changed = *result.as_ref().unwrap_or(&false);
        let note = json!({"configuration": webhook.configuration, "webhook": webhook.name, "mutated": has_changed});
        request_notes::annotate(format!("{MUTATION}{call}"), note.to_string());
        reinvocation.record(&webhook.id(), has_changed, webhook.sees_later_changes);
        match result {
            Ok(_) => {}
            Err(Refusal::Failed(failure)) if webhook.fails_open => {
                tracing::warn!(webhook = webhook.name, "{failure}; failing open");
                request_notes::annotate(format!("failed-open.{MUTATION}{call}"), &*webhook.name);
            }
            Err(Refusal::Failed(failure)) => return Err(super::internal(failure.to_string())),
            Err(Refusal::Denied(status)) => return Err(status),
        }
    }
    reinvocation.end(object);
    Ok(())
}

/// Applies the patch of a webhook. Returns whether it has changed the object.
async fn patch(
    webhook: &Webhook,
    answer: &WebhookResponse,
    attributes: &Attributes<'_>,
    kind: &api::kind::Kind,
    object: &mut Value,
    call: &str,
) -> Result<bool, Refusal> {
    answer.check_patch().map_err(|error| webhook.failure(error))?;
    if answer.patch.is_empty() {
        return Ok(false);
    }
    let operations: Vec<Value> = serde_json::from_slice(&answer.patch).map_err(|source| {
        let detail = api_wire::describe_syntax_error(&answer.patch, &source);
        webhook.failure(WebhookError::UndecodablePatch { detail, source })
    })?;
    if operations.is_empty() {
        return Ok(false);
    }
    if !super::has_object(attributes.review.operation) {
        let why = "attempted to modify the object, which is not supported for this operation";
        let message = format!("admission webhook \"{}\" {why}", webhook.name);
        return Err(Refusal::Denied(super::internal(message)));
    }
    let shown = attributes.in_version(kind, object).await.map_err(Refusal::Denied)?;
    let patched = PatchType::Json.apply(&shown, &answer.patch, None);
    let patched = patched.map_err(|status| Refusal::Denied(super::internal(status.message)))?;
    let before = object.clone();
    attributes.replace(kind, object, patched).await.map_err(Refusal::Denied)?;
    let note = json!({"configuration": webhook.configuration, "webhook": webhook.name, "patch": operations,
        "patchType": "JSONPatch"});
    request_notes::annotate(format!("{PATCH}{call}"), note.to_string());
    Ok(before != *object)
}
