//! Policies of the cluster, and the bindings that put them into effect.

mod mutate;
mod parameters;
mod validate;

use std::sync::Arc;

use api::kind::Kind;
use serde_json::Value;

use super::attributes::Attributes;
use super::constraints::Constraints;
use crate::system_fields;
use parameters::ParameterKind;

pub(super) use mutate::mutate;
pub(super) use validate::validate;

/// A policy with its compiled expressions.
#[derive(Debug)]
pub(super) struct Policy<P> {
    name: String,
    constraints: Constraints,
    parameter_kind: Option<ParameterKind>,
    /// Whether a request passes if the policy fails.
    fails_open: bool,
    /// Whether a mutating policy runs again if the object changes later.
    sees_later_changes: bool,
    program: P,
}

/// A binding of a policy.
#[derive(Debug)]
pub(super) struct Binding {
    name: String,
    policy: String,
    constraints: Constraints,
    /// `paramRef`, or null.
    parameters: Value,
    /// `validationActions`.
    actions: Vec<String>,
}

impl<P> Policy<P> {
    /// Reads a policy; `compile` compiles its expressions.
    pub(super) fn of(policy: &Value, compile: impl Fn(&Value) -> P) -> Self {
        let spec = &policy["spec"];
        Self {
            name: system_fields::meta_text(policy, "name").to_owned(),
            constraints: Constraints::of_policy(&spec["matchConstraints"]),
            parameter_kind: ParameterKind::of(&spec["paramKind"]),
            fails_open: spec["failurePolicy"] == "Ignore",
            sees_later_changes: spec["reinvocationPolicy"] == "IfNeeded",
            program: compile(policy),
        }
    }
}

impl Binding {
    /// Reads a binding.
    pub(super) fn of(binding: &Value) -> Self {
        let spec = &binding["spec"];
        let actions = spec["validationActions"].as_array().into_iter().flatten();
        Self {
            name: system_fields::meta_text(binding, "name").to_owned(),
            policy: spec["policyName"].as_str().unwrap_or_default().to_owned(),
            constraints: Constraints::of_policy(&spec["matchResources"]),
            parameters: spec["paramRef"].clone(),
            actions: actions.filter_map(Value::as_str).map(str::to_owned).collect(),
        }
    }
}

/// The policies of one type, and their bindings.
#[derive(Debug)]
pub(super) struct Bound<P> {
    pub(super) policies: Arc<Vec<Policy<P>>>,
    pub(super) bindings: Arc<Vec<Binding>>,
}

/// A policy that a binding puts into effect for a request, once for each of its parameters.
#[derive(Debug)]
struct Application<'a, P> {
    policy: &'a Policy<P>,
    binding: &'a Binding,
    /// The version of the object that the policy sees.
    kind: Arc<Kind>,
    parameters: Vec<Option<Value>>,
}

/// A policy or binding that cannot be applied.
#[derive(Debug)]
struct ConfigurationError<'a, P> {
    policy: &'a Policy<P>,
    /// `None` if the policy itself is the reason.
    binding: Option<&'a Binding>,
    message: String,
}

/// A policy that concerns a request.
type PolicyMatch<'a, P> = Result<Application<'a, P>, ConfigurationError<'a, P>>;

impl<P> Bound<P> {
    /// The policies that apply to a request, and those that should but cannot.
    async fn find(&self, attributes: &Attributes<'_>, object: &Value) -> Vec<PolicyMatch<'_, P>> {
        let mut found = Vec::new();
        for policy in self.policies.iter() {
            let bindings: Vec<&Binding> =
                self.bindings.iter().filter(|binding| binding.policy == policy.name).collect();
            if bindings.is_empty() {
                continue;
            }
            let problem = || policy.parameter_kind.as_ref()?.problem(attributes);
            let kind = match policy.constraints.find_match(attributes, object) {
                Ok(None) => continue,
                Ok(Some(kind)) => problem().map_or(Ok(kind), Err),
                Err(status) => Err(status.message),
            };
            match kind {
                Ok(kind) => {
                    for binding in bindings {
                        let applied = policy.apply(binding, &kind, attributes, object).await.map_err(|why| {
                            let message = format!("failed to configure binding: {why}");
                            ConfigurationError { policy, binding: Some(binding), message }
                        });
                        found.extend(applied.transpose());
                    }
                }
                Err(why) => {
                    let message = format!("failed to configure policy: {why}");
                    found.push(Err(ConfigurationError { policy, binding: None, message }));
                }
            }
        }
        found
    }
}

impl<P> Policy<P> {
    /// Applies the policy by a binding; `None` if the binding does not match the request.
    async fn apply<'a>(
        &'a self,
        binding: &'a Binding,
        kind: &Arc<Kind>,
        attributes: &Attributes<'_>,
        object: &Value,
    ) -> Result<Option<Application<'a, P>>, String> {
        if binding.constraints.find_match(attributes, object).map_err(|status| status.message)?.is_none() {
            return Ok(None);
        }
        let parameters =
            parameters::find(self.parameter_kind.as_ref(), &binding.parameters, attributes, object).await?;
        Ok(Some(Application { policy: self, binding, kind: Arc::clone(kind), parameters }))
    }
}
