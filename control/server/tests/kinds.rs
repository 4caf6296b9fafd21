//! Behaviour of single kinds: generations, warnings, tables.

use crate::support::{Client, Cluster};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::{Value, json};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const HOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

async fn warnings(client: &Client, path: &str, body: &Value) -> Vec<String> {
    let response = client.send(Method::POST, path, &[], body.to_string()).await;
    assert_eq!(response.status(), 201, "{path}");
    response.headers().get_all("warning").iter().map(|value| value.to_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn unenforced_kinds_cause_warnings_and_an_update_can_create_a_role() {
    let cluster = Cluster::start().await;
    let rules = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]);
    let role = json!({"metadata": {"name": "a:b"}, "rules": rules});
    assert_eq!(warnings(&cluster.admin, ROLES, &role).await, [""; 0]);
    let put = json!({"metadata": {"name": "new"}, "rules": rules}).to_string();
    let (status, _) = cluster.admin.request(Method::PUT, &format!("{ROLES}/new"), &[], put).await;
    assert_eq!(status, 201);
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let (_, table) = cluster.admin.request(Method::GET, ROLES, &table, "").await;
    let columns: Vec<&Value> =
        table["columnDefinitions"].as_array().unwrap().iter().map(|column| &column["name"]).collect();
    assert_eq!(columns, ["Name", "Created At"]);
    assert_eq!(table["rows"][0]["cells"][0], "a:b");
    cluster.stop().await;
}

#[tokio::test]
async fn objects_without_a_spec_have_a_generation() {
    let cluster = Cluster::start().await;
    let (_, created) = cluster.admin.post(HOOKS, &json!({"metadata": {"name": "h"}})).await;
    assert_eq!(created["metadata"]["generation"], 1);
    let hook = json!({"name": "a.b.c", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": "https://a.b"}});
    let path = format!("{HOOKS}/h");
    let (_, changed) = cluster.admin.merge(&path, &json!({"webhooks": [hook]})).await;
    assert_eq!(changed["metadata"]["generation"], 2);
    let (_, labelled) = cluster.admin.merge(&path, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(labelled["metadata"]["generation"], 2);
    let (status, error) =
        cluster.admin.request(Method::PUT, &path, &[], json!({"metadata": {"name": "h"}}).to_string()).await;
    assert_eq!(status, 422);
    assert!(error["message"].as_str().unwrap().contains("metadata.resourceVersion: Invalid value"), "{error}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_new_ingress_names_its_class_once_and_has_a_separate_status() {
    let cluster = Cluster::start().await;
    let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
    let backend = json!({"service": {"name": "s", "port": {"number": 80}}});
    let mut ingress = json!({"metadata": {"name": "i", "annotations": {"kubernetes.io/ingress.class": "a"}},
        "spec": {"ingressClassName": "b", "defaultBackend": backend}});
    let (status, error) = cluster.admin.post(ingresses, &ingress).await;
    let why = "Ingress.networking.k8s.io \"i\" is invalid: annotations.kubernetes.io/ingress.class: Invalid value: \"a\": must \
               match `ingressClassName` when both are specified";
    assert_eq!((status, error["message"].as_str().unwrap()), (422, why));
    ingress["metadata"].as_object_mut().unwrap().remove("annotations");
    let (status, created) = cluster.admin.post(ingresses, &ingress).await;
    assert_eq!((status, &created["status"]), (201, &json!({"loadBalancer": {}})));
    let path = format!("{ingresses}/i");
    let late = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "a"}}});
    assert_eq!(cluster.admin.merge(&path, &late).await.0, 200);
    let balanced = json!({"status": {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}});
    assert_eq!(cluster.admin.merge(&format!("{path}/status"), &balanced).await.1["status"], balanced["status"]);
    cluster.stop().await;
}

pub fn request(organization: &str) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::OrganizationName, organization);
    let request =
        params.serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
    STANDARD.encode(request.pem().unwrap())
}

