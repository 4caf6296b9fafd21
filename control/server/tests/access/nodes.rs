//! A stolen key of a node gives access to that node alone.

use super::message;
use crate::support::{Client, Cluster, pod};
use http::Method;
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Creates a pod on a node.
async fn create_on(cluster: &Cluster, node: &str, name: &str) -> String {
    let mut pod = pod(name);
    pod["spec"]["nodeName"] = node.into();
    let (code, created) = cluster.admin.post(PODS, &pod).await;
    assert_eq!(code, 201, "{created}");
    created["metadata"]["uid"].as_str().unwrap().to_owned()
}

async fn check(node: &Client, method: Method, path: &str, body: Value, expected: Result<u16, &str>) {
    let headers: &[(&str, &str)] =
        if method == Method::PATCH { &[("content-type", "application/merge-patch+json")] } else { &[] };
    let answer = node.request(method.clone(), path, headers, body.to_string()).await;
    match expected {
        Ok(code) => assert_eq!(answer.0, code, "{method} {path} {body}: {}", answer.1),
        Err(why) => {
            assert_eq!(answer.0, 403, "{method} {path} {body}: {}", answer.1);
            assert!(message(&answer).ends_with(why), "{method} {path}: {}", message(&answer));
        }
    }
}

#[tokio::test]
async fn a_node_changes_neither_its_taints_nor_labels_that_attract_workloads() {
    let cluster = Cluster::start().await;
    let node = Client::of(&cluster.running.node_bundle("n1").unwrap().kubeconfig);
    let taints = json!([{"key": "team", "effect": "NoSchedule"}]);
    let object = |labels: Value| json!({"metadata": {"name": "n1", "labels": labels}, "spec": {"taints": taints}});
    let restricted = json!({"node-restriction.kubernetes.io/team": "a"});
    let why = "node \"n1\" is not allowed to set the following labels: node-restriction.kubernetes.io/team";
    check(&node, Method::POST, "/api/v1/nodes", object(restricted.clone()), Err(why)).await;
    check(&node, Method::POST, "/api/v1/nodes", object(json!({"kubernetes.io/hostname": "n1"})), Ok(201)).await;
    let own = "/api/v1/nodes/n1";
    let why = "is not allowed to modify labels: node-restriction.kubernetes.io/team";
    for path in [own.to_owned(), format!("{own}/status")] {
        check(&node, Method::PATCH, &path, json!({"metadata": {"labels": restricted}}), Err(why)).await;
    }
    let why = "node \"n1\" is not allowed to modify taints";
    check(&node, Method::PATCH, own, json!({"spec": {"taints": []}}), Err(why)).await;
    check(&node, Method::PATCH, own, json!({"spec": {"unschedulable": true}}), Ok(200)).await;
    check(&node, Method::DELETE, own, json!({}), Err("at the cluster scope")).await;
    cluster.admin.post("/api/v1/nodes", &json!({"metadata": {"name": "n2"}})).await;
    let why = "node \"n1\" is not allowed to modify node \"n2\"";
    check(&node, Method::PATCH, "/api/v1/nodes/n2/status", json!({}), Err(why)).await;
    check(&node, Method::POST, "/api/v1/nodes", json!({"metadata": {"name": "n3"}}), Err("modify node \"n3\"")).await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let why = "can only access node lease with the same name as the requesting node";
    check(&node, Method::POST, leases, json!({"metadata": {"name": "n2"}}), Err(why)).await;
    check(&node, Method::POST, leases, json!({"metadata": {"name": "n1"}}), Ok(201)).await;
    let drivers = json!({"drivers": []});
    let why = "can only access CSINode with the same name as the requesting node";
    let csi_nodes = "/apis/storage.k8s.io/v1/csinodes";
    check(&node, Method::POST, csi_nodes, json!({"metadata": {"name": "n2"}, "spec": drivers}), Err(why)).await;
    check(&node, Method::POST, csi_nodes, json!({"metadata": {"name": "n1"}, "spec": drivers}), Ok(201)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_touches_only_its_own_pods() {
    let cluster = Cluster::start().await;
    let node = Client::of(&cluster.running.node_bundle("n1").unwrap().kubeconfig);
    create_on(&cluster, "n1", "mine").await;
    create_on(&cluster, "n2", "other").await;
    let other = format!("{PODS}/other");
    let why = "node \"n1\" can only delete pods with spec.nodeName set to itself";
    check(&node, Method::DELETE, &other, json!({}), Err(why)).await;
    let why = "node \"n1\" can only evict pods with spec.nodeName set to itself";
    let eviction = |name: &str| json!({"metadata": {"name": name}});
    check(&node, Method::POST, &format!("{other}/eviction"), eviction("other"), Err(why)).await;
    let why = "node \"n1\" can only update pod status for pods with spec.nodeName set to itself";
    check(&node, Method::PATCH, &format!("{other}/status"), json!({"status": {"reason": "x"}}), Err(why)).await;
    let mine = format!("{PODS}/mine");
    let why = "node \"n1\" cannot update labels through pod status";
    let labels = json!({"metadata": {"labels": {"app": "other"}}});
    check(&node, Method::PATCH, &format!("{mine}/status"), labels.clone(), Err(why)).await;
    check(&node, Method::PATCH, &mine, labels, Err("in the namespace \"default\"")).await;
    check(&node, Method::GET, &format!("{mine}/exec?command=id"), json!({}), Err("in the namespace \"default\"")).await;
    check(&node, Method::POST, &format!("{mine}/eviction"), eviction("mine"), Ok(201)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_reads_what_its_pods_refer_to_and_nothing_that_they_only_mention() {
    let cluster = Cluster::start().await;
    let node = Client::of(&cluster.running.node_bundle("n1").unwrap().kubeconfig);
    let create = async |path: &str, object: Value| {
        let (code, answer) = cluster.admin.post(path, &object).await;
        assert_eq!(code, 201, "{answer}");
    };

    let storage = json!({"storage": "1Gi"});
    let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}});
    let mut web = pod("web");
    web["metadata"]["annotations"] = json!({"note": "mentioned"});
    web["spec"]["nodeName"] = "n1".into();
    web["spec"]["volumes"] = json!([
        {"name": "a", "secret": {"secretName": "password"}},
        {"name": "b", "configMap": {"name": "settings"}},
        {"name": "c", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}},
    ]);
    create(PODS, web).await;

    claim["volumeName"] = "disk".into();
    let csi = json!({"driver": "example.com", "volumeHandle": "1", "nodeStageSecretRef": {"namespace": "kube-system", "name": "key"}});
    let volume = json!({"accessModes": ["ReadWriteOnce"], "capacity": storage, "csi": csi});
    create("/api/v1/persistentvolumes", json!({"metadata": {"name": "disk"}, "spec": volume})).await;
    create("/api/v1/namespaces/default/persistentvolumeclaims", json!({"metadata": {"name": "data"}, "spec": claim}))
        .await;

    let is_allowed = async |object: &str| {
        node.request(Method::GET, &format!("/api/v1/namespaces/{object}"), &[], String::new()).await.0 != 403
    };
    for object in [
        "default/secrets/password",
        "default/configmaps/settings",
        "default/persistentvolumeclaims/data",
        "default/persistentvolumeclaims/web-scratch",
        "kube-system/secrets/key",
    ] {
        assert!(is_allowed(object).await, "{object}");
    }
    for object in [
        "default/secrets/mentioned",
        "default/secrets/pass",
        "default/secrets/settings",
        "default/secrets/key",
        "default/persistentvolumeclaims/web-a",
        "kube-system/secrets/password",
    ] {
        assert!(!is_allowed(object).await, "{object}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_static_pod_cannot_refer_to_secrets_and_a_token_needs_a_pod_on_the_node() {
    let cluster = Cluster::start().await;
    let node = Client::of(&cluster.running.node_bundle("n1").unwrap().kubeconfig);
    let (_, registered) = node.post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await;
    let why = "node \"n1\" can only create mirror pods";
    check(&node, Method::POST, PODS, pod("p"), Err(why)).await;
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "controller": true,
        "uid": registered["metadata"]["uid"]});
    let mut mirror = pod("static-n1");
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "hash"});
    mirror["metadata"]["ownerReferences"] = json!([owner]);
    mirror["spec"]["nodeName"] = "n1".into();
    let mut with_secret = mirror.clone();
    with_secret["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": "s"}}]);
    check(&node, Method::POST, PODS, with_secret, Err("a mirror pod may not reference secrets")).await;
    check(&node, Method::POST, PODS, mirror, Ok(201)).await;

    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    cluster.admin.post(accounts, &json!({"metadata": {"name": "default"}})).await;
    let mine = create_on(&cluster, "n1", "mine").await;
    let other = create_on(&cluster, "n2", "other").await;
    let token = format!("{accounts}/default/token");
    let bound = |name: &str, uid: &str| json!({"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}}});
    check(&node, Method::POST, &token, json!({}), Err("node requested token not bound to a pod")).await;
    let why = "node requested token with a pod binding without a uid";
    check(&node, Method::POST, &token, bound("mine", ""), Err(why)).await;
    let why = "node requested token bound to a pod scheduled on a different node";
    check(&node, Method::POST, &token, bound("other", &other), Err(why)).await;
    check(&node, Method::POST, &token, bound("mine", &mine), Ok(201)).await;
    let mut for_vault = bound("mine", &mine);
    for_vault["spec"]["audiences"] = json!(["vault"]);
    check(&node, Method::POST, &token, for_vault, Err("is not authorized to request tokens for this audience")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_requests_certificates_only_for_itself() {
    let cluster = Cluster::start().await;
    let node = Client::of(&cluster.running.node_bundle("n1").unwrap().kubeconfig);
    for (name, expected) in [("n1", Ok(201)), ("n2", Err("can only create a node CSR with CN=system:node:n1"))] {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, format!("system:node:{name}"));
        let pem = params
            .serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let request = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, pem);
        let spec =
            json!({"request": request, "signerName": "kubernetes.io/kubelet-serving", "usages": ["server auth"]});
        let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        check(&node, Method::POST, path, json!({"metadata": {"name": name}, "spec": spec}), expected).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_new_node_is_tainted_unless_it_is_ready() {
    let cluster = Cluster::start().await;
    for (ready, taints) in
        [("False", json!([{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}])), ("True", Value::Null)]
    {
        let node =
            json!({"metadata": {"generateName": "n"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        assert_eq!(cluster.admin.post("/api/v1/nodes", &node).await.1["spec"]["taints"], taints);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_records_only_its_own_use_of_its_own_volumes() {
    let cluster = Cluster::start().await;
    let [own, other] = ["n1", "n2"].map(|name| Client::of(&cluster.running.node_bundle(name).unwrap().kubeconfig));
    for name in ["n1", "n2"] {
        let node = json!({"metadata": {"name": name, "labels": {"disk": name}}});
        assert_eq!(cluster.admin.post("/api/v1/nodes", &node).await.0, 201);
    }
    let term = json!({"matchExpressions": [{"key": "disk", "operator": "In", "values": ["n1"]}]});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": "/v"},
        "claimRef": {"namespace": "default", "name": "data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    let volume = json!({"metadata": {"name": "v"}, "spec": spec});
    assert_eq!(cluster.admin.post("/api/v1/persistentvolumes", &volume).await.0, 201);

    let path = "/api/v1/persistentvolumes/v";
    let annotate = |name: &str| json!({"metadata": {"annotations": {name: "value"}}});
    check(&own, Method::PATCH, path, annotate("used.bireme.dev/n1"), Ok(200)).await;
    check(&other, Method::PATCH, path, annotate("used.bireme.dev/n2"), Err("and this object")).await;
    for patch in [
        annotate("used.bireme.dev/n2"),
        annotate("bireme.dev/accept-loss"),
        json!({"metadata": {"labels": {"bireme.dev/node": "n1"}}}),
        json!({"spec": {"claimRef": null}}),
    ] {
        check(&own, Method::PATCH, path, patch, Err("its own use and cleanup of a volume")).await;
    }
    cluster.stop().await;
}
