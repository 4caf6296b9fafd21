//! APIs that another server serves.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use seam::Seam;
use serde_json::{Value, json};
use server::NodeBundle;
use server::pki::Pki;

use crate::support::{Client, Cluster, node, pod};

const GROUP: &str = "/apis/figures.example/v1";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1.figures.example";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const DISCOVERY: [(&str, &str); 1] =
    [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];

/// A server of the group `figures.example`. It returns its resources, or the request.
async fn respond(request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let (parts, body) = request.into_parts();
    let things =
        json!({"name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing", "verbs": ["get"]});
    let text = match parts.uri.path() {
        GROUP => json!({"kind": "APIResourceList", "groupVersion": "figures.example/v1", "resources": [things]}),
        "/openapi/v3/apis/figures.example/v1" => json!({"openapi": "3.0.0", "paths": {}}),
        "/apis/figures.example/v1/moved" => {
            return Ok(Response::builder().status(302).header("location", "/version").body(Body::empty()).unwrap());
        }
        "/openapi/v2" => json!({"paths": {"/apis/figures.example/v1/things": {}}, "definitions": {}}),
        _ => {
            let header =
                |(name, value): (&http::HeaderName, &http::HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
            let headers: Vec<String> = parts
                .headers
                .iter()
                .map(header)
                .filter(|line| line.starts_with("x-remote") || line.starts_with("auth"))
                .collect();
            let body = body.collect().await.unwrap().to_bytes();
            json!({"method": parts.method.as_str(), "uri": parts.uri.to_string(), "headers": headers,
                "body": String::from_utf8_lossy(&body)})
        }
    };
    Ok(Response::builder()
        .status(if parts.method == "POST" { 201 } else { 200 })
        .body(Body::from(text.to_string()))
        .unwrap())
}

/// A cluster with a pod that serves `figures.example`, and everything that leads to it but the APIService. Returns the
/// authority of the pod's certificate.
async fn cluster() -> (Cluster, String) {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let dir = tempfile::tempdir().unwrap();
    let now = Seam::real().now();
    let pki = Pki::open(dir.path(), now).unwrap();
    let settings = admin.get("/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication").await.1;
    let bundle = NodeBundle {
        kubeconfig: String::new(),
        serving: pki.node_serving("figures.default.svc", now).unwrap(),
        client_ca: settings["data"]["requestheader-client-ca-file"].as_str().unwrap().to_owned(),
        user_ca: String::new(),
    };
    let serve = |stream| async move {
        drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)).await);
    };
    let figures = node::listen(&bundle, serve).await;
    let port = node::relay(&cluster.running.node_bundle("n1").unwrap(), figures).await;
    admin.post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await;
    assert_eq!(admin.merge("/api/v1/nodes/n1/status", &node::status(port)).await.0, 200);
    let mut pod = pod("figures");
    pod["spec"]["nodeName"] = "n1".into();
    assert_eq!(admin.post("/api/v1/namespaces/default/pods", &pod).await.0, 201);
    let service = json!({"metadata": {"name": "figures"}, "spec": {"ports": [{"name": "https", "port": 443}]}});
    assert_eq!(admin.post("/api/v1/namespaces/default/services", &service).await.0, 201);
    (cluster, pki.nodes.certificate().to_owned())
}

fn slice(is_ready: bool) -> Value {
    json!({"metadata": {"name": "figures-1", "labels": {"kubernetes.io/service-name": "figures"}}, "addressType": "IPv4",
        "ports": [{"name": "https", "port": 8443}],
        "endpoints": [{"addresses": ["10.0.0.9"], "conditions": {"ready": is_ready},
            "targetRef": {"kind": "Pod", "namespace": "default", "name": "figures"}}]})
}

fn api_service(spec: &Value) -> Value {
    let mut object = json!({"metadata": {"name": "v1.figures.example"}, "spec": {"group": "figures.example",
        "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
        "service": {"namespace": "default", "name": "figures"}}});
    object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    object
}

