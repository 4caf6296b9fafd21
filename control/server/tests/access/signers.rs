//! Trust bundles and pod certificates: who may write them, and what they may contain.

use std::time::Duration;

use api::meta::Timestamp;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use super::{RBAC, message, role_reference, user};
use crate::support::{Client, Cluster, pod};

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";

/// Allows bob one verb on a resource.
async fn allow(cluster: &Cluster, verb: &str, resource: &str, names: &[&str]) {
    let rule =
        json!({"apiGroups": ["certificates.k8s.io"], "resources": [resource], "verbs": [verb], "resourceNames": names});
    let role = json!({"metadata": {"name": verb}, "rules": [rule]});
    let binding = json!({"metadata": {"name": verb}, "roleRef": role_reference(verb), "subjects": [{"kind": "User", "name": "bob"}]});
    assert_eq!(cluster.admin.post(&format!("{RBAC}/clusterroles"), &role).await.0, 201);
    assert_eq!(cluster.admin.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.0, 201);
}

#[track_caller]
fn assert_response(response: &(u16, Value), code: u16, words: &str) {
    assert!(response.0 == code && message(response).contains(words), "expected {code} {words:?}: {response:?}");
}

#[tokio::test]
async fn a_trust_bundle_needs_ca_certificates_and_the_permission_to_attest() {
    let cluster = Cluster::start().await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    let leaf = params.self_signed(&key).unwrap().pem();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&key).unwrap().pem();
    let bundle = |name: &str, signer: &str, pem: &str| json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": pem}});

    for (object, words) in [
        (bundle("a", "", "text"), "at least one trust anchor"),
        (bundle("a", "", &leaf), "does not have the CA bit set"),
        (bundle("a", "", &ca.repeat(2)), "duplicate trust anchor"),
        (bundle("a", "", &format!("{ca}{}", key.serialize_pem())), "entry 1 has bad block type: PRIVATE KEY"),
        (bundle("a", "", &ca.replacen('\n', "\nA: b\n\n", 1)), "has PEM block headers"),
        (bundle("a", "", &ca[..200]), "does not parse"),
        (bundle("a.b:c:1", "", &ca), "without signer name"),
        (bundle("a", "a.b/c", &ca), "prefix a.b:c:"),
    ] {
        assert_response(&cluster.admin.post(BUNDLES, &object).await, 422, words);
    }

    let bob = user(&cluster, "bob", "system:serviceaccounts");
    allow(&cluster, "create", "clustertrustbundles", &[]).await;
    let saved_on_windows = format!("\u{feff}{}", ca.replace('\n', "\r\n"));
    assert_response(&bob.post(BUNDLES, &bundle("a", "", &saved_on_windows)).await, 201, "");
    let signed = bundle("a.b:c:1", "a.b/c", &ca);
    assert_response(&bob.post(BUNDLES, &signed).await, 403, "not permitted to attest");
    allow(&cluster, "attest", "signers", &["a.b/*"]).await;
    assert_response(&bob.post(BUNDLES, &signed).await, 201, "");

    let (_, selected) = bob.get(&format!("{BUNDLES}?fieldSelector=spec.signerName%3Da.b/c")).await;
    assert_eq!(selected["items"].as_array().unwrap().len(), 1);
    cluster.stop().await;
}

/// Creates the node `n1` with a pod, and returns the request for that pod.
async fn request_of_pod(cluster: &Cluster, key: &KeyPair) -> Value {
    let mut pod = pod("p");
    let source = json!({"podCertificate": {"signerName": "a.b/c", "keyType": "ECDSAP256", "keyPath": "key"}});
    pod["spec"]["volumes"] = json!([{"name": "v", "projected": {"sources": [source]}}]);
    pod["spec"]["nodeName"] = "n1".into();
    pod["spec"]["serviceAccountName"] = "s".into();

    let request = CertificateParams::default().serialize_request(key).unwrap();
    let mut spec = json!({"signerName": "a.b/c", "stubPKCS10Request": STANDARD.encode(request.der())});
    for (subject, path, object) in [
        ("node", "nodes", json!({"metadata": {"name": "n1"}})),
        ("serviceAccount", "namespaces/default/serviceaccounts", json!({"metadata": {"name": "s"}})),
        ("pod", "namespaces/default/pods", pod),
    ] {
        let (_, created) = cluster.admin.post(&format!("/api/v1/{path}"), &object).await;
        spec[format!("{subject}Name")] = created["metadata"]["name"].clone();
        spec[format!("{subject}UID")] = created["metadata"]["uid"].clone();
    }
    json!({"metadata": {"name": "r"}, "spec": spec})
}

