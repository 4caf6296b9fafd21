//! An APIService for each group and version that the server itself serves; some clients list them.

use std::collections::BTreeSet;

use api::meta::Timestamp;
use api::status::Status;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::object::BootstrapObject;
use crate::admit::api_service_status;

/// Group of APIServices, which has no APIService itself.
pub(super) const REGISTRATION: &str = "apiregistration.k8s.io";
/// Group whose APIService belongs to the chart of metrics-server. Helm installs no chart whose objects exist already.
pub(super) const METRICS: &str = "metrics.k8s.io";
/// Label of APIServices that the server creates at its start.
pub(super) const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// `groupPriorityMinimum` of each group, as in kube-apiserver.
const PRIORITIES: &[(&str, i32)] = &[
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("admissionregistration.k8s.io", 16_700),
    ("apiextensions.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
];
/// Priority of all other groups.
const PRIORITY_OF_OTHERS: i32 = 15_000;
/// `versionPriority` of all versions.
const VERSION_PRIORITY: i32 = 15;

/// The APIServices of all groups and versions.
pub(crate) fn all(now: Timestamp) -> Result<Vec<BootstrapObject>, Status> {
    let object = |(group, version)| {
        let api_service = api_service(group, version);
        let status = api_service_status(&api_service, now);
        BootstrapObject::of(REGISTRATION, "apiservices", api_service, status)
    };
    served_versions().into_iter().map(object).collect()
}

fn served_versions() -> BTreeSet<(&'static str, &'static str)> {
    let all = api_kinds::all().iter().map(|kind| (&*kind.group, &*kind.version));
    all.filter(|(group, _)| ![REGISTRATION, METRICS].contains(group))
        .chain([(api::spin_app::GROUP, api::spin_app::VERSION)])
        .collect_btree()
}

fn api_service(group: &str, version: &str) -> Value {
    let priority =
        PRIORITIES.iter().find(|(known, _)| *known == group).map_or(PRIORITY_OF_OTHERS, |(_, priority)| *priority);
    let mut spec = json!({"version": version, "groupPriorityMinimum": priority, "versionPriority": VERSION_PRIORITY});
    if !group.is_empty() {
        spec["group"] = group.into();
    }
    json!({"metadata": {"name": format!("{version}.{group}"), "labels": {AUTOMANAGED: "onstart"}}, "spec": spec})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_api_services_are_valid() {
        for object in all(Timestamp::UNIX_EPOCH).unwrap() {
            assert_eq!(object.errors(), [], "{object:?}");
        }
        assert!(served_versions().contains(&("", "v1")) && !served_versions().contains(&(REGISTRATION, "v1")));
    }
}
