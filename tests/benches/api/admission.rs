//! Costs of a review for a write: by a component and a Kubewarden policy in the control plane, and by webhooks on loopback.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::{Json, Router, routing};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::Method;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::workload::Workload;
use crate::common::credentials::Credentials;
use crate::common::load::{drive, send};
use crate::common::objects::{CONFIG_MAPS, reviewed_config_map};
use crate::common::plugin;
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};
use crate::support::images::Images;

const JSON: &str = "application/json";
const REGISTRATIONS: &str = "/apis/admissionregistration.k8s.io/v1";

/// Reviewers, which see the objects with their names in the label `review`, and their descriptions.
const REVIEWERS: [(&str, &str); 5] = [
    ("nobody", "nobody"),
    ("component", "component"),
    ("mutating", "webhook"),
    ("policy", "Kubewarden policy"),
    ("validating", "validating webhook"),
];
/// Names of the webhooks, which are also their paths, and the kinds of their configurations.
const WEBHOOKS: [(&str, &str); 2] =
    [("mutating", "MutatingWebhookConfiguration"), ("validating", "ValidatingWebhookConfiguration")];
/// Names of objects that the policy and the validating webhook refuse.
const DENIED: [&str; 2] = ["denied", "forbidden"];

/// Creates ConfigMaps one after another, for each reviewer in turn.
pub(crate) async fn measure(
    workload: Workload,
    target: &Target,
    folder: &Path,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress("creating ConfigMaps with and without a review");
    let images = tokio::task::spawn_blocking(Images::serve).await?;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]});
    let selector = |reviewer| json!({"matchLabels": {"review": reviewer}});
    let plugins =
        [("component", "plugin-admission", json!({})), ("policy", "kubewarden-policy", json!({"denied": DENIED}))];
    for (name, guest, settings) in &plugins {
        let admission = json!({"matchConstraints": {"resourceRules": [rule], "objectSelector": selector(*name)}});
        let spec = json!({"artifact": images.guest(guest), "settings": settings, "admission": admission});
        plugin::install(target, name, spec).await?;
    }

    let (webhook, url, authority) = serve(folder).await?;
    let mut connection = target.connect_http1().await?;
    let configurations = |kind: &str| format!("{REGISTRATIONS}/{}s", kind.to_lowercase());
    for (name, kind) in WEBHOOKS {
        let settings = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "bench"},
            "webhooks": [{"name": "bench.example.com", "rules": [rule], "objectSelector": selector(name), "sideEffects": "None",
                "clientConfig": {"url": format!("{url}/{name}"), "caBundle": authority}, "admissionReviewVersions": ["v1"]}],
        });
        send(&mut connection, request(Method::POST, &configurations(kind), JSON, settings.to_string())?).await?;
    }

    // A reviewer that is not asked would seem to be free.
    for reviewer in ["policy", "validating"] {
        let denied = request(Method::POST, CONFIG_MAPS, JSON, reviewed_config_map(DENIED[0], reviewer))?;
        let error = send(&mut connection, denied).await.err().map(|error| format!("{error:#}")).unwrap_or_default();
        anyhow::ensure!(error.contains("may not CREATE"), "{reviewer} did not refuse a denied name: {error:?}");
    }

    let make = |at: usize| {
        let object = reviewed_config_map(&format!("reviewed-{at:06}"), REVIEWERS[at % REVIEWERS.len()].0);
        request(Method::POST, CONFIG_MAPS, JSON, object)
    };
    add_rows(table, &drive(target, 1, workload.writes * REVIEWERS.len(), make).await?.times);

    for (name, ..) in plugins {
        plugin::remove(target, name).await?;
    }
    for (_, kind) in WEBHOOKS {
        let path = format!("{}/bench", configurations(kind));
        send(&mut connection, request(Method::DELETE, &path, JSON, String::new())?).await?;
    }
    webhook.abort();
    // It belongs to a runtime of its own, which must not end in a task.
    tokio::task::spawn_blocking(move || drop(images)).await?;
    Ok(())
}

/// Adds the times of each reviewer, and how much its median exceeds that of writes without a review.
fn add_rows(table: &mut Table, times: &[Duration]) {
    let mut medians = Vec::new();
    for (nth, (_, reviewer)) in REVIEWERS.into_iter().enumerate() {
        let mut times: Vec<Duration> = times.iter().skip(nth).step_by(REVIEWERS.len()).copied().collect();
        table.times(&format!("create ConfigMap of 1 kB, reviewed by {reviewer}"), &times, "");
        times.sort_unstable();
        medians.push((reviewer, times.len(), times[times.len() / 2]));
    }

    let (.., unreviewed) = medians[0];
    for (reviewer, samples, median) in &medians[1..] {
        table.cost(&format!("time added by {reviewer}"), *samples, median.saturating_sub(unreviewed), "");
    }
}

/// Adds the same annotation as the component.
async fn annotate(Json(review): Json<Value>) -> Json<Value> {
    let annotations = json!({"made-by": review["request"]["userInfo"]["username"]});
    let patch = json!([{"op": "add", "path": "/metadata/annotations", "value": annotations}]);
    let patch = BASE64_STANDARD.encode(patch.to_string());
    answer(&json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch}))
}

/// Refuses the same names as the policy.
async fn check_name(Json(review): Json<Value>) -> Json<Value> {
    let request = &review["request"];
    let mut response = json!({"uid": request["uid"], "allowed": DENIED.iter().all(|name| request["name"] != *name)});
    if response["allowed"] == false {
        response["status"] = json!({"message": "you may not CREATE an object of this name"});
    }
    answer(&response)
}

fn answer(response: &Value) -> Json<Value> {
    Json(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
}

/// Serves the webhooks. Returns their task, their base URL, and the CA in Base64.
async fn serve(folder: &Path) -> anyhow::Result<(JoinHandle<()>, String, String)> {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    let address = listener.local_addr()?;
    let folder = tempfile::tempdir_in(folder)?;
    let credentials = Credentials::create(folder.path(), address)?;
    let chain = CertificateDer::pem_file_iter(&credentials.certificate)?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(&credentials.key)?;
    let config = rustls::ServerConfig::builder_with_provider(crypto::provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let routes =
        Router::new().route("/mutating", routing::post(annotate)).route("/validating", routing::post(check_name));
    let task = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, routes) = (acceptor.clone(), routes.clone());
            tokio::spawn(async move {
                let stream = stream.set_nodelay(true).map(|()| stream)?;
                let stream = TokioIo::new(acceptor.accept(stream).await?);
                let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                let served = builder.serve_connection(stream, TowerToHyperService::new(routes)).await;
                served.map_err(anyhow::Error::from_boxed).context("a connection ended")
            });
        }
    });
    let authority = BASE64_STANDARD.encode(std::fs::read(&credentials.authority).context("cannot read the authority")?);
    Ok((task, format!("https://{address}"), authority))
}
