//! Nobody gets more permissions than they have, whichever way they try.

use super::{GROUP, RBAC, bind, create_role, message, role_reference, user};
use crate::kinds::request;
use crate::support::{Client, Cluster, pod};
use http::Method;
use serde_json::{Value, json};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn rule(group: &str, resource: &str, verbs: &[&str]) -> Value {
    json!({"apiGroups": [group], "resources": [resource], "verbs": verbs})
}

fn binding(name: &str, role: &str) -> Value {
    let subjects = json!([{"kind": "User", "name": "carol"}]);
    json!({"metadata": {"name": name}, "roleRef": role_reference(role), "subjects": subjects})
}

async fn check(client: &Client, method: Method, path: &str, body: &Value, code: u16) {
    let headers: &[(&str, &str)] =
        if method == Method::PATCH { &[("content-type", "application/merge-patch+json")] } else { &[] };
    let (actual, answer) = client.request(method.clone(), path, headers, body.to_string()).await;
    assert_eq!(actual, code, "{method} {path}: {answer}");
}

#[tokio::test]
async fn a_role_cannot_grant_more_than_its_writer_has() {
    let cluster = Cluster::start().await;
    bind(&cluster, "admin", "carol").await;
    let carol = user(&cluster, "carol", "people");
    let role = |name: &str, rules: &[Value]| json!({"metadata": {"name": name}, "rules": rules});
    check(&carol, Method::POST, ROLES, &role("own", &[rule("", "pods", &["get"])]), 201).await;
    let refused = carol.post(ROLES, &role("more", &[rule("", "nodes", &["get", "list"])])).await;
    let expected = "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"carol\" (groups=[\"people\" \
                    \"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n\
                    {APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\" \"list\"]}";
    assert_eq!((refused.0, message(&refused)), (403, expected));
    let patch = json!({"rules": [rule("*", "*", &["*"])]});
    check(&carol, Method::PATCH, &format!("{ROLES}/own"), &patch, 403).await;
    create_role(&cluster, "escalate", json!([rule(GROUP, "roles", &["escalate"])])).await;
    bind(&cluster, "Role/escalate", "carol").await;
    check(&carol, Method::PATCH, &format!("{ROLES}/own"), &patch, 200).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_role_that_collects_rules_needs_an_administrator() {
    let cluster = Cluster::start().await;
    let writer = json!({"metadata": {"name": "writer"}, "rules": [rule(GROUP, "clusterroles", &["create", "patch"])]});
    check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterroles"), &writer, 201).await;
    let all = json!({"metadata": {"name": "writers"}, "roleRef": role_reference("writer"),
        "subjects": [{"kind": "Group", "name": "writers"}]});
    check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterrolebindings"), &all, 201).await;
    let wendy = user(&cluster, "wendy", "writers");
    let selector = json!({"matchLabels": {"a": "b"}});
    let collecting =
        json!({"metadata": {"name": "all"}, "aggregationRule": {"clusterRoleSelectors": [selector]}, "rules": []});
    let refused = wendy.post(&format!("{RBAC}/clusterroles"), &collecting).await;
    let expected = "clusterroles.rbac.authorization.k8s.io \"all\" is forbidden: must have cluster-admin privileges to use \
                    the aggregationRule";
    assert_eq!((refused.0, message(&refused)), (403, expected));
    let label = json!({"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}});
    check(&wendy, Method::PATCH, &format!("{RBAC}/clusterroles/cluster-admin"), &label, 403).await;
    check(&wendy, Method::PATCH, &format!("{RBAC}/clusterroles/writer"), &label, 200).await;
    cluster.stop().await;
}

#[tokio::test]
async fn nobody_binds_a_role_that_grants_more_than_they_have() {
    let cluster = Cluster::start().await;
    bind(&cluster, "admin", "carol").await;
    let carol = user(&cluster, "carol", "people");
    check(&carol, Method::POST, BINDINGS, &binding("edit", "edit"), 201).await;
    let refused = carol.post(BINDINGS, &binding("all", "cluster-admin")).await;
    assert_eq!(refused.0, 403);
    let missing = "not currently held:\n{APIGroups:[\"*\"], Resources:[\"*\"], Verbs:[\"*\"]}\n\
                   {NonResourceURLs:[\"*\"], Verbs:[\"*\"]}";
    assert!(message(&refused).ends_with(missing), "{refused:?}");
    let unknown = carol.post(BINDINGS, &binding("none", "nope")).await;
    assert_eq!((unknown.0, message(&unknown)), (404, "rolebindings.rbac.authorization.k8s.io \"nope\" not found"));
    let other_role = json!({"roleRef": role_reference("cluster-admin")});
    check(&carol, Method::PATCH, &format!("{BINDINGS}/edit"), &other_role, 403).await;
    check(&cluster.admin, Method::PATCH, &format!("{BINDINGS}/edit"), &other_role, 422).await;
    let may_bind = json!([{"apiGroups": [GROUP], "resources": ["clusterroles"], "resourceNames": ["cluster-admin"],
        "verbs": ["bind"]}]);
    create_role(&cluster, "binder", may_bind).await;
    bind(&cluster, "Role/binder", "carol").await;
    check(&carol, Method::POST, BINDINGS, &binding("all", "cluster-admin"), 201).await;
    cluster.stop().await;
}

#[tokio::test]
async fn an_editor_cannot_act_as_somebody_else() {
    let cluster = Cluster::start().await;
    bind(&cluster, "edit", "carol").await;
    let carol = user(&cluster, "carol", "people");
    let as_other = async |headers: &[(&str, &str)]| carol.request(Method::GET, PODS, headers, "").await.0;
    assert_eq!(as_other(&[]).await, 200);
    assert_eq!(as_other(&[("impersonate-user", "kubernetes-admin")]).await, 403);
    assert_eq!(as_other(&[("impersonate-user", "carol"), ("impersonate-group", "system:masters")]).await, 403);
    // A name alone makes no node.
    let impostor = user(&cluster, "system:node:n1", "people");
    check(&impostor, Method::GET, "/api/v1/nodes/n1", &Value::Null, 403).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_role_for_pods_does_not_include_their_subresources() {
    let cluster = Cluster::start().await;
    create_role(&cluster, "pods", json!([rule("", "pods", &["*"]), rule("", "serviceaccounts", &["*"])])).await;
    bind(&cluster, "Role/pods", "carol").await;
    let carol = user(&cluster, "carol", "people");
    check(&carol, Method::POST, PODS, &pod("web"), 201).await;
    for path in ["log", "exec?command=id", "attach", "portforward", "proxy/", "ephemeralcontainers", "resize"] {
        check(&carol, Method::GET, &format!("{PODS}/web/{path}"), &Value::Null, 403).await;
    }
    let debugger = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "i"}]}});
    check(&carol, Method::PATCH, &format!("{PODS}/web/ephemeralcontainers"), &debugger, 403).await;
    carol.merge(&format!("{PODS}/web"), &debugger).await;
    let (_, stored) = carol.get(&format!("{PODS}/web")).await;
    assert_eq!(stored["spec"].get("ephemeralContainers"), None, "the pod itself cannot add them either");
    let token = "/api/v1/namespaces/default/serviceaccounts/default/token";
    check(&carol, Method::POST, token, &json!({}), 403).await;
    check(&carol, Method::POST, &format!("{PODS}/web/eviction"), &json!({"metadata": {"name": "web"}}), 403).await;
    cluster.stop().await;
}

