//! Events about certificates.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::test_support::{NOW, at, lines, put_custom, view};

/// 2027-01-01T00:00:00Z, when all certificates expire after 92 days.
const EXPIRY: i64 = 1_798_761_600;
const WARNING: i64 = EXPIRY - 92 * 24 * 360;

fn secret(namespace: &str, host: &str) -> Value {
    let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    (params.not_before, params.not_after) = (rcgen::date_time_ymd(2026, 10, 1), rcgen::date_time_ymd(2027, 1, 1));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cert", "namespace": namespace},
        "data": {"tls.crt": STANDARD.encode(certificate), "tls.key": STANDARD.encode(key.serialize_pem())}})
}

fn ingress(namespace: &str, host: &str, secret: &str) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "i", "namespace": namespace},
        "spec": {"rules": [{"host": host}], "tls": [{"hosts": [host], "secretName": secret}]}})
}

fn class(default: &str) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": api::ingress::CONTROLLER},
        "metadata": {"name": "bireme", "annotations": {DEFAULT_CERTIFICATE_ANNOTATION: default}}})
}

fn decide_at(view: &View, second: i64) -> Decision {
    decide(view, &all(view)[0], at(second)).unwrap()
}

fn events(objects: Vec<Value>) -> Vec<String> {
    lines(&decide_at(&view(objects), NOW))
}

#[test]
fn timers_lead_to_the_warnings_for_all_users_of_a_certificate() {
    let view = view(vec![secret("a", "*.test"), ingress("a", "a.test", "cert"), ingress("b", "b.test", "")]);
    assert_eq!(decide_at(&view, NOW), Decision { steps: Vec::new(), requeue_at: Some(at(WARNING)) });

    let expiring =
        "event CertificateExpiring the certificate in Secret a/cert expires at 2027-01-01T00:00:00Z; renew it";
    assert_eq!(lines(&decide_at(&view, WARNING)), [expiring; 2]);
    assert_eq!(decide_at(&view, EXPIRY - 1).requeue_at, Some(at(EXPIRY)));
    let expired = decide_at(&view, EXPIRY);
    assert_eq!(lines(&expired).iter().filter(|line| line.starts_with("event CertificateExpired ")).count(), 2);
    assert_eq!(expired.requeue_at, Some(at(EXPIRY + REPEAT_SECONDS)));
}

#[test]
fn a_host_without_a_matching_certificate_is_named() {
    for name in ["cert", ""] {
        let found = events(vec![secret("a", "other.test"), ingress("a", "a.test", name)]);
        assert!(
            found[0].starts_with("event NoMatchingCertificate clients get a certificate that does not name a.test;")
        );
    }
    assert!(events(vec![ingress("a", "a.test", "missing")]).is_empty());
    assert!(events(vec![ingress("a", "a.test", ""), secret("b", "*.test"), class("b/cert")]).is_empty());
}

#[test]
fn certificates_from_acme_are_only_checked_for_their_expiry() {
    let mut ordered = ingress("a", "a.test", "");
    let status = json!([{"secret": "cert", "hosts": ["a.test"], "state": "Failed"}]);
    ordered["metadata"]["annotations"] = json!({STATUS_ANNOTATION: status.to_string()});
    assert!(events(vec![ordered.clone()]).is_empty());
    assert_eq!(lines(&decide_at(&view(vec![ordered, secret("a", "a.test")]), EXPIRY)).len(), 1);
}

#[test]
fn an_unusable_default_certificate_is_reported_once() {
    let start = "event InvalidDefaultCertificate there is no default certificate";
    assert!(events(vec![class("cert")])[0].ends_with("is \"cert\"; name a Secret as NAMESPACE/NAME"));
    assert_eq!(events(vec![class("a/cert")]), [format!("{start}: Secret a/cert does not exist")]);

    let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "bireme.0", "namespace": "default"},
        "involvedObject": {"uid": "uid-bireme"}, "reason": "InvalidDefaultCertificate",
        "message": "there is no default certificate: Secret a/cert does not exist"});
    assert!(events(vec![class("a/cert"), event]).is_empty());
}

#[test]
fn a_wrong_key_is_reported_on_the_class_and_on_the_ingresses_that_need_it() {
    let mut wrong = secret("a", "*.test");
    wrong["data"]["tls.key"] = secret("a", "*.test")["data"]["tls.key"].take();
    let cause = format!("Secret a/cert cannot be used: {}", KeyPairError::Mismatch);
    let of_ingress = format!("event InvalidSecret {cause}");
    assert_eq!(events(vec![wrong.clone(), ingress("a", "a.test", "cert")]), [of_ingress.as_str()]);

    let found = events(vec![wrong, class("a/cert"), ingress("b", "b.test", "")]);
    let of_class = format!("event InvalidDefaultCertificate there is no default certificate: {cause}");
    assert_eq!(found[..2], [of_class, of_ingress]);
}

#[test]
fn gateways_get_the_same_warnings() {
    let mut view = view(vec![secret("a", "other.test")]);
    let class = json!({"metadata": {"name": "c"}, "spec": {"controllerName": gateway::CONTROLLER}});
    put_custom(&mut view, gateway::GROUP, gateway::CLASSES, &class);
    let listener = json!({"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "a.test",
        "tls": {"certificateRefs": [{"name": "cert"}]}});
    let object = json!({"metadata": {"name": "g", "namespace": "a"}, "spec": {"gatewayClassName": "c", "listeners": [listener]}});
    put_custom(&mut view, gateway::GROUP, gateway::GATEWAYS, &object);

    let found = lines(&decide_at(&view, EXPIRY));
    let reasons: Vec<_> = found.iter().filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(reasons, ["CertificateExpired", MISMATCH]);
}

#[test]
fn only_the_named_secret_is_the_default_certificate() {
    let view = view(vec![class("a/cert")]);
    let is_default = |(namespace, name)| api::ingress::is_default_certificate(&view, namespace, name);
    assert_eq!(
        [("a", "cert"), ("b", "cert"), ("a", "other"), ("a", ""), ("", "")].map(is_default),
        [true, false, false, false, false]
    );
}
