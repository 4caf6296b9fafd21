//! Mirrors, logins and TLS settings from k3s's `registries.yaml`.

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use registry_client::{BlobStore, ClientConfig, PushError};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

use super::mock_registry::{MockRegistry, Response};
use super::redirects::{PASSWORD, authorizations, first_tag, front, public_registry, tags};
use crate::{client, credentials, image, run};

fn from_k3s(file: Value) -> Value {
    json!(ClientConfig::default().with_k3s(serde_json::from_value(file).unwrap()).unwrap())
}

fn login() -> Value {
    json!({"auth": {"username": "user", "password": "secret"}})
}

#[test]
fn a_mirror_gets_the_rewritten_name_and_only_its_own_login() {
    let (storage, registry) = (public_registry(), public_registry());
    let mirror = front(None, format!("http://{}", storage.address));
    let rewrite = json!({"(.*)": "other/$1", "^a(.*)$": "team/a$1"});
    let config = from_k3s(json!({
        "mirrors": {"*": {"endpoint": [format!("{}/v2/project", mirror.address)], "rewrite": rewrite}},
        "configs": {mirror.address.to_string(): login()},
    }));

    assert_eq!(first_tag(&config, &registry, &credentials("for", "the registry")), "1");
    assert_eq!(authorizations(&mirror), [PASSWORD]);
    let requests = storage.take_requests();
    assert!(requests[0].line.starts_with("GET /v2/project/team/app/tags/list?ns="), "{requests:?}");
    assert!(requests.iter().all(|request| request.header("authorization") != Some(PASSWORD)));
    assert!(registry.take_lines().is_empty());
}

#[test]
fn the_login_of_a_registry_is_for_pulls_from_that_host() {
    let storage = public_registry();
    let [mirror, registry] = [(); 2].map(|()| front(None, format!("http://{}", storage.address)));
    let config = from_k3s(json!({
        "mirrors": {registry.address.to_string(): {"endpoint": [mirror.address]}},
        "configs": {registry.address.to_string(): login()},
    }));
    let client = client(&config.to_string());
    let reference = format!("{}/app:1", registry.address).parse().unwrap();

    assert_eq!(run(client.tags(&reference, None)).unwrap(), ["1"]);
    assert!(authorizations(&mirror).is_empty());

    let dir = tempfile::tempdir().unwrap();
    let blobs = BlobStore::open(dir.path()).unwrap();
    let pushed = run(client.push(&reference, None, &blobs, &image(&blobs, "pushed"), None));
    assert!(matches!(pushed, Err(PushError::Denied { .. })), "{pushed:?}");
}

#[test]
fn a_pull_secret_reaches_a_mirror_only_at_the_origin_of_its_registry() {
    let storage = public_registry();
    let registry = front(None, format!("http://{}", storage.address));
    let config = from_k3s(json!({
        "mirrors": {registry.address.to_string(): {"endpoint": [format!("http://{}/v2/project", registry.address)]}},
    }));

    assert_eq!(first_tag(&config, &registry, &credentials("user", "secret")), "1");
    assert!(registry.take_lines().iter().all(|line| line.starts_with("GET /v2/project/")));

    // With a TLS setting, the registry's origin is HTTPS.
    let mut config = config;
    config[registry.address.to_string()]["insecureSkipVerify"] = true.into();
    let reference = format!("{}/app", registry.address).parse().unwrap();
    let (client, secret) = (client(&config.to_string()), credentials("user", "secret"));
    assert!(run(client.tags(&reference, Some(&secret))).is_err());
    assert!(authorizations(&registry).is_empty());
}

#[test]
fn an_error_names_each_host() {
    let hosts = [403, 502, 404].map(|status| MockRegistry::start(None, move |_, _| Response::new(status, "")));
    let [first, second, registry] = hosts.each_ref().map(|host| host.address);
    let config = from_k3s(json!({"mirrors": {"*": {"endpoint": [first, second], "rewrite": {"^": "team/"}}}}));

    let reference = format!("{registry}/app:1").parse().unwrap();
    let error = run(client(&config.to_string()).resolve(&reference, None)).unwrap_err().to_string();

    let expected = format!(
        "(at http://{registry}/v2/app; also tried http://{first}/v2/team/app: 403 Forbidden; \
         also tried http://{second}/v2/team/app: 502 Bad Gateway)"
    );
    assert!(error.contains("not found in the registry") && error.ends_with(&expected), "{error}");
}

#[test]
fn a_self_signed_certificate_needs_trust_and_the_right_name_unless_verification_is_off() {
    drop(crypto::provider().install_default());
    let file = tempfile::NamedTempFile::new().unwrap();
    for (name, is_right) in [("127.0.0.1", true), ("other.example.com", false)] {
        // `openssl req -x509` marks its certificates as CAs.
        let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        std::fs::write(file.path(), certificate.pem()).unwrap();

        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let tls = ServerConfig::builder_with_provider(crypto::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key);
        let mirror = MockRegistry::start(Some(tls.unwrap()), |_, _| tags());
        let registry = MockRegistry::start(None, |_, _| Response::new(404, ""));
        let is_accepted = |tls: Value| {
            let config = from_k3s(json!({
                "mirrors": {"*": {"endpoint": [format!("https://{}", mirror.address)]}},
                "configs": {mirror.address.to_string(): {"tls": tls}},
            }));
            first_tag(&config, &registry, &credentials("user", "secret")) == "1"
        };

        assert!(!is_accepted(Value::Null));
        assert_eq!(is_accepted(json!({"ca_file": file.path()})), is_right);
        assert!(is_accepted(json!({"insecure_skip_verify": true})));
    }
}
