//! Duration of an authorization decision with 10,000 RoleBindings, and of a new binding.
//!
//! `cargo xtask bench authorization` prints microseconds. The goal is less than 20 for a decision. Compare
//! `apiserver_authorization_duration_seconds` of a kube-apiserver with as many bindings.

#![allow(clippy::unwrap_used, reason = "a failure ends the benchmark")]

use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

use api::meta::{Key, Uid};
use api::rbac::{Action, GROUP, Target};
use api::record::{Body, Header, Record};
use api::requester::Requester;
use api::view::View;
use serde_json::{Value, json};

const BINDINGS: usize = 10_000;
const DECISIONS: u32 = 20_000;

fn put(view: &mut View, plural: &str, namespace: &str, name: &str, mut object: Value) {
    object["metadata"] = json!({"name": name});
    let header = Header::plain(Uid::new(name));
    let key = Key::parse(&format!("{GROUP}/{plural}/{namespace}/{name}")).unwrap();
    let body = Body::encode(&object).unwrap();
    view.put(Arc::new(Record { key, revision: view.revision().next(), header, body }));
}

fn binding(user: &str) -> Value {
    json!({"roleRef": {"kind": "ClusterRole", "name": "edit"}, "subjects": [{"kind": "User", "name": user}]})
}

/// Runs the benchmark.
pub(crate) fn run() {
    let mut view = View::new();
    let rule = |resource: &str| json!({"apiGroups": [""], "resources": [resource], "verbs": ["get", "list"]});
    let rules: Vec<Value> = (0..40).map(|nth| rule(&format!("kind{nth}"))).chain([rule("pods")]).collect();
    put(&mut view, "clusterroles", "", "edit", json!({"rules": rules}));
    let started_at = Instant::now();
    for nth in 0..BINDINGS {
        put(&mut view, "rolebindings", "team", &format!("binding-{nth}"), binding(&format!("user-{nth}")));
    }
    let each = started_at.elapsed() / u32::try_from(BINDINGS).unwrap();
    println!("{:>8.2} µs  a new binding, as one of {BINDINGS}", each.as_secs_f64() * 1e6);
    let groups = ["people", "system:authenticated"];
    let users = [("allowed", Requester::new("user-7000", &groups)), ("refused", Requester::new("nobody", &groups))];
    let target = Target::Resource { group: "", resource: "pods", subresource: "", name: "" };
    let action = Action { verb: "list", target };
    for (name, user) in users {
        let started_at = Instant::now();
        for _ in 0..DECISIONS {
            black_box(view.grants().of(black_box(&user), "team").any(|grant| grant.allows(&action)));
        }
        let each = started_at.elapsed() / DECISIONS;
        println!(
            "{:>8.2} µs  a request that is {name}, with {BINDINGS} bindings in its namespace",
            each.as_secs_f64() * 1e6
        );
    }
}
