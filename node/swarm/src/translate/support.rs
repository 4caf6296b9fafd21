//! The settings of a service that are refused, and those that only cause a warning.

use docker::error::{Error, Result};

use super::{Context, aliases};
use crate::model::{Mode, SelinuxContext, is_zero};

/// Refuses the settings that no other module reads, and combinations that cannot work.
pub(super) fn check(context: &Context<'_>) -> Result<()> {
    let (task, container) = (&context.spec.task_template, context.spec.container());
    let privileges = &container.privileges;
    if container.image.is_empty() {
        return Err(Error::invalid("image", "", "the name of an image"));
    }
    check_values(context)?;

    let has_driver_option = |prefix: &str| {
        let mut options = context.spec.attachments().iter().flat_map(|network| network.driver_opts.keys());
        options.any(|name| name.starts_with(prefix))
    };
    let has_overlay = !context.networks.is_empty();
    let moves_port =
        context.service.ports.iter().any(|port| !port.is_ingress() && port.published_port != port.target_port);
    let refused = [
        ("--ulimit", !container.ulimits.is_empty()),
        ("--limit-pids", task.resources.limits.pids > 0),
        ("--memory-swap", task.resources.swap_bytes.is_some_and(|bytes| bytes != 0)),
        ("--memory-swappiness", task.resources.memory_swappiness.is_some_and(|value| value > 0)),
        ("--oom-score-adj", container.oom_score_adj != 0),
        ("--credential-spec", privileges.credential_spec.is_some()),
        ("SELinux labels", !is_zero(&SelinuxContext { disable: false, ..privileges.selinux_context.clone() })),
        ("a custom seccomp profile", !privileges.seccomp.profile.is_empty()),
        ("templates in --hostname", container.hostname.contains("{{")),
        ("the options com.docker.network.* of --network", has_driver_option("com.docker.network.")),
        ("--dns together with an overlay network", has_overlay && !container.dns_config.nameservers.is_empty()),
        ("the network host together with an overlay network", has_overlay && context.has_host_network),
        ("another published port than the target in the network host", context.has_host_network && moves_port),
        ("the ingress network in --network", context.networks.iter().any(|network| network.spec.ingress)),
    ];
    let refused = refused.into_iter().find(|(_, is_set)| *is_set);
    refused.map_or(Ok(()), |(setting, _)| Err(Error::unsupported(format!("{setting} for services"))))
}

/// Checks the settings that are one of some words, or empty.
fn check_values(context: &Context<'_>) -> Result<()> {
    let (spec, container, strategy) = (context.spec, context.spec.container(), context.service.strategy());
    let log_driver = spec.task_template.log_driver.as_ref().map_or("", |driver| &driver.name);
    let settings: [(&str, &str, &[&str]); 9] = [
        ("the runtime", &spec.task_template.runtime, &["container"]),
        ("--isolation", &container.isolation, &["default"]),
        ("--log-driver", log_driver, &["json-file", "local", "none"]),
        ("--endpoint-mode", &spec.endpoint_spec.mode, &["vip", "dnsrr"]),
        ("--restart-condition", spec.restart_condition(), &["any", "on-failure", "none"]),
        ("--update-order", &strategy.order, &["stop-first", "start-first"]),
        ("--update-failure-action", &strategy.failure_action, &["pause", "continue", "rollback"]),
        ("the seccomp mode", &container.privileges.seccomp.mode, &["default", "unconfined"]),
        ("the AppArmor mode", &container.privileges.app_armor.mode, &["default", "disabled"]),
    ];
    let refused = settings.into_iter().find(|(_, value, supported)| !value.is_empty() && !supported.contains(value));
    refused.map_or(Ok(()), |(setting, value, _)| Err(Error::unsupported(format!("{setting} {value} for services"))))
}

/// Lists the settings whose effect differs from Swarm's.
pub(super) fn warnings(context: &Context<'_>) -> Vec<String> {
    let (spec, task) = (context.spec, &context.spec.task_template);
    let always_restarts =
        matches!(spec.mode(), Mode::Replicated { .. } | Mode::Global) && spec.restart_condition() != "none";
    let max_attempts = task.restart_policy.as_ref().and_then(|policy| policy.max_attempts).unwrap_or(0);
    let failure_action = spec.update_config.as_ref().map_or("", |config| &config.failure_action);

    let differences = [
        (
            always_restarts && (spec.restart_condition() == "on-failure" || max_attempts > 0),
            "tasks are restarted after every exit, without a limit: use a job or the restart condition none for a task that ends",
        ),
        (
            matches!(failure_action, "continue" | "rollback"),
            "a failed update pauses, whatever its failure action is: use docker service rollback",
        ),
        (
            task.log_driver.as_ref().is_some_and(|driver| driver.name == "none" || !driver.options.is_empty()),
            "the node keeps and rotates the logs of tasks like those of other pods, whatever the log driver and its options are",
        ),
        (
            context.has_unsafe_sysctl(),
            "tasks wait for a node that allows their sysctls: add them to its allowedUnsafeSysctls, and run docker node update --label-add unsafe-sysctls=true",
        ),
    ];
    let differences = differences.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());

    let names = spec.attachments().iter().flat_map(|network| aliases::names(spec, network));
    let unresolvable = names.filter(|name| !aliases::is_resolvable(name));
    differences
        .chain(
            unresolvable.map(|name| format!("the name {name} does not resolve, because it is not a single DNS label")),
        )
        .collect()
}