#[tokio::test]
async fn proxies_need_a_permission_of_their_own() {
    let cluster = Cluster::start().await;
    let rules = json!([rule("", "services", &["*"]), rule("", "nodes", &["*"]), rule("", "services/proxy", &["get"])]);
    create_role(&cluster, "services", rules).await;
    bind(&cluster, "Role/services", "carol").await;
    let carol = user(&cluster, "carol", "people");
    let service = "/api/v1/namespaces/default/services/kubernetes/proxy/";
    check(&carol, Method::POST, service, &json!({}), 403).await;
    let (code, _) = carol.get("/api/v1/namespaces/default/services/nope/proxy/").await;
    assert_eq!(code, 404, "a proxy that is allowed looks for its target");
    check(&carol, Method::GET, "/api/v1/nodes/n1/proxy/pods", &Value::Null, 403).await;
    cluster.stop().await;
}

#[tokio::test]
async fn permission_to_read_the_proxy_of_a_node_opens_no_session() {
    let cluster = Cluster::start().await;
    let websocket = [("connection", "Upgrade"), ("upgrade", "websocket")];
    // A request that is allowed cannot reach the node, which does not exist.
    for (name, verbs, expected) in [("reader", &["get"][..], 403), ("operator", &["get", "create"], 503)] {
        let role = json!({"metadata": {"name": name}, "rules": [rule("", "nodes/proxy", verbs)]});
        check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterroles"), &role, 201).await;
        let binding = json!({"metadata": {"name": name}, "roleRef": role_reference(name),
            "subjects": [{"kind": "User", "name": name}]});
        check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterrolebindings"), &binding, 201).await;

        let client = user(&cluster, name, "people");
        check(&client, Method::GET, "/api/v1/nodes/n1/proxy/metrics", &Value::Null, 503).await;
        for session in ["exec/default/p/c?command=id", "attach/default/p/c", "portForward/default/p", "dial/22"] {
            let path = format!("/api/v1/nodes/n1/proxy/{session}");
            let (code, answer) = client.request(Method::GET, &path, &websocket, "").await;
            assert_eq!(code, expected, "{name}, {session}: {answer}");
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn an_approval_needs_a_permission_for_the_signer() {
    let cluster = Cluster::start().await;
    let certificates = "certificates.k8s.io";
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let rule_for_approvals = rule(certificates, "certificatesigningrequests/approval", &["patch"]);
    let signers = |verb: &str| {
        let rule = json!({"apiGroups": [certificates], "resources": ["signers"], "verbs": [verb],
            "resourceNames": ["team.example/*"]});
        json!([rule, rule_for_approvals])
    };
    for (verb, name) in [("approve", "alice"), ("sign", "steve")] {
        let role = json!({"metadata": {"name": name}, "rules": signers(verb)});
        check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterroles"), &role, 201).await;
        let binding = json!({"metadata": {"name": name}, "roleRef": role_reference(name),
            "subjects": [{"kind": "User", "name": name}]});
        check(&cluster.admin, Method::POST, &format!("{RBAC}/clusterrolebindings"), &binding, 201).await;
    }
    let [alice, steve] = ["alice", "steve"].map(|name| user(&cluster, name, "people"));
    let approval = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "Fine"}]}});
    for (name, signer, code) in [("own", "team.example/client", 200), ("other", "other.example/client", 403)] {
        let spec = json!({"request": request("team"), "signerName": signer, "usages": ["client auth"]});
        check(&cluster.admin, Method::POST, requests, &json!({"metadata": {"name": name}, "spec": spec}), 201).await;
        check(&steve, Method::PATCH, &format!("{requests}/{name}/approval"), &approval, 403).await;
        check(&alice, Method::PATCH, &format!("{requests}/{name}/approval"), &approval, code).await;
    }
    let refused = alice.merge(&format!("{requests}/other/approval"), &approval).await;
    let expected = "certificatesigningrequests.certificates.k8s.io \"other\" is forbidden: user not permitted to approve \
                    requests with signerName \"other.example/client\"";
    assert_eq!(message(&refused), expected);
    cluster.stop().await;
}
