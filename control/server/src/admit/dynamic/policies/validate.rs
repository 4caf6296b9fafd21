//! ValidatingAdmissionPolicies.

use std::collections::BTreeMap;

use api::status::{Cause, Status};
use api_kinds::policies::{Denial, ValidatingPolicy};
use serde_json::{Value, json};

use super::super::attributes::Attributes;
use super::super::authorizer::RequestAuthorizer;
use super::super::values::Values;
use super::super::webhooks::known_reason;
use super::{Application, Binding};
use crate::request_notes;

/// Key of the audit annotation about validations that do not hold.
const FAILURE: &str = "validation.policy.admission.k8s.io/validation_failure";
/// Maximum length of the value of an audit annotation, in characters.
const ANNOTATION_MAX: usize = 10 * 1024;

/// A refusal with the reason of the error, which is empty for policies that do not work.
struct Refusal {
    message: String,
    reason: String,
}

/// Runs all policies that apply. The first refusal is reported.
pub(in super::super) async fn validate(attributes: &Attributes<'_>, object: &Value) -> Result<(), Status> {
    let review = attributes.review;
    let bound = review.core.dynamic.validating_policies(review.view);
    let mut refusals = Vec::new();
    for found in bound.find(attributes, object).await {
        match found {
            Ok(application) => run(&application, attributes, object, &mut refusals).await?,
            Err(error) if error.policy.fails_open => {}
            Err(error) => refusals.push(refusal(&error.policy.name, error.binding, &error.message, "")),
        }
    }
    let Some(Refusal { message, reason }) = refusals.into_iter().next() else { return Ok(()) };
    let mut status = review.forbidden(object, &message);
    if let Some(details) = &mut status.details {
        details.causes.push(Cause { message, reason: String::new(), field: String::new() });
    }
    status.reason = if reason.is_empty() { "Invalid" } else { known_reason(&reason) };
    status.code = match status.reason {
        "Unauthorized" => 401,
        "Forbidden" => 403,
        "RequestEntityTooLarge" => 413,
        _ => 422,
    };
    Err(status)
}

fn refusal(policy: &str, binding: Option<&Binding>, message: &str, reason: &str) -> Refusal {
    let binding = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
    let message = format!("ValidatingAdmissionPolicy '{policy}'{binding} denied request: {message}");
    Refusal { message, reason: reason.to_owned() }
}

/// Runs a policy for each of its parameters.
async fn run(
    application: &Application<'_, ValidatingPolicy>,
    attributes: &Attributes<'_>,
    object: &Value,
    refusals: &mut Vec<Refusal>,
) -> Result<(), Status> {
    let Application { policy, binding, kind, parameters } = application;
    let values = Values::of(attributes, kind, object).await?;
    let authorizer = RequestAuthorizer { attributes };
    let mut annotations: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for parameters in parameters {
        let evaluated = policy.program.evaluate(&values.inputs(parameters.as_ref(), &authorizer));
        for denial in &evaluated.denials {
            react(&policy.name, binding, denial, refusals);
        }
        let failures = evaluated.failures.iter();
        refusals.extend(failures.map(|message| refusal(&policy.name, Some(binding), message, "")));
        for annotation in evaluated.annotations {
            let values = annotations.entry(annotation.key).or_default();
            if !values.contains(&annotation.value) {
                values.push(annotation.value);
            }
        }
    }
    for (key, values) in annotations {
        let value: String = values.join(", ").chars().take(ANNOTATION_MAX).collect();
        request_notes::annotate(format!("{}/{key}", policy.name), value);
    }
    Ok(())
}

/// Does what the binding says about a validation that does not hold.
fn react(policy: &str, binding: &Binding, denial: &Denial, refusals: &mut Vec<Refusal>) {
    let Denial { index, message, reason } = denial;
    for action in &binding.actions {
        match action.as_str() {
            "Deny" => refusals.push(refusal(policy, Some(binding), message, reason)),
            "Warn" => {
                let start = format!("Validation failed for ValidatingAdmissionPolicy '{policy}'");
                request_notes::warn([format!("{start} with binding '{}': {message}", binding.name)]);
            }
            _ => {
                let failure = json!([{"message": message, "policy": policy, "binding": binding.name,
                    "expressionIndex": index, "validationActions": binding.actions}]);
                request_notes::annotate(FAILURE, failure.to_string());
            }
        }
    }
}