#[tokio::test]
async fn a_node_requests_certificates_only_as_its_own_pods_specify() {
    let cluster = Cluster::start().await;
    let request = request_of_pod(&cluster, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).await;
    let [node, other] = ["n1", "n2"].map(|name| Client::of(&cluster.running.node_bundle(name).unwrap().kubeconfig));
    let with = |field: &str, value: Value| {
        let mut changed = request.clone();
        changed["spec"][field] = value;
        changed
    };

    for field in ["nodeName", "nodeUID", "podName", "podUID", "serviceAccountName", "serviceAccountUID", "signerName"] {
        assert_response(&node.post(REQUESTS, &with(field, json!("other"))).await, 403, field);
    }
    assert_response(&other.post(REQUESTS, &with("nodeName", json!("n2"))).await, 403, "a pod on node \"n2\"");
    let mut damaged = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().unwrap()).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    for (field, value) in [
        ("stubPKCS10Request", json!(STANDARD.encode(damaged))),
        ("maxExpirationSeconds", json!(3599)),
        ("unverifiedUserAnnotations", json!({"plain": "x"})),
    ] {
        assert_response(&node.post(REQUESTS, &with(field, value)).await, 422, field);
    }

    assert_response(&node.post(REQUESTS, &request).await, 201, "");
    for path in [format!("{REQUESTS}/r"), format!("{REQUESTS}?fieldSelector=spec.nodeName%3Dn1")] {
        assert!(node.get(&path).await.1.to_string().contains("stubPKCS10Request"), "{path}");
        assert_eq!(other.get(&path).await.0, 403, "{path}");
    }
    assert_eq!(node.merge(&format!("{REQUESTS}/r/status"), &json!({})).await.0, 403);
    cluster.stop().await;
}

/// Returns a patch that issues a certificate. The times are seconds from now.
fn issued(key: &KeyPair, times: [i64; 3]) -> Value {
    let now = seam::Seam::real().now().as_second();
    let [start, _, end] =
        times.map(|time| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs((now + time).unsigned_abs()));
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (start, end);

    let [start, refresh, end] = times.map(|time| api::time::format(Timestamp::from_second(now + time).unwrap()));
    let condition =
        json!({"type": "Issued", "status": "True", "reason": "R", "message": "m", "lastTransitionTime": start});
    json!({"status": {"conditions": [condition], "certificateChain": params.self_signed(key).unwrap().pem(),
        "notBefore": start, "beginRefreshAt": refresh, "notAfter": end}})
}

#[tokio::test]
async fn only_the_signer_issues_a_certificate_once_and_for_the_requested_key() {
    let cluster = Cluster::start().await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    assert_response(&cluster.admin.post(REQUESTS, &request_of_pod(&cluster, &key).await).await, 201, "");
    let (bob, status) = (user(&cluster, "bob", "people"), format!("{REQUESTS}/r/status"));
    allow(&cluster, "patch", "podcertificaterequests/status", &[]).await;
    assert_response(&bob.merge(&status, &issued(&key, [0, 600, 3600])).await, 422, "not permitted to \"sign\"");

    allow(&cluster, "sign", "signers", &["a.b/c"]).await;
    for (patch, code, words) in [
        (
            issued(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), [0, 600, 3600]),
            422,
            "not issued to the requested public key",
        ),
        (issued(&key, [-600, 600, 3600]), 422, "within 5 minutes"),
        (issued(&key, [0, 600, 3599]), 422, ">= 1 hour"),
        (issued(&key, [0, 600, 86_401]), 422, "<= spec.maxExpirationSeconds"),
        (issued(&key, [0, 599, 3600]), 422, "status.beginRefreshAt"),
        (json!({"status": {"certificateChain": "x"}}), 422, "unless transitioning"),
        (issued(&key, [0, 600, 3600]), 200, ""),
        (issued(&key, [0, 700, 3600]), 422, "immutable after"),
    ] {
        assert_response(&bob.merge(&status, &patch).await, code, words);
    }
    cluster.stop().await;
}
