//! An admission webhook that refuses fleets that are too large.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Name of the Service in front of the operator.
const SERVICE: &str = "fleet-operator";
const PORT: u16 = 8443;
const SHIPS_MAX: i64 = 100;

/// Serves the webhook, and registers it.
pub(crate) async fn start(client: Client, namespace: &str) -> anyhow::Result<()> {
    let (certificate, key) = shared_certificate(client.clone(), namespace).await?;
    let authority = STANDARD.encode(&certificate);
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
    let provider = CryptoProvider::get_default().context("no TLS provider is installed")?;
    let tls = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)?;
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let server = auto::Builder::new(TokioExecutor::new());
                drop(server.serve_connection(TokioIo::new(stream), service_fn(respond)).await);
            });
        }
    });
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": SERVICE},
        "webhooks": [{
            "name": "fleets.example.com",
            "clientConfig": {"service": {"name": SERVICE, "namespace": namespace, "path": "/"}, "caBundle": authority},
            "rules": [{"apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["fleets"],
                "operations": ["CREATE", "UPDATE"]}],
            "admissionReviewVersions": ["v1"], "sideEffects": "None", "timeoutSeconds": 5,
        }],
    });
    let configurations: Api<ValidatingWebhookConfiguration> = Api::all(client);
    let parameters = PatchParams::apply(super::MANAGER).force();
    configurations.patch(SERVICE, &parameters, &Patch::Apply(configuration)).await?;
    Ok(())
}

/// The certificate and key of all replicas, in PEM: the first one creates them, and the others find them in a Secret.
async fn shared_certificate(client: Client, namespace: &str) -> anyhow::Result<(String, String)> {
    let secrets: Api<Secret> = Api::namespaced(client, namespace);
    let certified = rcgen::generate_simple_self_signed([format!("{SERVICE}.{namespace}.svc")])?;
    let new = Secret {
        metadata: ObjectMeta { name: Some(SERVICE.to_owned()), ..ObjectMeta::default() },
        type_: Some("kubernetes.io/tls".to_owned()),
        string_data: Some(BTreeMap::from([
            ("tls.crt".to_owned(), certified.cert.pem()),
            ("tls.key".to_owned(), certified.signing_key.serialize_pem()),
        ])),
        ..Secret::default()
    };
    let secret = match secrets.create(&PostParams::default(), &new).await {
        Err(kube::Error::Api(status)) if status.code == 409 => secrets.get(SERVICE).await?,
        created => created?,
    };
    let mut data = secret.data.unwrap_or_default();
    let mut text = |name: &str| -> anyhow::Result<String> {
        let value = data.remove(name).with_context(|| format!("the Secret {SERVICE} has no {name}"))?;
        Ok(String::from_utf8(value.0)?)
    };
    Ok((text("tls.crt")?, text("tls.key")?))
}

/// Answers an AdmissionReview.
async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let review: Value = serde_json::from_slice(&body).unwrap_or_default();
    let ships = review["request"]["object"]["spec"]["ships"].as_i64().unwrap_or_default();
    let mut response = json!({"uid": review["request"]["uid"], "allowed": ships <= SHIPS_MAX});
    if ships > SHIPS_MAX {
        response["status"]["message"] = format!("a fleet has at most {SHIPS_MAX} ships").into();
    }
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    Ok(Response::new(Full::new(review.to_string().into())))
}
