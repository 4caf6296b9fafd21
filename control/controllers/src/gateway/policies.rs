//! The status of BackendTLSPolicies. The ancestors of a policy are the Gateways that send requests to its targets.

use std::collections::BTreeMap;

use api::gateway::{BackendTlsPolicies, BackendTlsPolicy, GROUP, NamespacedName, POLICIES, Problem, identity};
use api::json;
use api::view::View;
use serde_json::{Value, json};

use super::Snapshot;
use super::conditions::{Condition, SharedList};
use super::listeners::ca_problem;
use super::routes::BackendUsers;
use crate::decision::Decision;

const ANCESTORS: SharedList = SharedList { field: "ancestors", reference: "ancestorRef", entries_max: 16 };

pub(super) fn decide(snapshot: &Snapshot<'_>, backends: &BackendUsers, decision: &mut Decision) {
    let policies = BackendTlsPolicies::new(&snapshot.objects);
    for (nth, policy) in policies.all().iter().enumerate() {
        // The first problem of a target, by the index of the Gateway.
        let mut ancestors: BTreeMap<usize, Option<Problem>> = BTreeMap::new();
        for (service, section) in &policy.targets {
            let winner = policies.find(service, section).filter(|(winner, _)| *winner != nth);
            let conflict =
                winner.map(|(_, it)| ("Conflicted", format!("the older policy {} applies", identity(&it.object).1)));
            let problem = conflict.or_else(|| missing_port(snapshot.view, service, section));

            let ports = backends.range((service.clone(), String::new())..).take_while(|((it, _), _)| it == service);
            for gateway in ports.flat_map(|(_, gateways)| gateways) {
                let first = ancestors.entry(*gateway).or_default();
                *first = first.take().or(problem.clone());
            }
        }

        let entries = ancestors.into_iter().filter_map(|(gateway, problem)| {
            let (namespace, name) = &snapshot.topology.gateways.get(gateway)?.name;
            let reference = json!({"group": GROUP, "kind": "Gateway", "namespace": namespace, "name": name});
            Some((reference, conditions(snapshot.view, policy, problem)))
        });
        let status = ANCESTORS.status(&policy.object, entries.collect(), snapshot.now);
        snapshot.write_status(POLICIES, &policy.object, &status, decision);
    }
}

fn missing_port(view: &View, (namespace, name): &NamespacedName, section: &str) -> Option<Problem> {
    let service: Value = view.find("", "services", namespace, name).filter(|_| !section.is_empty())?.decode().ok()?;
    let exists = json::items(&service, "/spec/ports").iter().any(|port| port["name"] == section);
    (!exists).then(|| ("TargetNotFound", format!("Service {namespace}/{name} has no port with the name {section}")))
}

fn conditions(view: &View, policy: &BackendTlsPolicy, target: Option<Problem>) -> Vec<Condition> {
    let invalid: Vec<Problem> = policy.ca_certificates.iter().filter_map(|ca| ca_problem(view, ca)).collect();
    let lacks_ca = !policy.uses_system_cas && invalid.len() == policy.ca_certificates.len();
    let no_ca = ("NoValidCACertificate", "there is no valid CA, so requests get status 500".to_owned());

    let refused = target.or(policy.refused.clone()).or(lacks_ca.then_some(no_ca));
    vec![Condition::unless("Accepted", refused.as_ref()), Condition::unless("ResolvedRefs", invalid.first())]
}
