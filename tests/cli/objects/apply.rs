//! `bireme apply`, compared with `kubectl apply`.

use serde_json::{Value, json};

use super::{deployment, fails, ok};
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{field, pod};

#[test]
fn apply_merges_as_kubectl_does_and_in_turn_with_it() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("applied");
    let manifest = |image: &str, more: &str| {
        let container = format!("{{name: c, image: '{image}'}}");
        let bare = pod("bare", &[&container], &["schedulerName: nobody"]);
        format!("{bare}---\n{}", deployment("web", 0, &format!("{{name: c, image: '{image}', env: [{more}]}}")))
    };
    let containers = ".spec.template.spec.containers[0]";
    let variables = || field(&kubectl, "deployment/web", &format!("{containers}.env[*].name"));

    let first = manifest("app:v1", "{name: OLD}");
    assert!(ok(&kubectl, "apply --dry-run=server -f -", &first).contains("pod/bare created (server dry run)"));
    fails(&kubectl, "get pod bare", "", "not found");
    kubectl.run_with(&["apply", "-f", "-"], &first).ok();
    kubectl.ok(&["set", "env", "deployment/web", "MODE=live"]);
    assert_eq!(ok(&kubectl, "apply -f -", &first), "pod/bare unchanged\ndeployment.apps/web unchanged\n");

    let second = manifest("app:v2", "{name: NEW}");
    assert_eq!(ok(&kubectl, "apply -f -", &second), "pod/bare configured\ndeployment.apps/web configured\n");
    assert_eq!(
        (field(&kubectl, "pod/bare", ".spec.containers[0].image"), variables()),
        ("app:v2".into(), "NEW MODE".into())
    );
    kubectl.run_with(&["apply", "-f", "-"], &first).ok();
    assert_eq!(variables(), "OLD MODE");

    let malformed = deployment("web", 0, "{name: c, image: a, ports: [{containerPort: '80'}]}");
    fails(&kubectl, "apply -f -", &malformed, "spec.template.spec.containers.ports.containerPort of type int32");
    let misplaced =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, annotations: {wasm.bireme.dev/sockets.c: x}}}";
    assert!(ok(&kubectl, "apply -f -", misplaced).contains("Warning: metadata.annotations[wasm.bireme.dev/sockets.c]"));
    fails(&kubectl, "apply -k overlay", "", "kubectl apply -k overlay");
    fails(&kubectl, "apply -f https://127.0.0.1:1/a.yaml", "", "cannot read URLs: use kubectl");
    ok(&kubectl, "delete namespace applied --wait=false", "");
}

/// Returns successive versions of a Deployment, which add, reorder, change and remove items of every kind of list.
fn versions() -> Vec<String> {
    let pods = [
        json!({
            "containers": [{"name": "a", "image": "a:1", "args": ["x", "y"], "env": [{"name": "A"}, {"name": "B", "value": "1"}]}],
            "volumes": [{"name": "v", "emptyDir": {}}], "nodeSelector": {"disk": "ssd", "zone": "a"},
        }),
        json!({
            "containers": [
                {"name": "b", "image": "b:1", "ports": [{"containerPort": 80}, {"containerPort": 81}]},
                {"name": "a", "image": "a:2", "args": ["y"], "env": [{"name": "C"}, {"name": "B", "value": "2"}]},
            ],
            "volumes": [{"name": "v", "secret": {"secretName": "s"}}], "nodeSelector": {"disk": "hdd"},
        }),
        json!({
            "containers": [
                {"name": "a", "image": "a:2", "env": [{"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]},
                {"name": "b", "image": "b:1", "ports": [{"containerPort": 81, "name": "web"}]},
            ],
            "tolerations": [{"operator": "Exists"}],
        }),
        json!({"containers": [{"name": "a", "image": "a:3", "env": []}], "tolerations": null}),
    ];
    let strategies = [json!({}), json!({"type": "Recreate"}), json!({"type": "RollingUpdate"}), json!({})];

    let manifest = |(pod, strategy): (Value, Value)| {
        let labels = json!({"app": "web"});
        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let spec =
            json!({"replicas": 0, "strategy": strategy, "selector": {"matchLabels": labels}, "template": template});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}).to_string()
    };
    pods.into_iter().zip(strategies).map(manifest).collect()
}

/// Applies all [`versions`], each with the program that `uses_bireme` chooses, and returns the resulting specifications.
fn history(kubectl: &Kubectl, uses_bireme: impl Fn(usize) -> bool) -> Vec<String> {
    let apply = |(index, manifest): (usize, &String)| {
        if uses_bireme(index) {
            ok(kubectl, "apply -f -", manifest);
        } else {
            kubectl.run_with(&["apply", "--validate=false", "-f", "-"], manifest).ok();
        }
        if index == 0 {
            let containers = json!([{"name": "a", "env": [{"name": "FOREIGN"}]}, {"name": "sidecar", "image": "s:1"}]);
            let patch =
                json!({"spec": {"template": {"spec": {"containers": containers, "nodeSelector": {"foreign": "x"}}}}});
            kubectl.ok(&["patch", "deployment", "web", "-p", &patch.to_string()]);
        }
        field(kubectl, "deployment/web", ".spec")
    };
    let history = versions().iter().enumerate().map(apply).collect();
    ok(kubectl, &format!("delete namespace {} --wait=false", kubectl.namespace), "");
    history
}

#[test]
fn any_alternation_with_kubectl_gives_the_objects_of_kubectl_alone() {
    let fixture = fixture();
    let namespace = |name: &str| fixture.cluster.kubectl().in_new_namespace(&format!("merged-{name}"));
    let expected = history(&namespace("kubectl"), |_| false);
    assert!(expected.iter().all(|spec| spec.contains("FOREIGN") && spec.contains("sidecar")), "{expected:#?}");

    assert_eq!(history(&namespace("bireme"), |_| true), expected);
    assert_eq!(history(&namespace("even"), |index| index % 2 == 0), expected);
    assert_eq!(history(&namespace("odd"), |index| index % 2 == 1), expected);
}