/// Sends the request until the response has this status code: the server learns of a change after a moment.
async fn get_until(admin: &Client, path: &str, code: u16) -> Value {
    for _ in 0..500 {
        let (current, body) = admin.get(path).await;
        if current == code && !body["message"].is_string() {
            return body;
        }
        Seam::real().sleep(Duration::from_millis(20)).await;
    }
    panic!("no response {code}: {:?}", admin.get(path).await);
}

/// Waits until the APIService has a condition with this reason, and returns its status and message.
async fn condition(admin: &Client, reason: &str) -> (String, String) {
    for _ in 0..500 {
        let condition = admin.get(API_SERVICE).await.1["status"]["conditions"][0].clone();
        if condition["reason"] == reason {
            let text = |field: &str| condition[field].as_str().unwrap().to_owned();
            return (text("status"), text("message"));
        }
        Seam::real().sleep(Duration::from_millis(20)).await;
    }
    panic!("no condition {reason}: {}", admin.get(API_SERVICE).await.1["status"]);
}

/// Versions of the group in discovery, with freshness and number of resources.
async fn discovered(admin: &Client) -> Value {
    let list = admin.request(Method::GET, "/apis", &DISCOVERY, "").await.1;
    let groups = list["items"].as_array().unwrap();
    let group = groups.iter().find(|group| group["metadata"]["name"] == "figures.example").cloned().unwrap_or_default();
    let versions = group["versions"].as_array().cloned().unwrap_or_default();
    let summary = |version: Value| {
        json!([version["version"], version["freshness"], version["resources"].as_array().map_or(0, Vec::len)])
    };
    versions.into_iter().map(summary).collect()
}

