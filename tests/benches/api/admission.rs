//! Costs of a review for a write: by a component in the control plane, and by a webhook on loopback.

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
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";

/// Reviewers, which see the objects with their names in the label `review`.
const REVIEWERS: [&str; 3] = ["nobody", "component", "webhook"];

/// Creates ConfigMaps one after another, which have no reviewer, a component and a webhook in turn.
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
    let matched = json!({"resourceRules": [rule], "objectSelector": selector("component")});
    let spec = json!({"artifact": images.guest("plugin-admission"), "admission": {"matchConstraints": matched}});
    plugin::install(target, "labels", spec).await?;
    let (webhook, client_config) = serve(folder).await?;
    let mut connection = target.connect_http1().await?;
    let settings = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "metadata": {"name": "bench"},
        "webhooks": [{"name": "bench.example.com", "rules": [rule], "objectSelector": selector("webhook"), "sideEffects": "None",
            "clientConfig": client_config, "admissionReviewVersions": ["v1"]}],
    });
    send(&mut connection, request(Method::POST, WEBHOOKS, JSON, settings.to_string())?).await?;

    let make = |at| {
        let object = reviewed_config_map(&format!("reviewed-{at:06}"), REVIEWERS[at % REVIEWERS.len()]);
        request(Method::POST, CONFIG_MAPS, JSON, object)
    };
    let times = drive(target, 1, workload.writes * REVIEWERS.len(), make).await?.times;
    for (nth, reviewer) in REVIEWERS.into_iter().enumerate() {
        let times: Vec<Duration> = times.iter().skip(nth).step_by(REVIEWERS.len()).copied().collect();
        table.times(&format!("create ConfigMap of 1 kB, reviewed by {reviewer}"), &times, "");
    }
    plugin::remove(target, "labels").await?;
    send(&mut connection, request(Method::DELETE, &format!("{WEBHOOKS}/bench"), JSON, String::new())?).await?;
    webhook.abort();
    // It belongs to a runtime of its own, which must not end in a task.
    tokio::task::spawn_blocking(move || drop(images)).await?;
    Ok(())
}

/// Serves a webhook that adds the same annotation as the component. Returns how clients reach it.
async fn serve(folder: &Path) -> anyhow::Result<(JoinHandle<()>, Value)> {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    let address = listener.local_addr()?;
    let folder = tempfile::tempdir_in(folder)?;
    let credentials = Credentials::create(folder.path(), address)?;
    let chain = CertificateDer::pem_file_iter(&credentials.certificate)?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(&credentials.key)?;
    let config = rustls::ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let allow = async |Json(review): Json<Value>| {
        let annotations = json!({"made-by": review["request"]["userInfo"]["username"]});
        let patch = json!([{"op": "add", "path": "/metadata/annotations", "value": annotations}]);
        let patch = BASE64_STANDARD.encode(patch.to_string());
        let response =
            json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch});
        Json(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
    };
    let routes = Router::new().route("/", routing::post(allow));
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
    Ok((task, json!({"url": format!("https://{address}/"), "caBundle": authority})))
}
