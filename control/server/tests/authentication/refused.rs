//! Credentials that are refused: expired, forged, foreign, not valid yet, or bound to something that is gone.

use rustls::pki_types::CertificateDer;
use server::pki::{Pki, kubeconfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Lifetime of a client certificate, in seconds, and some more.
const TWO_YEARS: i64 = 2 * 365 * 86_400;

#[tokio::test]
async fn a_token_ends_with_the_objects_to_which_it_is_bound() {
    let cluster = Cluster::start().await;
    pod_on_node(&cluster).await;
    cluster.admin.post(SECRETS, &json!({"metadata": {"name": "s"}})).await;
    cluster.admin.post(ACCOUNTS, &json!({"metadata": {"name": "other"}})).await;
    let anonymous = Client::anonymous(&cluster.running.admin_kubeconfig().unwrap());
    let bound = |kind: &str, name: &str| json!({"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": name}});
    let invalidated = "[invalid bearer token, service account token has been invalidated]";
    let cases = [
        ("default", bound("Secret", "s"), format!("{SECRETS}/s"), invalidated),
        ("default", bound("Pod", "web"), format!("{PODS}/web?gracePeriodSeconds=0"), invalidated),
        ("default", bound("Node", "n1"), "/api/v1/nodes/n1".to_owned(), invalidated),
        (
            "other",
            json!({}),
            format!("{ACCOUNTS}/other"),
            "[invalid bearer token, serviceaccounts \"other\" not found]",
        ),
    ];
    for (account, spec, path, why) in cases {
        let token = request_token(&cluster.admin, account, spec).await;
        assert_eq!(code_with(&anonymous, &token).await, 200, "{path}");
        let (code, status) = cluster.admin.request(Method::DELETE, &path, &[], "").await;
        assert_eq!(code, 200, "{status}");
        assert_eq!(code_with(&anonymous, &token).await, 401, "{path}");
        assert_eq!(review(&cluster.admin, json!({"token": token})).await, json!({"user": {}, "error": why}));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_token_of_an_account_that_was_created_again_is_refused() {
    let cluster = Cluster::start().await;
    let robot = json!({"metadata": {"name": "robot"}});
    let old = cluster.admin.post(ACCOUNTS, &robot).await.1["metadata"]["uid"].clone();
    let token = request_token(&cluster.admin, "robot", json!({})).await;
    cluster.admin.request(Method::DELETE, &format!("{ACCOUNTS}/robot"), &[], "").await;
    let new = cluster.admin.post(ACCOUNTS, &robot).await.1["metadata"]["uid"].clone();
    let (old, new) = (old.as_str().unwrap(), new.as_str().unwrap());
    let why = format!("[invalid bearer token, service account UID ({new}) does not match claim ({old})]");
    assert_eq!(review(&cluster.admin, json!({"token": token})).await["error"], why);
    cluster.stop().await;
}

#[tokio::test]
async fn expired_forged_foreign_and_early_tokens_are_refused() {
    let (cluster, clock) = Cluster::with_clock().await;
    let anonymous = Client::anonymous(&cluster.running.admin_kubeconfig().unwrap());
    cluster.admin.post(PODS, &pod("a")).await;
    let token = request_token(&cluster.admin, "default", json!({"expirationSeconds": 600})).await;
    assert_eq!(code_with(&anonymous, &token).await, 200);
    let check = async |token: &str, why: &str| {
        assert_eq!(code_with(&anonymous, token).await, 401, "{why}");
        assert_eq!(review(&cluster.admin, json!({"token": token})).await["error"], why);
    };
    let own_key = cluster.running.pki().service_account_key().to_owned();
    let other_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    assert_eq!(code_with(&anonymous, &sign(&own_key, &claims(&token))).await, 200);
    let signature = "[invalid bearer token, go-jose/go-jose: error in cryptographic primitive]";
    check(&sign(&other_key, &claims(&token)), signature).await;
    let (text, _) = token.rsplit_once('.').unwrap();
    check(&format!("{text}."), signature).await;
    let mut early = claims(&token);
    early["nbf"] = json!(early["nbf"].as_i64().unwrap() + 120);
    check(&sign(&own_key, &early), "[invalid bearer token, service account token is not valid yet]").await;
    // A member whose clock is ahead issues tokens like this one.
    early["iat"] = early["nbf"].clone();
    assert_eq!(code_with(&anonymous, &sign(&own_key, &early)).await, 200);
    let mut foreign = claims(&token);
    foreign["iss"] = json!("https://elsewhere.example.com");
    check(&sign(&other_key, &foreign), "invalid bearer token").await;
    check("garbage", "invalid bearer token").await;

    let for_others = request_token(&cluster.admin, "default", json!({"audiences": ["foo", "bar"]})).await;
    let why = "[invalid bearer token, token audiences [\"foo\" \"bar\"] is invalid for the target audiences \
               [\"https://kubernetes.default.svc\" \"https://kubernetes.default.svc.cluster.local\"]]";
    check(&for_others, why).await;
    let reviewed = review(&cluster.admin, json!({"token": for_others, "audiences": ["bar", "baz"]})).await;
    assert_eq!((&reviewed["authenticated"], &reviewed["audiences"]), (&json!(true), &json!(["bar"])));

    clock.advance(std::time::Duration::from_secs(700));
    check(&token, "[invalid bearer token, service account token has expired]").await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_token_in_a_secret_is_valid_as_long_as_the_secret_contains_it() {
    let cluster = Cluster::start().await;
    let anonymous = Client::anonymous(&cluster.running.admin_kubeconfig().unwrap());
    let account = cluster.admin.post(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await.1;
    let annotations = json!({"kubernetes.io/service-account.name": "robot"});
    let secret =
        json!({"metadata": {"name": "t", "annotations": annotations}, "type": "kubernetes.io/service-account-token"});
    let (_, created) = cluster.admin.post(SECRETS, &secret).await;
    assert_eq!(created["data"], Value::Null, "the controller has not seen it");
    let annotations = json!({"kubernetes.io/service-account.uid": account["metadata"]["uid"]});
    let path = format!("{SECRETS}/t");
    let (_, filled) = cluster.admin.merge(&path, &json!({"metadata": {"annotations": annotations}})).await;
    let decode =
        |name: &str| String::from_utf8(STANDARD.decode(filled["data"][name].as_str().unwrap()).unwrap()).unwrap();
    assert_eq!(
        (decode("namespace").as_str(), decode("ca.crt").as_str()),
        ("default", cluster.running.pki().server.certificate())
    );
    let token = decode("token");
    let claim = |name: &str| format!("kubernetes.io/serviceaccount/{name}");
    let expected = json!({
        "iss": "kubernetes/serviceaccount", "sub": "system:serviceaccount:default:robot", claim("namespace"): "default",
        claim("secret.name"): "t", claim("service-account.name"): "robot", claim("service-account.uid"): account["metadata"]["uid"],
    });
    assert_eq!(claims(&token), expected);
    assert_eq!(code_with(&anonymous, &token).await, 200);
    let labels = cluster.admin.get(&path).await.1["metadata"]["labels"].clone();
    assert!(labels["kubernetes.io/legacy-token-last-used"].is_string(), "{labels}");

    let label = json!({"metadata": {"labels": {"kubernetes.io/legacy-token-invalid-since": "2026-01-01"}}});
    cluster.admin.merge(&path, &label).await;
    assert_eq!(code_with(&anonymous, &token).await, 401, "marked as invalid");
    let label = json!({"metadata": {"labels": {"kubernetes.io/legacy-token-invalid-since": null}}});
    cluster.admin.merge(&path, &label).await;
    assert_eq!(code_with(&anonymous, &token).await, 200);
    cluster.admin.merge(&path, &json!({"data": {"token": STANDARD.encode("x")}})).await;
    assert_eq!(code_with(&anonymous, &token).await, 401, "replaced");
    let why = "[invalid bearer token, Token does not match server's copy]";
    assert_eq!(review(&cluster.admin, json!({"token": token})).await["error"], why);
    cluster.admin.request(Method::DELETE, &path, &[], "").await;
    let why = "[invalid bearer token, Token has been invalidated]";
    assert_eq!(review(&cluster.admin, json!({"token": token})).await["error"], why);
    cluster.stop().await;
}

#[tokio::test]
async fn expired_early_and_foreign_certificates_are_refused() {
    let cluster = Cluster::start().await;
    let now = seam::Seam::real().now();
    let at = |seconds: i64| seam::Timestamp::from_second(now.as_second() + seconds).unwrap();
    let server = format!("https://{}", cluster.running.addresses[0]);
    let authority = cluster.running.pki().server.certificate();
    let accepts = async |pki: &Pki, issued_at| {
        let pair = pki.client("jane", "team", issued_at).unwrap();
        let client = Client::of(&kubeconfig("c", &server, authority, "jane", &pair));
        let mut stream = client.connect().await;
        // The server's answer to the certificate comes only after the client's first bytes.
        stream.write_all(b"GET /apis HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.ok();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.is_ok() && response.starts_with(b"HTTP/1.1 200")
    };
    let own = cluster.running.pki();
    assert!(accepts(own, now).await);
    assert!(!accepts(own, at(-TWO_YEARS)).await, "expired");
    assert!(accepts(own, at(3600)).await, "issued by a member whose clock is ahead");
    assert!(!accepts(own, at(2 * 86_400)).await, "not valid yet");
    let dir = tempfile::tempdir().unwrap();
    let foreign = Pki::open(dir.path(), now).unwrap();
    assert!(CertificateDer::from_pem_slice(foreign.clients.certificate().as_bytes()).is_ok());
    assert!(!accepts(&foreign, now).await, "of another cluster");
    cluster.stop().await;
}
