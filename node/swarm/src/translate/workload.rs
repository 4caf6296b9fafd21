//! The objects that create the pods of a service.

use docker::error::Result;
use serde_json::{Value, json};

use super::{Context, non_zero, placement, seconds};
use crate::model::Mode;
use crate::names;
use crate::object::{DAEMON_SETS, DEPLOYMENTS, JOBS, Object};

pub(super) fn objects(context: &Context<'_>, template: &Value) -> Result<Vec<Object>> {
    // Only a Job can leave a container that has ended alone.
    let restarts = context.spec.restart_condition() != "none";
    Ok(match context.spec.mode() {
        Mode::Replicated { replicas } if restarts => vec![deployment(context, template, replicas)],
        Mode::Global if restarts => vec![daemon_set(context, template)],
        Mode::Replicated { replicas } => vec![job(context, template.clone(), replicas, replicas)],
        Mode::ReplicatedJob { concurrency, completions } => {
            vec![job(context, template.clone(), concurrency, completions)]
        }
        Mode::Global | Mode::GlobalJob => {
            let on_node = |node| {
                let mut template = template.clone();
                placement::pin(&mut template, node);
                job(context, template, 1, 1)
            };
            placement::eligible_nodes(context)?.into_iter().map(on_node).collect()
        }
    })
}

fn deployment(context: &Context<'_>, template: &Value, replicas: u32) -> Object {
    let config = context.service.strategy();
    // A rolling update starts a pod while the old one still stops. Two databases on one volume must not overlap.
    let stops_all = config.order != "start-first" && (config.parallelism == 0 || config.parallelism >= replicas);
    let strategy = if stops_all { json!({"type": "Recreate"}) } else { rolling_update(context) };

    DEPLOYMENTS.object(json!({
        "metadata": context.metadata(&context.service.object_name()),
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": context.selector()},
            "strategy": strategy,
            "minReadySeconds": seconds(config.delay),
            // The default may be shorter than the delay, which the API refuses.
            "progressDeadlineSeconds": i32::MAX,
            "template": template,
        },
    }))
}

fn daemon_set(context: &Context<'_>, template: &Value) -> Object {
    DAEMON_SETS.object(json!({
        "metadata": context.metadata(&context.service.object_name()),
        "spec": {
            "selector": {"matchLabels": context.selector()},
            "updateStrategy": rolling_update(context),
            "minReadySeconds": seconds(context.service.strategy().delay),
            "template": template,
        },
    }))
}

fn rolling_update(context: &Context<'_>) -> Value {
    let config = context.service.strategy();
    let batch = non_zero(config.parallelism).map_or(json!("100%"), Value::from);
    let (surge, unavailable) = if config.order == "start-first" { (batch, json!(0)) } else { (json!(0), batch) };
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}})
}

fn job(context: &Context<'_>, mut template: Value, parallelism: u32, completions: u32) -> Object {
    let restarts = context.spec.restart_condition() != "none";
    let policy = context.spec.task_template.restart_policy.as_ref();
    let attempts = policy.and_then(|policy| non_zero(policy.max_attempts?));
    // Failures count for each task only if it gets a new pod. Without a limit, those pods would pile up.
    let retries = if restarts { attempts } else { Some(0) };
    template["spec"]["restartPolicy"] = if retries.is_some() { "Never" } else { "OnFailure" }.into();

    let spec = json!({
        "parallelism": parallelism,
        "completions": completions,
        "completionMode": "Indexed",
        "backoffLimit": i32::MAX,
        "backoffLimitPerIndex": retries,
        "template": template,
    });
    // A Job cannot be changed, so another specification needs another name.
    let name = format!("{}-{}", context.service.object_name(), names::hash(&spec.to_string()));
    JOBS.object(json!({"metadata": context.metadata(&name), "spec": spec}))
}
