//! A webhook: a small HTTPS server on loopback that answers by path and remembers what it was asked.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::Client;
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use seam::Seam;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Resource of ConfigMaps, which the webhooks of tests match.
pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
/// Names in the certificate, for connections by address and by Service.
const NAMES: [&str; 3] = ["127.0.0.1", "localhost", "hook.default.svc"];

/// A running webhook.
#[derive(Clone)]
pub struct Hook {
    pub address: SocketAddr,
    /// `caBundle` of its configurations.
    pub ca_bundle: String,
    pub state: Arc<State>,
}

/// The memory of a webhook.
#[derive(Default)]
pub struct State {
    /// Requests in the order of their arrival: path and `request` of the review.
    pub requests: Mutex<Vec<(String, Value)>>,
    pub connections: AtomicUsize,
    /// Cancelled when the first request to `/gate` arrives.
    pub at_gate: CancellationToken,
    /// Requests to `/gate` wait until this is cancelled.
    pub gate_open: CancellationToken,
    /// Requests to `/together` that wait for each other.
    waiting: AtomicUsize,
    everyone_is_here: Notify,
}

impl Hook {
    pub async fn start() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(NAMES.map(str::to_owned)).unwrap();
        // Self-signed, and marked as an authority, as `openssl req -x509` makes them.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        let tls = rustls::ServerConfig::builder_with_provider(Arc::new(crypto::provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        Seam::real().spawn("webhook", async move {
            loop {
                let (stream, _) = socket.accept().await.unwrap();
                let (acceptor, state) = (acceptor.clone(), Arc::clone(&shared));
                Seam::real().spawn("webhook connection", async move {
                    // Clients that do not trust the certificate hang up.
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    state.connections.fetch_add(1, Ordering::Relaxed);
                    let service = service_fn(move |request| respond(request, Arc::clone(&state)));
                    drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
                });
            }
        });
        Self { address, ca_bundle: STANDARD.encode(certificate.pem()), state }
    }

    /// `clientConfig` for a path.
    pub fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("https://{}/{path}", self.address), "caBundle": self.ca_bundle})
    }

    /// A webhook that answers by a path and matches everything below the group of ConfigMaps, with further fields.
    pub fn webhook(&self, path: &str, fields: &Value) -> Value {
        let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
        let mut webhook = json!({
            "name": format!("{path}.hook.example"), "clientConfig": self.client_config(path), "rules": [rule],
            "admissionReviewVersions": ["v1"], "sideEffects": "None",
        });
        webhook.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        webhook
    }

    /// Takes the requests so far.
    pub fn take_requests(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut self.state.requests.lock().unwrap())
    }
}

async fn respond(request: Request<Incoming>, state: Arc<State>) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().trim_start_matches('/').to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let review: Value = serde_json::from_slice(&body).unwrap();
    state.requests.lock().unwrap().push((path.clone(), review["request"].clone()));
    let response = Response::builder().header("content-type", "application/json");
    let (code, text) = match path.as_str() {
        "hang" => std::future::pending().await,
        "error" => (500, "oops".to_owned()),
        "missing" => (404, "nothing".to_owned()),
        "garbage" => (200, r#"{"a":"#.to_owned()),
        "together" => {
            state.wait_for_others().await;
            (200, answer(&path, &review).to_string())
        }
        "convert-labels" => (200, with_version_labels(converted(&review)).to_string()),
        "gate" => {
            state.at_gate.cancel();
            state.gate_open.cancelled().await;
            (200, answer(&path, &review).to_string())
        }
        "convert" => (200, converted(&review).to_string()),
        _ => (200, answer(&path, &review).to_string()),
    };
    Ok(response.status(code).body(Body::from(text)).unwrap())
}

impl State {
    /// Returns once two requests wait.
    async fn wait_for_others(&self) {
        let everyone_is_here = self.everyone_is_here.notified();
        if self.waiting.fetch_add(1, Ordering::Relaxed) == 1 {
            self.everyone_is_here.notify_waiters();
        } else {
            everyone_is_here.await;
        }
    }
}

