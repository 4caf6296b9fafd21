//! MutatingAdmissionPolicies. They run one after another, and each sees the changes of those before.

use api::kind::Kind;
use api::schema::Schema;
use api::status::{Cause, Status};
use api_kinds::policies::{MutatingPolicy, Mutation};
use api_wire::limits;
use api_wire::managed_fields::merge_unowned;
use api_wire::patch::PatchType;
use serde_json::Value;

use super::super::attributes::Attributes;
use super::super::authorizer::RequestAuthorizer;
use super::super::reinvocation::Reinvocation;
use super::super::values::Values;
use super::{Application, Binding};

/// Runs the policies of a round.
pub(in super::super) async fn mutate(
    attributes: &Attributes<'_>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
) -> Result<(), Status> {
    if object.is_null() {
        return Ok(());
    }
    let review = attributes.review;
    let bound = review.core.dynamic.mutating_policies(review.view);
    let mut errors = Vec::new();
    reinvocation.start(object);
    for found in bound.find(attributes, object).await {
        match found {
            Ok(application) => run(&application, attributes, object, reinvocation, &mut errors).await?,
            Err(error) if error.policy.fails_open => {}
            Err(error) => errors.push(describe(&error.policy.name, error.binding, &error.message)),
        }
    }
    reinvocation.end(object);
    let Some(first) = errors.first() else { return Ok(()) };
    let mut status = review.forbidden(object, first);
    status.message.clone_from(first);
    status.reason = "Invalid";
    if let Some(details) = &mut status.details {
        let cause = |message: &String| Cause { message: message.clone(), reason: String::new(), field: String::new() };
        details.causes.extend(errors.iter().map(cause));
    }
    Err(status)
}

fn describe(policy: &str, binding: Option<&Binding>, message: &str) -> String {
    match binding {
        Some(binding) => format!("policy '{policy}' with binding '{}' denied request: {message}", binding.name),
        None => format!("policy \"{policy}\" denied request: {message}"),
    }
}

/// Runs a policy for each of its parameters.
async fn run(
    application: &Application<'_, MutatingPolicy>,
    attributes: &Attributes<'_>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
    errors: &mut Vec<String>,
) -> Result<(), Status> {
    let Application { policy, binding, parameters, .. } = application;
    for (nth, parameters) in parameters.iter().enumerate() {
        let id = format!("{}/{}/{nth}", policy.name, binding.name);
        let before = object.clone();
        let has_run =
            match run_once(application, parameters.as_ref(), attributes, object, reinvocation.must_run(&id)).await {
                Ok(has_run) => has_run,
                Err(Failure::Refused(status)) => return Err(*status),
                Err(Failure::Policy(_)) if policy.fails_open => false,
                Err(Failure::Policy(why)) => {
                    errors.push(describe(&policy.name, Some(binding), &why));
                    false
                }
            };
        if has_run {
            reinvocation.record(&id, before != *object, policy.sees_later_changes);
        }
    }
    Ok(())
}

/// The reason why a policy did not run to its end.
enum Failure {
    /// The policy does not work for this object, which its failure policy may allow.
    Policy(String),
    /// The result is no object of the kind.
    Refused(Box<Status>),
}

/// Runs a policy with one parameter. Returns whether it applies.
async fn run_once(
    application: &Application<'_, MutatingPolicy>,
    parameters: Option<&Value>,
    attributes: &Attributes<'_>,
    object: &mut Value,
    must_run: bool,
) -> Result<bool, Failure> {
    let Application { policy, kind, .. } = application;
    let refused = |status| Failure::Refused(Box::new(status));
    let authorizer = RequestAuthorizer { attributes };
    let mut values = Values::of(attributes, kind, object).await.map_err(refused)?;
    if !policy.program.matches(&values.inputs(parameters, &authorizer)).map_err(Failure::Policy)? || !must_run {
        return Ok(false);
    }
    for index in 0..policy.program.count() {
        let mutation = policy.program.evaluate(index, &values.inputs(parameters, &authorizer));
        let changed = mutation.and_then(|mutation| apply(mutation, kind, &values.object)).map_err(Failure::Policy)?;
        if let Some(changed) = changed {
            attributes.replace(kind, object, changed).await.map_err(refused)?;
            values.object = attributes.in_version(kind, object).await.map_err(refused)?;
        }
    }
    Ok(true)
}

/// The object with a mutation; `None` if it does not change.
fn apply(mutation: Option<Mutation>, kind: &Kind, object: &Value) -> Result<Option<Value>, String> {
    match mutation {
        None => Ok(None),
        Some(Mutation::Apply(configuration)) => {
            limits::check(&configuration, &Value::Null).map_err(|status| status.message)?;
            let merged = merge_unowned(Schema::find_type(kind.schema), object, &configuration);
            merged.map(Some).map_err(|why| format!("error applying patch: {why}"))
        }
        Some(Mutation::Patch(operations)) => {
            // As in Kubernetes, a patch whose test fails changes nothing.
            let has_test = operations.as_array().into_iter().flatten().any(|operation| operation["op"] == "test");
            match PatchType::Json.apply(object, operations.to_string().as_bytes(), None) {
                Ok(patched) => Ok(Some(patched)),
                Err(status) if has_test && status.code == 422 => Ok(None),
                Err(status) => Err(format!("JSON Patch: {status}")),
            }
        }
    }
}
