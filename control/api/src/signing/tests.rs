//! Certificate requests of joining machines, nodes and other users.

use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use serde_json::json;

use super::*;

const KUBELET: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const SERVING: &str = "kubernetes.io/kubelet-serving";

/// Creates a request by a user and group for a certificate with this user, group and names.
fn request(signer: &str, requester: (&str, &str), subject: (&str, &str), names: &[&str]) -> Value {
    let mut params = CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject.0);
    params.distinguished_name.push(DnType::OrganizationName, subject.1);
    let pem = params
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap();
    let usage = if signer == SERVING { "server auth" } else { "client auth" };
    json!({"spec": {
        "signerName": signer, "request": STANDARD.encode(pem), "usages": [DIGITAL_SIGNATURE, usage],
        "username": requester.0, "groups": [requester.1, "system:authenticated"],
    }})
}

#[test]
fn certificates_of_nodes_are_approved_automatically() {
    let (joining, n1, n2) =
        (("system:bootstrap:abc123", BOOTSTRAPPERS), ("system:node:n1", NODES), ("system:node:n2", NODES));
    let approved =
        |signer, by, about, names: &[&str]| auto_approval_reason(&request(signer, by, about, names)).is_some();
    assert!(approved(KUBELET, joining, n1, &[]) && approved(KUBELET, n1, n1, &[]));
    assert!(!approved(KUBELET, n2, n1, &[]), "a node may only ask for itself");
    assert!(!approved(KUBELET, ("jane", "team"), n1, &[]), "other users need the approval of a person");
    assert!(!approved(KUBELET, joining, ("system:node:n1", MASTERS), &[]), "a node may be in no other group");
    assert!(!approved(KUBELET, joining, ("admin", NODES), &[]), "the user must have the name of a node");
    assert!(!approved(KUBELET, joining, n1, &["n1"]), "a client certificate may have no DNS names");

    assert!(approved(SERVING, n1, n1, &["n1", "localhost", "127.0.0.1"]));
    assert!(!approved(SERVING, n1, n1, &["n2"]), "a node may not have the name of another one");
    assert!(!approved(SERVING, n1, n1, &["10.0.0.1"]) && !approved(SERVING, joining, n1, &["n1"]));
    assert!(!approved("kubernetes.io/kube-apiserver-client", n1, n1, &[]) && !approved("a.b/c", joining, n1, &[]));
}

#[test]
fn a_signer_explains_a_refusal() {
    let check = |signer: &str, usages: Value, names: &[&str], expected: Option<&str>| {
        let mut request = request(signer, ("x", "x"), ("system:node:n1", NODES), names);
        request["spec"]["usages"] = usages;
        let content = RequestedCertificate::of(&request).unwrap();
        assert_eq!(content.refusal_reason(Signer::of(&request).unwrap(), &request).as_deref(), expected);
    };
    let client = json!([DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, "client auth"]);
    check(KUBELET, client.clone(), &[], None);
    check(KUBELET, client.clone(), &["n1"], Some("DNS and IP subjectAltNames are not allowed"));
    check(KUBELET, json!([DIGITAL_SIGNATURE]), &[], Some("usage \"client auth\" is required"));
    check(KUBELET, json!(["client auth"]), &[], Some("usage \"digital signature\" is required"));
    check("kubernetes.io/kube-apiserver-client", json!(["client auth"]), &[], None);
    check(SERVING, client, &["n1"], Some("usage \"client auth\" is not allowed"));
    check(SERVING, json!([DIGITAL_SIGNATURE, "server auth"]), &[], Some("a DNS or IP subjectAltName is required"));
}

#[test]
fn other_types_of_alternative_names_are_detected() {
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::Rfc822Name("a@example.org".try_into().unwrap())];
    let pem = params
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap();
    let content = RequestedCertificate::of(&json!({"spec": {"request": STANDARD.encode(pem)}})).unwrap();
    assert!(content.has_other_names && content.names.is_empty() && !content.key.is_empty());
    assert_eq!(RequestedCertificate::of(&json!({"spec": {"request": STANDARD.encode("x")}})), None);
}