/// The `AdmissionReview` for a path.
fn answer(path: &str, review: &Value) -> Value {
    let mut response = json!({"uid": review["request"]["uid"], "allowed": !path.starts_with("deny")});
    let fields = match path {
        "deny-message" => json!({"status": {"message": "because I say so"}}),
        "deny-reason" => json!({"status": {"reason": "Forbidden", "code": 403}}),
        "deny-code" => json!({"status": {"message": "no", "code": 418,
            "details": {"name": "x", "causes": [{"message": "m", "field": "f"}]}}}),
        "deny-warn" | "warn" => json!({"warnings": ["careful"], "auditAnnotations": {"seen": "yes"}}),
        "wrong-uid" => json!({"uid": "x"}),
        "label" => patch(&json!([{"op": "add", "path": "/metadata/labels", "value": {"patched": "yes"}}])),
        "other" => {
            patch(&json!([{"op": "add", "path": "/metadata/labels", "value": {"changed": review["request"]["uid"]}}]))
        }
        "data" => patch(&json!([{"op": "add", "path": "/data", "value": {"by": "hook"}}])),
        "bad-patch" => patch(&json!([{"op": "remove", "path": "/metadata/nothing"}])),
        "bad-type" => patch(&json!([{"op": "add", "path": "/data", "value": 3}])),
        "deep" => {
            patch(&json!([{"op": "add", "path": "/a", "value": (0..115).fold(json!(1), |inner, _| json!([inner]))}]))
        }
        "oars" => patch(&json!([{"op": "replace", "path": "/spec/oars", "value": 7}])),
        "replicas" => patch(&json!([{"op": "replace", "path": "/spec/replicas", "value": 5}])),
        _ => json!({}),
    };
    response.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let mut answer = json!({"apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response});
    if path == "no-response" {
        answer["response"] = Value::Null;
    }
    answer
}

/// The `ConversionReview` for ships, whose `v2` has `rowers` in place of `oars`.
fn converted(review: &Value) -> Value {
    let request = &review["request"];
    let convert = |object: &Value| {
        let mut object = object.clone();
        let names =
            if request["desiredAPIVersion"] == "example.com/v2" { ["oars", "rowers"] } else { ["rowers", "oars"] };
        if let Some(number) = object["spec"].as_object_mut().and_then(|spec| spec.remove(names[0])) {
            object["spec"][names[1]] = number;
        }
        object["apiVersion"] = request["desiredAPIVersion"].clone();
        object
    };
    let objects: Vec<Value> = request["objects"].as_array().unwrap().iter().map(convert).collect();
    json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": {
        "uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects}})
}

/// Sets the label `version` of converted objects to their new version.
fn with_version_labels(mut review: Value) -> Value {
    for object in review["response"]["convertedObjects"].as_array_mut().unwrap() {
        let version = object["apiVersion"].as_str().unwrap().replace("example.com/", "");
        object["metadata"]["labels"]["version"] = version.into();
    }
    review
}

fn patch(operations: &Value) -> Value {
    json!({"patchType": "JSONPatch", "patch": STANDARD.encode(operations.to_string())})
}

/// Creates a configuration, `mutating` or `validating`.
pub async fn configure(admin: &Client, kind: &str, webhooks: &[Value]) {
    let (code, status) = admin.post(&path_of(kind), &json!({"metadata": {"name": "c"}, "webhooks": webhooks})).await;
    assert_eq!(code, 201, "{status}");
}

/// Deletes the configuration.
pub async fn remove(admin: &Client, kind: &str) {
    assert_eq!(admin.request(Method::DELETE, &format!("{}/c", path_of(kind)), &[], "").await.0, 200);
}

fn path_of(kind: &str) -> String {
    format!("{GROUP}/{kind}webhookconfigurations")
}

/// A ConfigMap.
pub fn map(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// Status code and message of an attempt to create a ConfigMap while this webhook exists.
pub async fn attempt(admin: &Client, kind: &str, webhook: Value) -> String {
    configure(admin, kind, &[webhook]).await;
    let (code, body) = admin.post(&format!("{MAPS}?dryRun=All"), &map("m")).await;
    remove(admin, kind).await;
    format!("{code} {}", body["message"].as_str().unwrap_or_default())
}