#[tokio::test]
async fn an_api_of_a_pod_is_served_in_the_name_of_its_user() {
    let (cluster, authority) = cluster().await;
    let admin = &cluster.admin;
    admin.post(SLICES, &slice(true)).await;
    let spec = json!({"caBundle": STANDARD.encode(authority)});
    assert_eq!(admin.post("/apis/apiregistration.k8s.io/v1/apiservices", &api_service(&spec)).await.0, 201);
    assert_eq!(condition(admin, "Passed").await, ("True".into(), "all checks passed".into()));
    assert_eq!(get_until(admin, GROUP, 200).await["resources"][0]["kind"], "Thing");

    let headers = [
        ("impersonate-user", "alice"),
        ("impersonate-group", "system:masters"),
        ("x-remote-group", "forged"),
        ("x-remote-extra-a", "forged"),
        ("authorization", "Bearer x"),
    ];
    let path = format!("{GROUP}/namespaces/default/things?limit=5");
    let (code, received) = admin.request(Method::POST, &path, &headers, "{\"a\":1}").await;
    let expected = json!({"method": "POST", "uri": path, "body": "{\"a\":1}", "headers":
        ["x-remote-user: alice", "x-remote-group: system:masters", "x-remote-group: system:authenticated"]});
    assert_eq!((code, received), (201, expected));
    let (code, status) = admin.request(Method::GET, &path, &[("impersonate-user", "bob")], "").await;
    let message = "things.figures.example is forbidden: User \"bob\" cannot list resource \"things\" in API group \
        \"figures.example\" in the namespace \"default\"";
    assert_eq!((code, status["message"].as_str().unwrap()), (403, message));
    assert_eq!(admin.get(&format!("{GROUP}/moved")).await.0, 502, "a redirect must not reach the client");

    assert_eq!(discovered(admin).await, json!([["v1", "Current", 1]]));
    assert_eq!(admin.get("/apis/figures.example").await.1["preferredVersion"]["version"], "v1");
    let index = admin.get("/openapi/v3").await.1;
    let document = index["paths"]["apis/figures.example/v1"]["serverRelativeURL"].as_str().unwrap().to_owned();
    assert_eq!(admin.get(&document).await.1["openapi"], "3.0.0");
    assert!(admin.get("/openapi/v2").await.1["paths"]["/apis/figures.example/v1/things"].is_object());

    assert_eq!(admin.merge(&format!("{SLICES}/figures-1"), &slice(false)).await.0, 200);
    condition(admin, "MissingEndpoints").await;
    assert_eq!(get_until(admin, &path, 503).await, "service unavailable\n");
    assert_eq!(discovered(admin).await, json!([["v1", "Stale", 1]]), "clients must not forget its resources");
    assert_eq!(admin.request(Method::DELETE, API_SERVICE, &[], "").await.0, 200);
    assert_eq!(get_until(admin, &path, 404).await, "404 page not found\n");
    assert_eq!(discovered(admin).await, json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn a_condition_says_what_an_api_lacks() {
    let (cluster, _) = cluster().await;
    let admin = &cluster.admin;
    let service = |name: &str, port: u16| json!({"service": {"namespace": "default", "name": name, "port": port}});
    admin.post("/apis/apiregistration.k8s.io/v1/apiservices", &api_service(&service("absent", 443))).await;
    // Recorded from Kubernetes 1.34.
    let message = "service/absent in \"default\" is not present";
    assert_eq!(condition(admin, "ServiceNotFound").await, ("False".into(), message.into()));
    admin.merge(API_SERVICE, &json!({"spec": service("figures", 444)})).await;
    let message = "service/figures in \"default\" is not listening on port 444";
    assert_eq!(condition(admin, "ServicePortError").await.1, message);
    admin.merge(API_SERVICE, &json!({"spec": service("figures", 443)})).await;
    let message = "cannot find endpointslices for service/figures in \"default\"";
    assert_eq!(condition(admin, "EndpointsNotFound").await.1, message);
    admin.post(SLICES, &slice(false)).await;
    let message = "endpointslices for service/figures in \"default\" have no addresses with port name \"https\"";
    assert_eq!(condition(admin, "MissingEndpoints").await.1, message);
    assert_eq!(discovered(admin).await, json!([["v1", "Stale", 0]]));
    admin.merge(&format!("{SLICES}/figures-1"), &slice(true)).await;
    let (_, message) = condition(admin, "FailedDiscoveryCheck").await;
    let start = "failing or missing response from https://figures.default.svc:443/apis/figures.example/v1: ";
    assert!(message.starts_with(start), "{message}");
    admin.merge(API_SERVICE, &json!({"spec": {"insecureSkipTLSVerify": true}})).await;
    condition(admin, "Passed").await;
    cluster.stop().await;
}

#[tokio::test]
async fn metrics_stay_available_until_another_server_has_taken_over() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
    assert_eq!(admin.get(path).await.0, 404, "helm installs no chart whose objects exist already");
    let object = json!({"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {"group": "metrics.k8s.io",
        "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100, "insecureSkipTLSVerify": true,
        "service": {"namespace": "kube-system", "name": "metrics-server"}}});
    let reply = admin.send(Method::POST, "/apis/apiregistration.k8s.io/v1/apiservices", &[], object.to_string()).await;
    assert_eq!((reply.status().as_u16(), reply.headers().get("warning")), (201, None));
    assert_eq!(admin.get("/apis/metrics.k8s.io/v1beta1/nodes").await.1["kind"], "NodeMetricsList");
    cluster.stop().await;
}

#[tokio::test]
async fn a_front_proxy_names_the_users_of_its_requests() {
    let cluster = Cluster::start().await;
    let now = Seam::real().now();
    let pair = cluster.running.pki().front_proxy_client(now).unwrap();
    let kubeconfig = cluster.running.admin_kubeconfig().unwrap();
    let proxy = Client::with_certificate(&kubeconfig, &pair);
    let path = "/api/v1/namespaces/default";
    let masters = [("x-remote-user", "alice"), ("x-remote-group", "system:masters")];
    assert_eq!(proxy.request(Method::GET, path, &masters, "").await.0, 200);
    let (code, status) = proxy.request(Method::GET, path, &[("x-remote-user", "alice")], "").await;
    assert!(code == 403 && status["message"].as_str().unwrap().contains("User \"alice\" cannot get"), "{status}");
    assert_ne!(proxy.request(Method::GET, path, &[], "").await.0, 200, "without a user it has no rights of its own");
    let anonymous = Client::anonymous(&kubeconfig);
    assert_ne!(anonymous.request(Method::GET, path, &masters, "").await.0, 200, "others must not name users");
    cluster.stop().await;
}