#[tokio::test]
async fn a_certificate_request_records_its_requester_and_is_decided_once() {
    let cluster = Cluster::start().await;
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let request_object = |organization: &str, signer: &str| {
        let spec = json!({"request": request(organization), "signerName": signer, "usages": ["client auth"],
            "username": "somebody-else"});
        json!({"metadata": {"name": "c"}, "spec": spec})
    };
    let client = "kubernetes.io/kube-apiserver-client";
    let (status, error) = cluster.admin.post(requests, &request_object("system:masters", client)).await;
    let why = "certificatesigningrequests.certificates.k8s.io \"c\" is forbidden: use of \
               kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed";
    assert_eq!((status, error["message"].as_str().unwrap()), (403, why));
    let mut invalid = request_object("team", "a.b/c");
    invalid["spec"]["request"] = STANDARD.encode("x").into();
    let (status, error) = cluster.admin.post(requests, &invalid).await;
    assert_eq!(status, 422);
    assert_eq!(error["details"]["causes"][0]["field"], "spec.request", "{error}");
    let (status, created) = cluster.admin.post(requests, &request_object("team", "a.b/c")).await;
    assert_eq!((status, created["metadata"].get("generation")), (201, None));
    assert_ne!(created["spec"]["username"], "somebody-else");
    assert!(created["spec"]["groups"].as_array().unwrap().contains(&json!("system:masters")));
    let approve = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "Fine"}]}});
    let (status, error) = cluster.admin.merge(&format!("{requests}/c/status"), &approve).await;
    let why = "updates may not add a condition of type \"Approved\"";
    assert!(status == 422 && error["message"].as_str().unwrap().contains(why), "{error}");
    let (status, approved) = cluster.admin.merge(&format!("{requests}/c/approval"), &approve).await;
    assert_eq!(status, 200, "{approved}");
    assert!(approved["status"]["conditions"][0]["lastUpdateTime"].is_string());
    let (status, _) = cluster.admin.merge(&format!("{requests}/c/approval"), &json!({"status": null})).await;
    assert_eq!(status, 422);
    let (_, selected) = cluster.admin.get(&format!("{requests}?fieldSelector=spec.signerName%3Da.b/c")).await;
    assert_eq!(selected["items"].as_array().unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn a_device_taint_gets_a_new_time_only_with_a_new_effect() {
    let cluster = Cluster::start().await;
    let (rules, then) = ("/apis/resource.k8s.io/v1/devicetaintrules", "2020-01-01T00:00:00Z");
    let rule = json!({"metadata": {"name": "r"}, "spec": {"taint": {"key": "a", "effect": "None"}}});
    assert!(cluster.admin.post(rules, &rule).await.1["spec"]["taint"]["timeAdded"].is_string());

    let change = async |spec: Value| cluster.admin.merge(&format!("{rules}/r"), &json!({"spec": spec})).await;
    for (taint, is_kept) in
        [(json!({"timeAdded": then}), true), (json!({"key": "b"}), true), (json!({"effect": "NoExecute"}), false)]
    {
        let (code, changed) = change(json!({"taint": taint})).await;
        assert_eq!((code, changed["spec"]["taint"]["timeAdded"] == then), (200, is_kept), "{changed}");
    }
    assert_eq!(change(json!({"deviceSelector": {"device": "A B"}})).await.0, 422);
    cluster.stop().await;
}

#[tokio::test]
async fn every_served_group_has_an_api_service() {
    let cluster = Cluster::start().await;
    let (_, list) = cluster.admin.get("/apis/apiregistration.k8s.io/v1/apiservices").await;
    let registered: Vec<&str> =
        list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect();
    let (_, groups) = cluster.admin.get("/apis").await;
    // That of metrics belongs to the chart of metrics-server, and a controller registers custom resources.
    let others = ["apiregistration.k8s.io", "metrics.k8s.io", "bireme.dev"];
    let groups = groups["groups"].as_array().unwrap().iter();
    for group in groups.filter(|item| !others.contains(&item["name"].as_str().unwrap())) {
        for version in group["versions"].as_array().unwrap() {
            let name = format!("{}.{}", version["version"].as_str().unwrap(), group["name"].as_str().unwrap());
            assert!(registered.contains(&name.as_str()), "{name}");
        }
    }
    assert!(registered.contains(&"v1."));
    assert_eq!(list["items"][0]["status"]["conditions"][0]["reason"], "Local");
    cluster.stop().await;
}

#[tokio::test]
async fn a_manifest_that_lacks_default_tolerations_can_replace_its_pod() {
    let cluster = Cluster::start().await;
    let pods = "/api/v1/namespaces/default/pods";
    let mut pod = crate::support::pod("one");
    pod["spec"]["serviceAccountName"] = "default".into();
    // Kubernetes refuses a manifest that lacks the volume with the token.
    pod["spec"]["automountServiceAccountToken"] = false.into();
    assert_eq!(cluster.admin.post(pods, &pod).await.0, 201);
    pod["spec"]["containers"][0]["image"] = "i:2".into();
    let (status, replaced) = cluster.admin.request(Method::PUT, &format!("{pods}/one"), &[], pod.to_string()).await;
    assert_eq!((status, &replaced["spec"]["containers"][0]["image"]), (200, &json!("i:2")), "{replaced}");
    assert_eq!(replaced["spec"]["tolerations"].as_array().unwrap().len(), 2);
    cluster.stop().await;
}

#[tokio::test]
async fn an_expression_with_an_undeclared_variable_is_refused() {
    let cluster = Cluster::start().await;
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    let policy = |expression: &str| {
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
        json!({"metadata": {"name": "p"}, "spec": spec})
    };
    let (status, error) = cluster.admin.post(policies, &policy("objct.spec.hostNetwork == false")).await;
    let why = "ValidatingAdmissionPolicy.admissionregistration.k8s.io \"p\" is invalid: spec.validations[0].expression: Invalid \
               value: \"objct.spec.hostNetwork == false\": compilation failed: ERROR: <input>:1:1: undeclared reference to \
               'objct' (in container '')\n | objct.spec.hostNetwork == false\n | ^";
    assert_eq!((status, error["message"].as_str().unwrap()), (422, why));
    // The deepest nesting for a parser on a small stack.
    assert_eq!(cluster.admin.post(policies, &policy(&"(".repeat(5_000))).await.0, 422);
    assert_eq!(cluster.admin.post(policies, &policy("object.spec.hostNetwork == false")).await.0, 201);
    cluster.stop().await;
}

#[tokio::test]
async fn invalid_status_reports_are_refused() {
    let cluster = Cluster::start().await;
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({"metadata": {"name": "a"}, "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    cluster.admin.post(pods, &pod).await;
    let path = format!("{pods}/a/status");
    let state = |state: Value| {
        json!({"status": {"containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": false,
        "restartCount": 0, "state": state}]}})
    };
    let (status, _) = cluster.admin.merge(&path, &state(json!({"terminated": {"exitCode": 0}}))).await;
    assert_eq!(status, 200);
    let (status, error) = cluster.admin.merge(&path, &state(json!({"terminated": null, "running": {}}))).await;
    let why = "Pod \"a\" is invalid: status.containerStatuses[0].state: Forbidden: may not be transitioned to non-terminated state";
    assert_eq!((status, error["message"].as_str().unwrap()), (422, why));
    let (status, error) = cluster.admin.merge(&path, &json!({"status": {"qosClass": "Guaranteed"}})).await;
    let why = "Pod \"a\" is invalid: status.qosClass: Invalid value: \"Guaranteed\": field is immutable";
    assert_eq!((status, error["message"].as_str().unwrap()), (422, why));
    let (_, cleared) = cluster.admin.merge(&path, &json!({"status": {"qosClass": null, "podIP": "10.0.0.1"}})).await;
    assert_eq!(
        (&cleared["status"]["qosClass"], &cleared["status"]["podIPs"]),
        (&json!("BestEffort"), &json!([{"ip": "10.0.0.1"}]))
    );
    let phase = json!({"status": {"phase": "Terminating"}});
    let (status, error) = cluster.admin.merge("/api/v1/namespaces/default/status", &phase).await;
    let why = "Namespace \"default\" is invalid: status.Phase: Invalid value: \"Terminating\": may only be 'Active' if \
               `deletionTimestamp` is empty";
    assert_eq!((status, error["message"].as_str().unwrap()), (422, why));
    cluster.stop().await;
}

#[tokio::test]
async fn a_pod_has_the_priority_of_its_class() {
    const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let cluster = Cluster::start().await;
    let pod = |name: &str, fields: &Value| {
        let mut spec = json!({"containers": [{"name": "c", "image": "i"}]});
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let priority_fields = |created: &Value| {
        let spec = &created["spec"];
        (spec["priority"].clone(), spec["priorityClassName"].clone(), spec["preemptionPolicy"].clone())
    };
    let (_, listed) = cluster.admin.request(Method::GET, CLASSES, &[], "").await;
    let names: Vec<&Value> = listed["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
    assert_eq!(names, ["system-cluster-critical", "system-node-critical"]);
    let (_, plain) = cluster.admin.post(PODS, &pod("plain", &json!({}))).await;
    assert_eq!(priority_fields(&plain), (json!(0), Value::Null, json!("PreemptLowerPriority")));
    let (_, critical) =
        cluster.admin.post(PODS, &pod("critical", &json!({"priorityClassName": "system-node-critical"}))).await;
    assert_eq!(priority_fields(&critical).0, 2_000_001_000);
    let (status, unknown) = cluster.admin.post(PODS, &pod("unknown", &json!({"priorityClassName": "high"}))).await;
    assert_eq!(status, 403);
    assert_eq!(unknown["message"], "pods \"unknown\" is forbidden: no PriorityClass with name high was found");
    let (status, _) = cluster.admin.post(PODS, &pod("own", &json!({"priority": 7}))).await;
    assert_eq!(status, 403);
    let class = |name: &str| json!({"metadata": {"name": name}, "value": 5, "globalDefault": true, "preemptionPolicy": "Never"});
    let (status, _) = cluster.admin.post(CLASSES, &class("usual")).await;
    assert_eq!(status, 201);
    let (_, second) = cluster.admin.post(CLASSES, &class("other")).await;
    let why = "PriorityClass usual is already marked as default. Only one default can exist";
    assert!(second["message"].as_str().unwrap().ends_with(why), "{second}");
    let (_, usual) = cluster.admin.post(PODS, &pod("usual", &json!({}))).await;
    assert_eq!(priority_fields(&usual), (json!(5), json!("usual"), json!("Never")));
    let (status, changed) =
        cluster.admin.merge(&format!("{PODS}/usual"), &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!((status, priority_fields(&changed)), (200, (json!(5), json!("usual"), json!("Never"))));
    cluster.stop().await;
}

#[tokio::test]
async fn an_approved_request_gets_a_certificate_that_the_server_accepts() {
    let cluster = Cluster::start().await;
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let approve_request = async |name: &str, usages: Value| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, "jane");
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "team");
        params.distinguished_name.push(rcgen::DnType::CustomDnType(vec![2, 5, 4, 10]), "other");
        let request = STANDARD.encode(params.serialize_request(&key).unwrap().pem().unwrap());
        let spec = json!({"request": request, "signerName": "kubernetes.io/kube-apiserver-client", "usages": usages,
            "expirationSeconds": 600});
        assert_eq!(cluster.admin.post(requests, &json!({"metadata": {"name": name}, "spec": spec})).await.0, 201);
        let approve = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "Fine"}]}});
        let (status, approve_request) = cluster.admin.merge(&format!("{requests}/{name}/approval"), &approve).await;
        assert_eq!(status, 200, "{approve_request}");
        approve_request["status"].clone()
    };
    let status = approve_request("fine", json!(["client auth"])).await;
    let certificate = STANDARD.decode(status["certificate"].as_str().unwrap()).unwrap();
    let pair = server::pki::CertificateKeyPair {
        certificate: String::from_utf8(certificate).unwrap(),
        key: key.serialize_pem(),
    };
    let (authority, url) =
        (cluster.running.pki().server.certificate(), format!("https://{}", cluster.running.addresses[0]));
    let jane = Client::of(&server::pki::kubeconfig("c", &url, authority, "jane", &pair));
    assert_eq!(jane.get("/api").await.0, 200);
    let spec = json!({"metadata": {"name": "own"}, "spec": {"request": "", "signerName": "a.b/c", "usages": ["any"]}});
    let (_, error) = jane.post(requests, &spec).await;
    assert!(error["message"].as_str().unwrap().contains("User \"jane\" cannot create"), "{error}");

    let failed = approve_request("broken", json!(["server auth"])).await;
    assert_eq!(failed["certificate"], Value::Null);
    assert_eq!(failed["conditions"][1]["message"], "usage \"server auth\" is not allowed");
    cluster.stop().await;
}
